/**
 * Real nodes that start beside busy loops, and how they calm down once the loops end.
 *
 *     deno run -A bench/starved_cluster.ts [--live 100] [--seeds 1] [--busy N] [--seconds 60] [--json]
 *
 * The nodes are those of hundred_nodes.ts, with the same needs. `--busy` defaults to two loops for
 * each core. They end when all nodes see all, or three minutes after the last start. The CPU time of
 * each node is measured for half of `--seconds`, starting `--seconds` after that.
 */
import { setTimeout as delay } from "node:timers/promises";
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
  const windowMs = seconds * 500;
  const before = nodes.map(cpuMsOf);
  await delay(windowMs);
  const percents = nodes.map((it, at) => 100 * (cpuMsOf(it) - before[at]) / windowMs);
  note("s from the end of the loops until all see all", await untilAllAgree(nodes, endedMs));
  noteTrouble(note, "whole run", nodes, beganMs);
  const after = `${seconds} s after the loops`;
  note(`${after}: % of a core, median node`, median(percents));
  note(`${after}: % of a core, first seed`, percents[0]);
  note(`${after}: % of a core, busiest other node`, Math.max(...percents.slice(1)));
  return {
    bench: "starved_cluster",
    what: `${count} real nodes beside ${busy} busy loops; seeds: ${options.seeds}; ` +
      "the target is no failed member, and under 1% of a core for each node",
    columns: [{ key: "what", title: "what" }, { key: "value", title: "result" }],
    rows,
  };
}

if (import.meta.main) await runBenches([benchStarvedCluster]);
