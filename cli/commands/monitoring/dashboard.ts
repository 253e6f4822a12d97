/** `mycnet dashboard`: prints a single-use sign-in URL for the dashboard. */
import type { AdminScope } from "../../../core/mod.ts";
import { AdminClient, adminOptions } from "../../admin_client.ts";
import { type Command, defineCommand, exitCodes } from "../../command.ts";

/** Creates a sign-in URL. The code is in the fragment, so it reaches no server and no log. */
export async function dashboardAddress(client: AdminClient, scope?: AdminScope): Promise<string> {
  const { code } = await client.call("POST /api/v1/session/code", { body: { scope } });
  return `${client.address}/#code=${code}`;
}

export const dashboard: Command = defineCommand({
  summary: "Print a sign-in URL for the cluster's web dashboard.",
  usage: ["dashboard [--read-only] [options]"],
  details:
    "The URL works once, within ten minutes. The browser then stays signed in for twelve hours.\n" +
    "From another machine, forward the port first: ssh -L 7080:127.0.0.1:7080 <machine>.",
  options: {
    ...adminOptions,
    "read-only": { type: "boolean", description: "Sign in with read-only access." },
  },
  async run(context) {
    const { out, options } = context;
    const client = await AdminClient.open(context);
    const address = await dashboardAddress(client, options["read-only"] ? "read" : undefined);
    if (out.json) out.value({ address });
    else out.line(address);
    return exitCodes.ok;
  },
});
