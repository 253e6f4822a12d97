/** `mycnet transactions`: lists unfinished transactions, and resolves those in doubt. */
import { MycnetError, type PendingTransaction } from "../../../core/mod.ts";
import { AdminClient, adminOptions, explainMissingPlugin } from "../../admin_client.ts";
import { type Command, defineCommand } from "../../command.ts";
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
  maxPositionals: 2,
  options: {
    ...adminOptions,
    yes: { type: "boolean", short: "y", description: "Confirm the decision." },
  },
  async run(context) {
    const { out, options: { yes }, positionals: [verb, id] } = context;
    const outcome = verb === "commit" || verb === "abort" ? verb : undefined;
    if (verb !== undefined && (outcome === undefined || id === undefined)) {
      const message = `transactions ${verb}: expected commit or abort, and a transaction id`;
      throw new MycnetError("usage", message);
    }
    if (outcome !== undefined && !yes) {
      throw new MycnetError("usage", "confirmation required; nothing was changed", {
        remedy: "A wrong decision leaves the transaction partly applied. To proceed, add --yes.",
      });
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
