/**
 * How many calls a second are left when a balancer looks before it chooses.
 *
 *     deno run -A bench/balanced_calls.ts [--seconds 3] [--rounds 10] [--json]
 *
 * Empty calls, 256 under way, to nine nodes of the same process: with neither sockets nor work the
 * choice weighs as much as it ever can. Beside each balancer stands `round_robin`, in turns ten times
 * as short and as many as elsewhere, since the difference is less than a machine drifts.
 */
import { z } from "zod";
import { defineService } from "../mod.ts";
import { createTestCluster } from "../testing.ts";
import { cpuUs } from "./lib/cpu.ts";
import { load } from "./lib/load.ts";
import type { BenchOptions } from "./lib/options.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";

const balancers = ["adaptive", "least_connections", "mycnet.learned", "round_robin"];

const work = defineService("work", {
  version: 1,
  methods: { run: { input: z.undefined(), output: z.undefined() } },
});

/** Measures calls by balancer. */
export async function benchBalancedCalls({ seconds, rounds }: BenchOptions): Promise<Report> {
  await using cluster = await createTestCluster(10, {
    node: () => ({ plugins: { "least_connections": {}, "mycnet.learned": {} } }),
  });
  const [client, ...servers] = cluster.nodes;
  for (const node of servers) node.serve(work, { run: () => undefined });
  const turns = 10 * rounds;
  const side = (balance: string) => {
    const { run } = client.client(work, { balance, timeout: "30s" });
    const starts = { run: (done: () => void) => void run().then(done) };
    return async () => {
      const [beganMs, beganUs] = [performance.now(), cpuUs()];
      const { calls } = await load(starts, {
        what: "run",
        inFlight: 256,
        ms: seconds * 1000 / turns,
      });
      return {
        perSecond: calls * 1000 / (performance.now() - beganMs),
        cpu: (cpuUs() - beganUs) / calls,
      };
    };
  };
  const sides = Object.fromEntries(balancers.map((it) => [it, side(it)]));
  await alternate(turns / 2, sides); // Compilers have their fill before it counts.
  const results = await alternate(turns, sides);
  const rates = (balancer: string) => results[balancer].map((it) => it.perSecond);
  return {
    bench: "balanced calls",
    what: `empty calls to nine servers (target: 0.95 of round robin); medians of ${turns} rounds`,
    columns: [
      { key: "balancer", title: "balancer" },
      { key: "perSecond", title: "calls/s" },
      { key: "ratio", title: "of round robin" },
      { key: "cpu", title: "CPU µs/call" },
    ],
    rows: balancers.map((balancer) => ({
      balancer,
      perSecond: Math.round(median(rates(balancer))),
      ratio: ratioOfMedians(rates(balancer), rates("round_robin")),
      cpu: median(results[balancer].map((it) => it.cpu)),
    })),
  };
}

if (import.meta.main) await runBenches([benchBalancedCalls], { takesMinutes: 1 });
