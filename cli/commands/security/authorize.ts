/** `mycnet authorize`: the names whose servers need an `authorize` function. */
import { MycnetError } from "../../../core/mod.ts";
import { AdminClient, adminOptions } from "../../admin_client.ts";
import { type Command, defineCommand } from "../../command.ts";
import { exitCodes, type Output } from "../../output.ts";

async function list(client: AdminClient, out: Output): Promise<void> {
  const { names } = await client.call("GET /api/v1/authorize");
  if (out.json) return out.value({ names });
  if (names.length === 0) return out.line("No name needs an authorize function.");
  out.table(
    ["NAME", "SERVERS WITH AUTHORIZE", "SERVERS WITHOUT"],
    names.map((it) => [it.name, it.checking.join(", ") || "-", it.lacking.join(", ") || "-"]),
  );
}

async function forget(client: AdminClient, out: Output, name: string): Promise<void> {
  const answer = await client.call("POST /api/v1/authorize/forget", { body: { name } });
  if (out.json) return out.value(answer);
  out.line(`Gateways without requireAuthorize now forward requests for ${name} unchecked.`);
}

export const authorize: Command = defineCommand({
  summary: "List the names that need an authorize function, or forget one.",
  usage: ["authorize [options]", "authorize forget <name> [options]"],
  details:
    "Once a service, session type, workflow or queue has had an authorize function, gateways use only\n" +
    "its servers that have one.\n\n" +
    "`forget` lifts that requirement, such as after a rollback. Every client that may call the name\n" +
    "can then use all of its data. It refuses while a running server still has the function.",
  maxPositionals: 2,
  options: adminOptions,
  async run(context) {
    const { out, positionals: [operation, name] } = context;
    if (operation !== undefined && (operation !== "forget" || name === undefined)) {
      throw new MycnetError("usage", "authorize: expected `forget <name>`, or nothing");
    }
    const client = await AdminClient.open(context);
    await (operation === undefined ? list(client, out) : forget(client, out, name));
    return exitCodes.ok;
  },
});
