/**
 * Real nodes that start beside busy loops, and how they calm down once the loops end.
 *
 *     deno run -A bench/starved_cluster.ts [--live 100] [--seeds 1] [--busy N] [--seconds 60] [--json]
 *
 * The nodes are those of hundred_nodes.ts, with the same needs. `--busy` defaults to two loops for
 * each core. They end when all nodes see all, or three minutes after the last start. The CPU time of
 * each node is measured for half of `--seconds`, starting `--seconds` after that. A full garbage
 * collection can double a mean over so short a time, so the median of its six parts is shown too.
 */
import { setTimeout as delay } from "node:timers/promises";
import type { Child } from "../tests/harness/processes.ts";
import { type BenchOptions, defaultOptions } from "./lib/options.ts";
import {
  busyLoops,
  cpuMsOf,
  type Note,
  noteTrouble,
  startNodes,
  untilAllAgree,
} from "./lib/real_nodes.ts";
import type { Report } from "./lib/report.ts";
import { median } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";

const windowParts = 6;

/** Returns each node's percentage of a core in each part of a window. */
async function measureCpu(nodes: readonly Child[], windowMs: number): Promise<number[][]> {
  const percents = nodes.map((): number[] => []);
  let before = nodes.map(cpuMsOf);
  let sinceMs = performance.now();
  for (let part = 0; part < windowParts; part++) {
    await delay(windowMs / windowParts);
    const now = nodes.map(cpuMsOf);
    const nowMs = performance.now();
    percents.forEach((it, at) => it.push(100 * (now[at] - before[at]) / (nowMs - sinceMs)));
    before = now;
    sinceMs = nowMs;
  }
  return percents;
}

/** Notes one percentage for each node by role. The first three nodes are the sclerotia. */
function noteCpu(note: Note, what: string, percents: number[]): void {
  note(`${what}, median node`, median(percents));
  note(`${what}, first seed`, percents[0]);
  note(`${what}, busiest other sclerotia`, Math.max(...percents.slice(1, 3)));
  note(`${what}, busiest worker`, Math.max(0, ...percents.slice(3)));
}

/** Runs the cluster. */
export async function benchStarvedCluster(options: BenchOptions): Promise<Report> {
  const count = options.live === defaultOptions.live ? 100 : options.live;
  const seconds = options.seconds === defaultOptions.seconds ? 60 : options.seconds;
  const busy = options.busy || 2 * navigator.hardwareConcurrency;
  const rows: Report["rows"][number][] = [];
  const note: Note = (what, value) => {
    rows.push({ what, value });
    console.error(`${what}: ${value}`);
  };
  await using running = new AsyncDisposableStack();
  await using loops = busyLoops(busy);
  const beganMs = Date.now();
  const nodes = await startNodes(running, { count, seeds: options.seeds });
  note("s from the last start until all see all", await untilAllAgree(nodes, Date.now()));
  note("start: CPU seconds, first seed", cpuMsOf(nodes[0]) / 1000);
  note("start: CPU seconds, median node", median(nodes.map(cpuMsOf)) / 1000);
  await loops[Symbol.asyncDispose]();
  const endedMs = Date.now();
  await delay(seconds * 1000);
  const percents = await measureCpu(nodes, seconds * 500);
  note("s from the end of the loops until all see all", await untilAllAgree(nodes, endedMs));
  noteTrouble(note, "whole run", nodes, beganMs);
  const after = `${seconds} s after the loops`;
  const means = percents.map((parts) => parts.reduce((sum, it) => sum + it) / windowParts);
  noteCpu(note, `${after}: % of a core`, means);
  noteCpu(note, `${after}: % of a core in the median part`, percents.map(median));
  return {
    bench: "starved_cluster",
    what: `${count} real nodes beside ${busy} busy loops; seeds: ${options.seeds}; ` +
      "the target is no failed member, and under 1% of a core for each node",
    columns: [{ key: "what", title: "what" }, { key: "value", title: "result" }],
    rows,
  };
}

if (import.meta.main) await runBenches([benchStarvedCluster]);
