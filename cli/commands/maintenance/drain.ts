/** `mycnet drain`: makes a node refuse new work and finish its work in flight. */
import type { NodeReport } from "../../../core/mod.ts";
import { AdminClient, adminOptions } from "../../admin_client.ts";
import { type Command, defineCommand, exitCodes } from "../../command.ts";
import { printable } from "../../output.ts";

/** The interval at which a node's state is polled, in ms. */
export const pollIntervalMs = 200;

export const drain: Command = defineCommand({
  summary: "Stop a node from taking new work, and wait for work in flight.",
  usage: ["drain [node] [--timeout 1m]"],
  details:
    "Callers switch to other nodes without an error. The command returns when the node is safe to\n" +
    "stop. The node keeps running, and takes work again only after a restart. A node that receives\n" +
    "SIGTERM drains automatically.",
  options: {
    ...adminOptions,
    timeout: {
      type: "string",
      value: "TIME",
      description: "How long to wait for work in flight. Default: each plugin's drainTimeout (5s).",
    },
  },
  async run(context) {
    const { out, runtime, signal, options: { timeout }, positionals: [id] } = context;
    const client = await AdminClient.open(context, { actsOnNode: true });
    const { self } = id === undefined
      ? await client.call("GET /api/v1/network/upkeep")
      : { self: id };
    await client.call("POST /api/v1/network/upkeep/drain", { body: { id: self, timeout } });
    if (!out.json) out.note(`"${self}" is draining. Waiting for work in flight.`);
    const readReport = (): Promise<NodeReport> =>
      client.call("GET /api/v1/network/upkeep/:id", { params: { id: self } });
    let report = await readReport();
    while (report.state !== "drained") {
      await runtime.host.sleep(pollIntervalMs, signal);
      report = await readReport();
    }
    if (out.json) out.value(report);
    else if (report.stopBlocker !== undefined) {
      out.note(`The node is drained, but do not stop it yet: ${printable(report.stopBlocker)}.`);
    } else out.note("The node is drained and can be stopped. Restart it to take work again.");
    return exitCodes.ok;
  },
});
