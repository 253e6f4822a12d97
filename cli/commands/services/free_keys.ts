/** `mycnet free-keys`: lets the failed calls of a method run again under their idempotency keys. */
import { AdminClient, adminOptions } from "../../admin_client.ts";
import { type Command, defineCommand } from "../../command.ts";
import { exitCodes } from "../../output.ts";

export const freeKeys: Command = defineCommand({
  summary: "Free the idempotency keys of a method's failed calls.",
  usage: ["free-keys <service>/<method> [--yes]"],
  details:
    "A repeat of such a call then runs the handler again, including what it did before it failed.\n" +
    "Calls that are running, have succeeded or have thrown a declared error keep their keys.",
  options: {
    ...adminOptions,
    yes: { type: "boolean", short: "y", description: "Free the keys. Default: only count them." },
  },
  async run(context) {
    const { out, options: { yes }, positionals: [method] } = context;
    const client = await AdminClient.open(context);
    const dryRun = !yes;
    let freed = 0;
    let after: string | undefined;
    do {
      const body = { method, dryRun, after };
      const step = await client.call("POST /api/v1/idempotency-keys/free", { body });
      freed += step.freed;
      after = step.next;
    } while (after !== undefined);

    const keys = `${freed} ${freed === 1 ? "key" : "keys"} of failed calls to ${method}`;
    if (out.json) out.value({ method, freed, dryRun });
    else out.line(dryRun ? `Found ${keys}. Add --yes to free them.` : `Freed ${keys}.`);
    return exitCodes.ok;
  },
});
