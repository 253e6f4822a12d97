/** `mycnet leave`: takes a node out of the cluster without losing the quorum. */
import { textOf } from "@mycnet/protocols/text";
import type { NodeReport } from "../../core/contracts/node.ts";
import { codeOf, MycnetError } from "../../core/kernel/errors.ts";
import { AdminClient, adminOptions, explainMissingRoute } from "../admin_client.ts";
import { type Command, defineCommand, exitCodes } from "../command.ts";
import { maintenancePath, pollIntervalMs } from "./drain.ts";
import { errorReason } from "../../core/kit/error_reason.ts";

/** How long the node has to drain and stop, in ms. */
const stopMs = 120_000;
/** The error codes of a report request to a node that has stopped. */
const goneCodes = ["unknown_peer", "unreachable", "undelivered", "timeout", "deadline_exceeded"];

/** Restores the remedy, which is lost when another node relays the error. */
function explainRefusal(cause: unknown): never {
  if (errorReason(cause) === "leave_blocked") {
    throw new MycnetError("unavailable", textOf(cause), {
      cause,
      remedy: "Do that first, or use --force to accept the outage.",
    });
  }
  if (codeOf(cause) !== "no_quorum") return explainMissingRoute("leave")(cause);
  throw new MycnetError("no_quorum", textOf(cause), {
    cause,
    remedy: "Start the missing voters or another full node first, or use --force.",
  });
}

export const leave: Command = defineCommand({
  summary: "Hand over a node's Raft vote, then drain and stop the node.",
  usage: ["leave <node> [--force]"],
  details:
    "Use it on a running node, to scale down or to replace it. It refuses if the remaining voters\n" +
    "would have no quorum or sessions too few copies, and returns when the node has stopped. The node\n" +
    "is not banned, and rejoins if it is started again. A node that is only stopped keeps its vote.",
  maxPositionals: 1,
  options: {
    ...adminOptions,
    force: {
      type: "boolean",
      description: "Stop it even if the quorum is lost or sessions stop answering.",
    },
  },
  async run(context) {
    const { out, runtime: { host }, signal, options: { force }, positionals: [id] } = context;
    if (id === undefined) throw new MycnetError("usage", "name the node: mycnet leave <node>");
    const client = await AdminClient.open(context, { actsOnNode: true });
    const path = `${maintenancePath}/${encodeURIComponent(id)}`;
    const { generation } = await client.get<NodeReport>(path).catch((cause) => {
      if (codeOf(cause) === "unknown_peer" || !goneCodes.includes(codeOf(cause) ?? "")) throw cause;
      throw new MycnetError(
        "unreachable",
        `"${id}" does not respond, so it cannot hand over its vote`,
        {
          cause,
          remedy:
            "If it has already left, no action is needed. Otherwise start it and try again, " +
            `or ban it with \`mycnet remove ${id}\`. \`mycnet coordination\` shows the ` +
            "voters.",
        },
      );
    });
    const { self } = await client.post<{ readonly self: string }>(`${maintenancePath}/leave`, {
      id,
      force,
    }).catch(explainRefusal);
    if (!out.json) out.note(`"${id}" is leaving. Waiting for it to stop.`);
    const hasStopped = async (): Promise<boolean> => {
      try {
        return (await client.get<NodeReport>(path)).generation !== generation;
      } catch (error) {
        signal.throwIfAborted();
        const code = codeOf(error) ?? "";
        if (code !== "node_unreachable") return id !== self && goneCodes.includes(code);
        if (id === self) return true;
        throw error;
      }
    };
    for (const untilMs = host.now() + stopMs; !await hasStopped();) {
      if (host.now() > untilMs) {
        throw new MycnetError("timeout", `"${id}" has not stopped after ${stopMs / 1000} s`, {
          remedy: "`mycnet logs` shows what it is waiting for.",
        });
      }
      await host.sleep(pollIntervalMs, signal);
    }
    if (out.json) out.value({ id, left: true });
    else out.note(`"${id}" has left the cluster.`);
    return exitCodes.ok;
  },
});
