/**
 * What choosing a server costs, among ten, a hundred and a thousand.
 *
 *     deno run -A bench/balancer_overhead.ts [--seconds 3] [--rounds 10] [--json]
 *
 * Each balancer runs as the plugin that a node has. Beside them stands what one would write first:
 * a look at every server for the one with the least under way. `mycnet.learned` also looks at every
 * server, and its time includes learning from the outcome.
 */
import type { Balancer, Candidate } from "../core/contracts/services.ts";
import { balancer } from "../core/contracts/services.ts";
import { Kernel } from "../core/kernel/kernel.ts";
import { createHost } from "../core/kernel/real_host.ts";
import { builtIns } from "../plugins/catalog/mod.ts";
import { cpuUs } from "./lib/cpu.ts";
import type { BenchOptions } from "./lib/options.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, quantile } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";

const names = [
  "adaptive",
  "least_connections",
  "round_robin",
  "weighted",
  "consistent_hash",
  "sticky",
  "mycnet.learned",
];
const sizes = [10, 100, 1000];
/** Decisions between two looks at the processor time. */
const stride = 10_000;

/** Looks at all of them. */
const scan: Balancer = {
  id: "a look at all",
  select: (candidates) => {
    let best = 0;
    for (let at = 1; at < candidates.length; at++) {
      if (candidates[at].inFlight < candidates[best].inFlight) best = at;
    }
    return best;
  },
};

/** Servers that differ, ordered by id. */
function candidates(count: number): Candidate[] {
  return Array.from({ length: count }, (_, at) => ({
    id: `node-${1000 + at}`,
    health: "healthy",
    roundTripMs: 0.5,
    inFlight: at * 7 % 5,
    latencyMs: 1 + at * 13 % 7 / 3,
    load: at * 11 % 10 / 10,
    distance: 1 + at % 2,
    bandwidth: 1e6,
    weight: at % 4 === 0 ? 0.5 : 1,
  }));
}

/** What one round gave. */
interface Decisions {
  readonly ns: number;
  /** That the heap grew by for each decision. */
  readonly bytes: number;
}

/** Many, since one alone would never leave the processor's caches or fill a table. */
const related = Array.from(
  { length: stride },
  (_, at) => ({ subject: "work", affinity: `cart ${at}` }),
);
const unrelated = [{ subject: "work", affinity: undefined }];

function decide(by: Balancer, among: readonly Candidate[], ms: number): Decisions {
  const selections = ["consistent_hash", "sticky"].includes(by.id) ? related : unrelated;
  const grown: number[] = [];
  let us = 0;
  while (us < ms * 1000) {
    const heap = Deno.memoryUsage().heapUsed;
    const began = cpuUs();
    for (let at = 0; at < stride; at++) {
      const selection = selections[at % selections.length];
      const chosen = among[by.select(among, selection)];
      by.observeAttempt?.(chosen, selection)?.({ status: "answered", tookMs: chosen.latencyMs });
    }
    us += cpuUs() - began;
    grown.push(Deno.memoryUsage().heapUsed - heap);
  }
  // The upper quartile is of a stride in which no garbage was collected.
  return { ns: us * 1000 / grown.length / stride, bytes: quantile(grown, 0.75) / stride };
}

/** Measures decisions. */
export async function benchBalancerOverhead({ seconds, rounds }: BenchOptions): Promise<Report> {
  const kernel = new Kernel(createHost());
  const plugins = await Promise.all(names.map(async (id) => (await builtIns[id]()).default));
  await kernel.apply(plugins.map((plugin) => ({ id: plugin.name, plugin, config: {} })));
  const balancers = [...kernel.live(balancer), scan];
  const rows: Report["rows"][number][] = [];
  for (const size of sizes) {
    const among = candidates(size);
    const sides = Object.fromEntries(
      balancers.map((it) => [
        it.id,
        () => Promise.resolve(decide(it, among, seconds * 1000 / rounds / 10)),
      ]),
    );
    await alternate(2, sides);
    const results = await alternate(rounds, sides);
    for (const { id, observeAttempt } of balancers) {
      rows.push({
        among: size,
        balancer: id,
        ns: Math.round(median(results[id].map(({ ns }) => ns))),
        // A balancer that learns allocates enough for a garbage collection in every stride.
        bytes: observeAttempt
          ? undefined
          : Math.round(median(results[id].map(({ bytes }) => bytes))),
      });
    }
  }
  await kernel.stop();
  return {
    bench: "decisions",
    what: "the choice of one server (target: at most 200 ns, however many there are, and nothing " +
      `allocated); medians of ${rounds} rounds`,
    columns: [
      { key: "among", title: "among" },
      { key: "balancer", title: "balancer" },
      { key: "ns", title: "ns" },
      { key: "bytes", title: "bytes" },
    ],
    rows,
  };
}

if (import.meta.main) await runBenches([benchBalancerOverhead]);
