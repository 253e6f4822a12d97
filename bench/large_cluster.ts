/**
 * What a node sends and computes as the cluster grows: whole nodes in the simulator, through a cold
 * start, one join, the loss of a third of them, and a healed partition.
 *
 *     deno run -A bench/large_cluster.ts [--members 10,100] [--json]
 *
 * A phase has settled when every node has the right member list and service directory. Its cost is
 * counted until its broadcasts have ended too. CPU time is that of the process divided by the nodes,
 * so it includes the simulator, but no TLS or signatures.
 *
 * Time and memory grow with the square of the nodes: 1,000 take 35 minutes and 14 GiB, with
 * `--v8-flags=--max-old-space-size=16000,--max-semi-space-size=128`. Most of an idle voter's
 * traffic is path probes, since a simulated machine's name and IP address count as two networks.
 */
import process from "node:process";
import { simulate, type Simulation } from "../simulation.ts";
import { LargeCluster } from "../tests/simulation/large_cluster.ts";
import type { BenchOptions } from "./lib/options.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { runBenches } from "./lib/run.ts";

type Row = Report["rows"][number];
const { cpuUsage } = process;
/** Larger clusters take minutes, and show their progress. */
const quickNodes = 100;
/** A worker that sends fewer packets per second than this has no broadcasts left. */
const quietPackets = 5;

function totals(sim: Simulation, { sclerotia, workers }: LargeCluster): Record<string, number> {
  const sent = (nodes: readonly { name: string }[], key: "packets" | "bytes") =>
    nodes.reduce((sum, it) => sum + sim.network.machine(it.name).sent[key], 0);
  const { user, system } = cpuUsage();
  return {
    seconds: sim.now / 1000,
    cpuMs: (user + system) / 1000,
    packets: sent(workers, "packets"),
    kib: sent(workers, "bytes") / 1024,
    fullPackets: sent(sclerotia, "packets"),
    fullKib: sent(sclerotia, "bytes") / 1024,
  };
}

async function showProgress(sim: Simulation): Promise<never> {
  while (true) {
    await sim.run(5000);
    const cpuSeconds = Math.round(cpuUsage().user / 1e6);
    console.error(`${Math.round(sim.now / 1000)} virtual s after ${cpuSeconds} s of CPU time`);
  }
}

/** Runs until the workers send little more than probes and pings. */
async function untilQuiet(sim: Simulation, cluster: LargeCluster): Promise<void> {
  const limit = quietPackets * cluster.running.length;
  for (let before = -Infinity, sent; (sent = totals(sim, cluster).packets) - before > limit;) {
    before = sent;
    await sim.run(1000);
  }
}

async function measure(sim: Simulation, nodes: number): Promise<Row[]> {
  const cluster = new LargeCluster(sim);
  const phases = {
    "cold start": () => cluster.coldStart(nodes),
    "idle": () => sim.run(30_000),
    "one node joins": () => cluster.joinOne(),
    "a third is lost": () => cluster.loseAThird(),
    "a partition heals": () => cluster.partitionAndHeal(),
  };
  const rows: Row[] = [];
  if (nodes > quickNodes) void showProgress(sim);
  for (const [phase, run] of Object.entries(phases)) {
    const before = totals(sim, cluster);
    await run();
    const settled = sim.now / 1000 - before.seconds;
    if (phase !== "idle") await untilQuiet(sim, cluster);
    const after = totals(sim, cluster);
    const up = (group: typeof cluster.workers) => group.filter((it) => it.state === "running");
    const [workers, full] = [up(cluster.workers).length, up(cluster.sclerotia).length];
    const among = { seconds: 1, cpuMs: workers + full, fullPackets: full, fullKib: full };
    const shares = Object.keys(after).map((key) => [
      key,
      (after[key] - before[key]) / (among[key as keyof typeof among] ?? workers),
    ]);
    addRows(rows, { nodes, phase, settled, ...Object.fromEntries(shares) });
    await cluster.check();
    await sim.run(10_000);
  }
  return rows;
}

/** Measures each size. */
export async function benchLargeCluster({ members }: BenchOptions): Promise<Report> {
  const rows: Row[] = [];
  for (const size of members) {
    const options = { seed: 1, runs: 1, maxEvents: Infinity, stopNodes: false } as const;
    addRows(rows, ...(await simulate(options, (sim) => measure(sim, size))).value);
  }
  return {
    bench: "large_cluster",
    what: "what each simulated node sends and computes in a phase",
    columns: [
      { key: "nodes", title: "nodes" },
      { key: "phase", title: "phase" },
      { key: "settled", title: "settled, virtual s" },
      { key: "seconds", title: "quiet, s" },
      { key: "packets", title: "worker: packets" },
      { key: "kib", title: "KiB" },
      { key: "fullPackets", title: "sclerotia: packets" },
      { key: "fullKib", title: "KiB" },
      { key: "cpuMs", title: "CPU ms a node" },
    ],
    rows,
  };
}

if (import.meta.main) {
  await runBenches([benchLargeCluster], { takesMinutes: 1, defaults: { members: [10, 100] } });
}
