/**
 * Real nodes that start beside busy loops, and how they calm down once the loops end.
 *
 *     deno run -A bench/starved_cluster.ts [--live 30] [--seeds 1] [--busy N] [--seconds 30] [--json]
 *
 * The nodes are those of hundred_nodes.ts, with the same needs. `--busy` defaults to two loops for
 * each core. They end when all nodes see all, or three minutes after the last start. The CPU time of
 * each node is measured for half of `--seconds`, starting `--seconds` after that. That time has
 * six parts, so that those in which V8 ran a full garbage collection can be told from the others.
 *
 * Floor: with 100 processes on two cores a wake-up takes 0.6 to 0.8 ms, and the full collection
 * with which V8 shrinks a calm heap about 220 ms.
 */
import { setTimeout as delay } from "node:timers/promises";
import type { Child } from "../tests/harness/processes.ts";
import type { BenchOptions } from "./lib/options.ts";
import {
  busyLoops,
  collectionsOf,
  cpuMsOf,
  type Note,
  noteTrouble,
  startNodes,
  untilAllAgree,
  wakeUpsOf,
} from "./lib/real_nodes.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { median } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";

const windowParts = 6;

/** What a node has used in some time. */
interface Usage {
  readonly ms: number;
  readonly cpuMs: number;
  readonly wakeUps: number;
  readonly collections: number;
}

function usageOf(node: Child): Usage {
  return {
    ms: performance.now(),
    cpuMs: cpuMsOf(node),
    wakeUps: wakeUpsOf(node),
    collections: collectionsOf(node),
  };
}

function difference(now: Usage, before: Usage): Usage {
  return {
    ms: now.ms - before.ms,
    cpuMs: now.cpuMs - before.cpuMs,
    wakeUps: now.wakeUps - before.wakeUps,
    collections: now.collections - before.collections,
  };
}

/** Returns each node's usage in each part of a window. */
async function measureParts(nodes: readonly Child[], windowMs: number): Promise<Usage[][]> {
  const parts = nodes.map((): Usage[] => []);
  let before = nodes.map(usageOf);
  for (let part = 0; part < windowParts; part++) {
    await delay(windowMs / windowParts);
    const now = nodes.map(usageOf);
    parts.forEach((it, at) => it.push(difference(now[at], before[at])));
    before = now;
  }
  return parts;
}

function totalOf(parts: readonly Usage[], what: keyof Usage): number {
  return parts.reduce((sum, it) => sum + it[what], 0);
}

function percentOf(parts: readonly Usage[]): number {
  return 100 * totalOf(parts, "cpuMs") / totalOf(parts, "ms");
}

/** A collection is reported at its end, so it may have started in the part before. */
function withoutCollections(parts: readonly Usage[]): Usage[] {
  return parts.filter((it, at) => it.collections === 0 && parts[at + 1]?.collections === 0);
}

/** Notes the CPU time of the nodes, and the counts that explain it. */
function noteUsage(note: Note, when: string, nodes: readonly Usage[][]): void {
  const percents = nodes.map(percentOf);
  noteByRole(note, `${when}: % of a core`, percents);
  const calm = nodes.map((it) => percentOf(withoutCollections(it)) || 0);
  noteByRole(note, `${when}: % of a core between full collections`, calm);
  const wakeUps = nodes.map((it) => 1000 * totalOf(it, "wakeUps") / totalOf(it, "ms"));
  noteByRole(note, `${when}: wake-ups/s of the event loop`, wakeUps);
  const workers = nodes.slice(3);
  const collected = workers.filter((it) => totalOf(it, "collections") > 0);
  const busy = workers.filter((it) => percentOf(it) >= 1);
  note(`${when}: workers at 1% or more`, busy.length);
  note(
    `${when}: of those, with a full collection`,
    busy.filter((it) => collected.includes(it)).length,
  );
  note(`${when}: workers with a full collection`, collected.length);
  if (collected.length === 0) return;
  const usualPercent = median(calm);
  const extraMs = collected.map((it) => (percentOf(it) - usualPercent) / 100 * totalOf(it, "ms"));
  note(`${when}: their further CPU ms, median`, median(extraMs));
  note(
    `${when}: their collections, median`,
    median(collected.map((it) => totalOf(it, "collections"))),
  );
}

/** Notes one value for each node by role. The first three nodes are the sclerotia. */
function noteByRole(note: Note, what: string, values: number[]): void {
  note(`${what}, median node`, median(values));
  note(`${what}, first seed`, values[0]);
  note(`${what}, busiest other sclerotia`, Math.max(...values.slice(1, 3)));
  note(`${what}, busiest worker`, Math.max(0, ...values.slice(3)));
}

/** Runs the cluster. */
export async function benchStarvedCluster(options: BenchOptions): Promise<Report> {
  const { live: count, seconds } = options;
  const busy = options.busy || 2 * navigator.hardwareConcurrency;
  const rows: Report["rows"][number][] = [];
  const note: Note = (what, value) => {
    addRows(rows, { what, value });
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
  const usage = await measureParts(nodes, seconds * 500);
  note("s from the end of the loops until all see all", await untilAllAgree(nodes, endedMs));
  noteTrouble(note, "whole run", nodes, beganMs);
  noteUsage(note, `${seconds} s after the loops`, usage);
  return {
    bench: "starved_cluster",
    what: `${count} real nodes beside ${busy} busy loops; seeds: ${options.seeds}; ` +
      "the target is no failed member, and under 1% of a core for each node",
    columns: [{ key: "what", title: "what" }, { key: "value", title: "result" }],
    rows,
  };
}

if (import.meta.main) {
  await runBenches([benchStarvedCluster], { takesMinutes: 2, defaults: { live: 30, seconds: 30 } });
}
