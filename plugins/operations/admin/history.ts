/** The route /api/v1/cluster/history: the `history` views of the nodes, merged on one time axis. */
import { z } from "zod";
import { type Host, raceTimeout, type Views } from "../../../core/mod.ts";
import { historySchema, maxSamples, type NodeHistory, stepMs } from "./views/sampler.ts";
import { maxPolledPerRound, roundMs } from "./views/survey.ts";
import { typedRoute } from "../../shared/http/router.ts";

/** One value for each step, oldest first. `null` is a gap. */
export type Series = (number | null)[];

/** The last 15 minutes of a cluster. Rates are per second. */
export interface ClusterHistory {
  /** When the first step starts, in ms, by the clock of the node that was asked. */
  readonly start: number;
  readonly stepMs: number;
  /** Sums over the nodes that have a sample in a step; `nodes` counts them. `p99Ms` is the maximum. */
  readonly total: Record<"nodes" | "callRate" | "errorRate" | "byteRate" | "p99Ms", Series>;
  readonly nodes: readonly { id: string; callRate: Series; cpu: Series }[];
  /** Named `service/method`. */
  readonly methods: readonly { name: string; callRate: Series }[];
  /** Nodes without history: unreachable, of an earlier release, or beyond the first 64. */
  readonly missing: readonly string[];
}

/** How long a node may take to send its history, in ms. */
const timeoutMs = 3000;
const maxMethods = 256;

const query = z.strictObject({
  node: z.string().max(63).optional().describe("Only this node. Default: the first 64 nodes."),
});

/** Merges histories. Each is aligned by its own `at`, so clock skew between nodes has no effect. */
export function mergeHistories(
  at: number,
  histories: ReadonlyMap<string, NodeHistory | undefined>,
): ClusterHistory {
  const start = (Math.floor(at / stepMs) - maxSamples + 1) * stepMs;
  const gaps = (): Series => new Array(maxSamples).fill(null);
  const add = (series: Series, step: number, value: number) =>
    series[step] = Math.round(((series[step] ?? 0) + value) * 100) / 100;
  const total = {
    nodes: gaps(),
    callRate: gaps(),
    errorRate: gaps(),
    byteRate: gaps(),
    p99Ms: gaps(),
  };
  const nodes = [], missing = [];
  const methods = new Map<string, Series>();
  for (const [id, history] of histories) {
    if (history === undefined) {
      missing.push(id);
      continue;
    }
    const node = { id, callRate: gaps(), cpu: gaps() };
    nodes.push(node);
    for (let step = 0; step < maxSamples; step++) {
      // Samples adjoin, so timer jitter cannot leave the middle of a step uncovered.
      const middle = start + (step + 0.5) * stepMs + history.at - at;
      const sample = history.samples.find(({ from, to }) => from < middle && middle <= to);
      if (sample === undefined) continue;
      node.callRate[step] = sample.callRate;
      node.cpu[step] = sample.cpu;
      add(total.nodes, step, 1);
      for (const key of ["callRate", "errorRate", "byteRate"] as const) {
        add(total[key], step, sample[key]);
      }
      if (sample.p99Ms !== undefined) {
        total.p99Ms[step] = Math.max(total.p99Ms[step] ?? 0, sample.p99Ms);
      }
      for (const [name, rate] of sample.methods) {
        if (!methods.has(name) && methods.size < maxMethods) methods.set(name, gaps());
        if (methods.has(name)) add(methods.get(name)!, step, rate);
      }
    }
  }
  const named = [...methods].map(([name, rates]) => ({
    name,
    callRate: rates.map((it, step) => it ?? (total.nodes[step] === null ? null : 0)),
  }));
  return { start, stepMs, total, nodes, methods: named, missing };
}

async function collect(host: Host, views: Views, only?: string): Promise<ClusterHistory> {
  const read = (id: string) => {
    const history = views.read(id, "history").then((it) => historySchema.parse(it));
    return raceTimeout(host, timeoutMs, history.catch(() => undefined), () => undefined);
  };
  const members = (await views.cluster()).nodes
    .filter(({ id, type, state }) => only ? id === only : type !== "hyphae" && state !== "left");
  // A node that has not answered the survey would have to be dialled, or waited for.
  const asked = members.filter((it) => it.own !== undefined).slice(0, maxPolledPerRound);
  const histories = new Map<string, NodeHistory | undefined>(
    members.map(({ id }) => [id, undefined]),
  );
  const at = host.wallTime();
  await Promise.all(asked.map(async ({ id }) => histories.set(id, await read(id))));
  return mergeHistories(at, histories);
}

/** Creates the route. Requests for the whole cluster within one second share one answer. */
export function historyRoute(host: Host, views: () => Views) {
  let shared: { readonly untilMs: number; readonly history: Promise<ClusterHistory> } | undefined;
  return typedRoute("GET", "/api/v1/cluster/history", {
    summary: "Returns call, error, traffic and CPU rates of the last 15 minutes, in 5 s steps.",
    query,
    handler({ query: { node } }) {
      if (node) return collect(host, views(), node);
      if (shared === undefined || host.now() >= shared.untilMs) {
        shared = { untilMs: host.now() + roundMs, history: collect(host, views()) };
      }
      return shared.history;
    },
  });
}
