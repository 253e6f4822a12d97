/**
 * `mycnet rolling-restart`. The restart is driven by this process, so it continues while the
 * connected node restarts or is killed.
 */
import type { NodeType } from "@mycnet/protocols/identity";
import {
  codeOf,
  type NodeReport,
  parseDuration,
  type RollingRestartProgress,
  textOf,
} from "../../../core/mod.ts";
import {
  mayBeRetired,
  type RestartChannel,
  RollingRestart,
} from "../../../plugins/operations/admin/maintenance/rolling_restart.ts";
import { AdminClient, adminOptions } from "../../admin_client.ts";
import { type Command, type CommandContext, defineCommand, exitCodes } from "../../command.ts";
import { type Output, printable } from "../../output.ts";
import { askRelease } from "../../releases.ts";
import { isInNodeContainer } from "../../supervisor.ts";
import { currentRelease } from "../../../plugins/shared/node/release.ts";
import { isOutdated, oldestFormat } from "../../../plugins/shared/node/cluster_format.ts";

const options = {
  ...adminOptions,
  only: {
    type: "string",
    value: "NODE,...",
    description: "Only these nodes. Default: all except hyphae.",
  },
  type: { type: "string", value: "TYPE", description: "Only nodes of this type." },
  retired: {
    type: "string",
    value: "SERVICE,...",
    description: "Services and session types that the deploy removes, so no node must offer them.",
  },
  delay: {
    type: "string",
    value: "TIME",
    description: "How long a node must stay healthy before the next one restarts. Default: 5s.",
  },
  timeout: {
    type: "string",
    value: "TIME",
    description: "How long to wait for a node to be spared, or to come back. Default: 2m.",
  },
  wait: {
    type: "string",
    value: "TIME",
    description: "How long each node may finish its running work before it drains. Default: 15m.",
  },
  force: {
    type: "boolean",
    description: "Also restart nodes that cannot be spared, to repair a broken cluster.",
  },
} as const;

type Context = CommandContext<typeof options>;

/** A node's release before and after its restart. Undefined if the node did not answer. */
interface ReleaseChange {
  before?: number | undefined;
  after?: number | undefined;
}

/** Whether an older node waits for copies of shards, which a finalized cluster never gives it. */
async function awaitsUnobtainableCopies(
  client: AdminClient,
  { owes }: NodeReport,
  release: number | undefined,
): Promise<boolean> {
  if (!owes?.startsWith("to bring the copies") || !isOutdated(release, currentRelease)) {
    return false;
  }
  return await client.call("GET /api/v1/upgrade").then(
    (it) => isOutdated(release, it.format),
    () => false,
  );
}

/**
 * An upgraded worker hosts no shards while the cluster's format is too old, and only a full node may
 * raise that. Full nodes restart later, so the connected one is asked to finalize its own release.
 * @returns what to do if it refuses. The next call tries again.
 */
async function raiseFormatForWorker(client: AdminClient): Promise<string | undefined> {
  try {
    const { release, format } = await client.call("GET /api/v1/upgrade");
    if (release !== oldestFormat || format >= oldestFormat) return undefined;
    await client.call("POST /api/v1/upgrade/finalize");
    return undefined;
  } catch (error) {
    if (codeOf(error) !== "conflict") return undefined;
    return `Upgraded workers host no shards until the cluster has format ${oldestFormat}, but ` +
      `${textOf(error)}. Restart a full node first, with --only.`;
  }
}

function warn(out: Output, message: string): void {
  if (out.json) out.value({ event: "warning", message });
  else out.note(printable(message));
}

/** Creates a channel over a full node's admin endpoint, which also records the nodes' releases. */
async function adminChannel(
  context: Context,
  releases: Map<string, ReleaseChange>,
): Promise<RestartChannel> {
  let client = await AdminClient.open(context, { actsOnNode: true });
  let lastRefusal: string | undefined;
  const firstGenerations = new Map<string, number>();
  return {
    async nodes() {
      const found = await client.call("GET /api/v1/network/upkeep");
      for (const { id, generation } of found.nodes) firstGenerations.set(id, generation);
      return found;
    },
    async report(id) {
      const report = await client.call("GET /api/v1/network/upkeep/:id", { params: { id } });
      const isFirst = firstGenerations.get(id) === report.generation;
      // An older node would drop a new field from the reports that it relays.
      const release = releases.getOrInsert(id, {})[isFirst ? "before" : "after"] ??=
        await askRelease(client, id);
      if (release === currentRelease && report.type !== "sclerotia") {
        const refusal = await raiseFormatForWorker(client);
        if (refusal !== undefined && refusal !== lastRefusal) warn(context.out, refusal);
        lastRefusal = refusal ?? lastRefusal;
      }
      return await awaitsUnobtainableCopies(client, report, release)
        ? { ...report, owes: undefined }
        : report;
    },
    restart: async (id, turn) =>
      void await client.call("POST /api/v1/network/upkeep/restart", { body: { id, turn } }),
    quiesce: (id, turn, ms, waitMs) =>
      client.call("POST /api/v1/network/upkeep/quiesce", {
        body: { id, turn, ms },
        query: { waitMs },
      }),
    hold: async (turn, ms) =>
      void await client.call("POST /api/v1/network/upkeep/hold", { body: { turn, ms } }),
    services: async () => (await client.call("GET /api/v1/services")).services,
    async reconnect(node) {
      // An explicit endpoint does not move, and its token can be found only while the node runs.
      if (context.options.admin ?? context.io.env("MYCNET_ADMIN")) return;
      const options = { ...context.options, node };
      client = await AdminClient.open({ ...context, options }).catch(() => client);
    },
  };
}

function releaseText({ before, after }: ReleaseChange): string {
  if (before !== undefined && before === after) return `release ${before}, unchanged`;
  return `release ${before ?? "?"} -> ${after ?? "?"}`;
}

function printProgress(
  out: Output,
  progress: RollingRestartProgress,
  release: ReleaseChange = {},
): void {
  const { id, waitingFor, tookMs } = progress;
  if (waitingFor !== undefined) {
    if (out.json) out.value({ event: "waiting", id, waitingFor, tookMs });
    else {
      const hint = mayBeRetired(waitingFor) ? " (unless named by --retired)" : "";
      out.line(`      ${id} still has ${printable(waitingFor)}${hint}`);
    }
  } else if (out.json) out.value({ event: "back", id, tookMs, release });
  else {
    const seconds = (tookMs / 1000).toFixed(1);
    out.line(`${out.style("green", "back")}  ${id}, after ${seconds} s (${releaseText(release)})`);
  }
}

/** Says beforehand that the command will be killed, if it shares a container with a node of the plan. */
function warnOfOwnContainer(context: Context, plan: readonly string[], connected: string): void {
  const { io, out } = context;
  const isLocal = (context.options.admin ?? io.env("MYCNET_ADMIN")) === undefined;
  const sharesContainer = isLocal && isInNodeContainer((name) => io.env(name), Deno.pid);
  if (!sharesContainer || !plan.includes(connected)) return;
  const later = plan.slice(plan.indexOf(connected) + 1);
  const rest = later.length === 0
    ? "That node restarts last."
    : `Continue then with: mycnet rolling-restart --only ${later.join(",")}`;
  warn(
    out,
    `This command runs in the container of "${connected}", and will end when that node restarts. ` +
      `Check with \`mycnet status\` that it is back. ${rest}`,
  );
}

function namesIn(list: string | undefined): string[] | undefined {
  return list?.split(",").map((it) => it.trim()).filter((it) => it !== "");
}

async function run(context: Context): Promise<number> {
  const { out, signal, runtime, options: { only, type, retired, delay, timeout, wait } } = context;
  const releases = new Map<string, ReleaseChange>();
  const restart = new RollingRestart(await adminChannel(context, releases), runtime.host, {
    only: namesIn(only),
    retired: namesIn(retired),
    type: type as NodeType | undefined, // An unknown type matches no node, which is reported.
    delay: parseDuration(delay ?? "5s", "--delay"),
    timeout: parseDuration(timeout ?? "2m", "--timeout"),
    wait: wait === undefined ? undefined : parseDuration(wait, "--wait"),
    force: context.options.force,
    signal,
    onWarning: (message) => warn(out, message),
    onProgress: (progress) => printProgress(out, progress, releases.get(progress.id)),
  });
  const plan = await restart.prepare();
  warnOfOwnContainer(context, plan, restart.connectedNode);
  const { restarted, skipped } = await restart.run();
  const done = `Restarted: ${restarted.map(printable).join(", ")}`;
  if (out.json) out.value({ event: "done", nodes: restarted, ...restart.omissions });
  else if (skipped === undefined) out.line(`Rolling restart complete. ${done}`);
  else out.line(`${done}. Not restarted: ${skipped.map(printable).join(", ")}`);
  const behind = restarted.filter((id) => (releases.get(id)?.after ?? Infinity) < currentRelease);
  if (behind.length > 0) {
    out.note(
      `Still older than this command's release ${currentRelease}: ${
        behind.map(printable).join(", ")
      }. ` +
        "Unless you are rolling back, check which files their supervisors start.",
    );
  }
  return exitCodes.ok;
}

export const rollingRestart: Command = defineCommand({
  summary: "Restart nodes one at a time, without failed calls.",
  usage: ["rolling-restart [--delay 10s]"],
  examples: ["rolling-restart --only web-1,web-2", "rolling-restart --retired old-search"],
  details:
    "Each node first finishes its running calls, jobs, cron runs and transfers, and serves meanwhile.\n" +
    "It then drains, exits and is restarted by its supervisor, with any new code and configuration.\n" +
    "The next one follows when it is as healthy as before and serves the same services. Stops at the\n" +
    "first node that does not come back. If the deploy removes a service, name it with --retired.",
  options,
  run,
});
