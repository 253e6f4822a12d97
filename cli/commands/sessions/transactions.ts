/** `mycnet transactions`: lists unfinished transactions, and resolves those in doubt. */
import { type PendingTransaction } from "../../../core/mod.ts";
import { AdminClient, adminOptions, explainMissingPlugin } from "../../admin_client.ts";
import { type Command, defineCommand } from "../../command.ts";
import { confirm } from "../../confirm.ts";
import { type Cell, exitCodes, type Output } from "../../output.ts";
import { formatTimeSpan } from "../../time_span.ts";

function list(client: AdminClient): Promise<{ transactions: readonly PendingTransaction[] }> {
  const remedy = 'Add "transactions": {} to mycnet.plugins.';
  return client.call("GET /api/v1/transactions")
    .catch(explainMissingPlugin("transactions are not enabled on this node", remedy));
}

function show(out: Output, pending: readonly PendingTransaction[]): void {
  if (out.json) return out.value({ transactions: pending });
  if (pending.length === 0) return out.line("There are no unfinished transactions.");
  out.table(
    ["ID", "STATE", "AGE", "COORDINATOR", "PARTICIPANTS", "REASON"],
    pending.map((it): Cell[] => [
      it.id,
      it.state === "in doubt" ? ["red", it.state] : it.state,
      formatTimeSpan(it.ageMs),
      it.coordinator,
      it.participants.join(", "),
      it.reason,
    ]),
  );
}

export const transactions: Command = defineCommand({
  summary: "List unfinished transactions, and resolve those in doubt.",
  usage: ["transactions", "transactions commit <id> --yes", "transactions abort <id> --yes"],
  details:
    "A transaction is in doubt only after the coordination store was restored or replaced. It keeps\n" +
    "its locks until you commit or abort it. First check whether any participant has its changes.",
  options: {
    ...adminOptions,
    yes: { type: "boolean", short: "y", description: "Confirm the decision." },
  },
  async run(context) {
    const { out, positionals: [verb, id] } = context;
    const outcome = verb === "commit" || verb === "abort" ? verb : undefined;
    if (outcome !== undefined) {
      await confirm(
        context,
        `A wrong decision leaves the transaction partly applied. Decide to ${outcome} it`,
      );
    }
    const client = await AdminClient.open(context);
    const { transactions: pending } = await list(client);
    if (outcome === undefined) show(out, pending);
    else {
      await client.call("POST /api/v1/transactions/resolve", { body: { id, outcome } });
      if (out.json) out.value({ id, outcome });
      else out.note(`The decision is stored. The participants of ${id} will ${outcome}.`);
    }
    return exitCodes.ok;
  },
});
