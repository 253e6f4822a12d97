/** `mycnet leave`: takes a node out of the cluster without losing the quorum or shards. */
import {
  codeOf,
  hasTrait,
  MycnetError,
  type NodeReport,
  parseDuration,
  statedReason,
  textOf,
} from "../../../core/mod.ts";
import { defaultWorkWait } from "../../../plugins/operations/admin/maintenance/quiescence.ts";
import { AdminClient, adminOptions, explainMissingRoute } from "../../admin_client.ts";
import { type Command, type CommandContext, defineCommand, exitCodes } from "../../command.ts";
import { printable } from "../../output.ts";
import { pollIntervalMs } from "./drain.ts";

/** How long the node has to drain and stop after its handover, in ms. */
const stopMs = 120_000;

/** How long a node may be silent during its handover, in ms. */
const silenceMs = 15_000;

/** Restores the remedy, which is lost when another node relays the error. */
function explainRefusal(cause: unknown): never {
  if (statedReason(cause) === "leave_blocked") {
    throw new MycnetError("unavailable", textOf(cause), {
      cause,
      remedy:
        "Correct that, or wait for nodes that are starting, and try again. --force accepts the loss.",
    });
  }
  if (codeOf(cause) !== "no_quorum") return explainMissingRoute("leave")(cause);
  throw new MycnetError("no_quorum", textOf(cause), {
    cause,
    remedy: "Start the missing voters or another full node first, or use --force.",
  });
}

const options = {
  ...adminOptions,
  force: {
    type: "boolean",
    description: "Stop it even if the quorum is lost or sessions stop answering.",
  },
  wait: {
    type: "string",
    value: "TIME",
    description: "How long the node may finish its running work first. Default: 15m.",
  },
  cancel: { type: "boolean", description: "Keep a node that is still handing over its data." },
} as const;

/** Returns `--wait` in ms. */
function waitOf({ options: { wait, force } }: CommandContext<typeof options>): number {
  if (force && wait !== undefined) throw new MycnetError("usage", "pass either --force or --wait");
  return parseDuration(wait ?? defaultWorkWait, "--wait");
}

function notLeft(message: string): MycnetError {
  const remedy = "Keep the node's disk. Try again later, or use --force to accept an outage.";
  return new MycnetError("unavailable", message, { remedy });
}

/** Describes what can move only after the node's work has ended, such as an open region. */
function lastHandover({ state, holdings }: Partial<NodeReport> = {}): string | undefined {
  return state === "drained" && holdings !== undefined ? `handing over ${holdings}` : undefined;
}

/**
 * Prints a node's progress until it has stopped.
 * @param read returns its report, which is empty if it is not known, or undefined once it is gone.
 */
export async function awaitStop(
  { out, runtime: { host }, signal }: CommandContext<typeof options>,
  id: string,
  firstProgress: string | undefined,
  read: () => Promise<Partial<NodeReport> | undefined>,
): Promise<void> {
  let untilMs = host.now() + stopMs;
  let heardMs = host.now();
  let progress = firstProgress;
  let shown: string | undefined;
  while (true) {
    const report = await read();
    if (report?.leaveRefusal !== undefined) throw notLeft(report.leaveRefusal);
    if (report?.state !== undefined) {
      progress = report.leaveProgress;
      heardMs = host.now();
    }
    // Silence means that it has stopped only after the end of its handover.
    if (report === undefined && progress === undefined) return;
    if (progress !== undefined && host.now() - heardMs > silenceMs) {
      throw notLeft(`"${id}" stopped answering while it was ${progress}`);
    }
    const activity = progress ?? lastHandover(report);
    if (activity !== undefined) {
      if (activity !== shown && !out.json) out.note(`"${id}" is ${printable(activity)}.`);
      shown = activity;
      untilMs = host.now() + stopMs;
    }
    if (host.now() > untilMs) {
      throw new MycnetError("timeout", `"${id}" has not stopped after ${stopMs / 1000} s`, {
        remedy: "`mycnet logs` shows what it is waiting for.",
      });
    }
    await host.sleep(pollIntervalMs, signal);
  }
}

export const leave: Command = defineCommand({
  summary: "Hand over a node's data and vote, then drain and stop it.",
  usage: ["leave <node> [--wait 1h]", "leave <node> --force", "leave <node> --cancel"],
  details:
    "Use it on a running node, to scale down or to replace it. It refuses if the remaining voters\n" +
    "would have no quorum or sessions too few copies, and returns when the node has stopped. The node\n" +
    "is not banned, and rejoins if it is started again.\n" +
    "It waits for running work, then for copying. After Ctrl-C the node goes on leaving: use --cancel.",
  options,
  async run(context) {
    const { out, options: { force, cancel }, positionals: [id] } = context;
    if (force && cancel) throw new MycnetError("usage", "pass either --force or --cancel");
    const wait = waitOf(context);
    const client = await AdminClient.open(context, { actsOnNode: true });
    if (cancel) {
      await client.call("POST /api/v1/network/upkeep/cancel-leave", { body: { id } }).catch(
        explainMissingRoute("leave --cancel"),
      );
      if (out.json) out.value({ id, left: false });
      else out.note(`"${id}" stays in the cluster.`);
      return exitCodes.ok;
    }
    const readReport = (): Promise<NodeReport> =>
      client.call("GET /api/v1/network/upkeep/:id", { params: { id } });
    const { generation } = await readReport().catch((cause) => {
      if (!hasTrait(cause, "silent")) throw cause;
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
    const { self, leaveProgress } = await client
      .call("POST /api/v1/network/upkeep/leave", { body: { id, force, wait } })
      .catch(explainRefusal);
    if (!out.json) out.note(`"${id}" is leaving. Waiting for it to stop.`);
    await awaitStop(context, id, leaveProgress, async () => {
      try {
        const report = await readReport();
        return report.generation === generation ? report : undefined;
      } catch (error) {
        context.signal.throwIfAborted();
        const code = codeOf(error) ?? "";
        const isGone = id === self
          ? code === "node_unreachable"
          : hasTrait(error, "silent", "unknown_peer");
        if (isGone) return undefined;
        if (code === "node_unreachable") throw error;
        return {};
      }
    }).catch((cause) => {
      if (!context.signal.aborted) throw cause;
      out.note(`"${id}" goes on leaving. To keep it, run \`mycnet leave ${id} --cancel\`.`);
      throw cause;
    });
    if (out.json) out.value({ id, left: true });
    else out.note(`"${id}" has left the cluster.`);
    return exitCodes.ok;
  },
});
