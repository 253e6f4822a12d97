/**
 * A hundred real nodes on one machine, with default settings: three sclerotia and workers.
 *
 *     deno run -A bench/hundred_nodes.ts [--live 100] [--seeds 3] [--busy 0] [--start-only]
 *       [--minutes 0.5] [--seconds 20] [--fast-detection] [--json]
 *
 * One `mycnet node` starts every 1.2 s, beside `--busy` busy loops. Unless `--start-only` is given,
 * the cluster then idles for `--minutes`, one worker calls every node, and one is killed. Last, 50
 * busy loops take the CPU for `--seconds`. It needs Linux and about 100 MiB of memory per node. Each
 * node has its own loopback address, with the default ports.
 */
import { setTimeout as delay } from "node:timers/promises";
import type { Child } from "../tests/harness/processes.ts";
import { fastDetection } from "./lib/detection.ts";
import type { BenchOptions } from "./lib/options.ts";
import {
  busyLoops,
  cpuMsOf,
  type Note,
  noteTrouble,
  residentMiB,
  startNodes,
  untilAllAgree,
} from "./lib/real_nodes.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { median } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";

const overloadLoops = 50;

async function idle(note: Note, nodes: readonly Child[], minutes: number): Promise<void> {
  const [sinceMs, before] = [Date.now(), nodes.map(cpuMsOf)];
  await delay(minutes * 60_000);
  const percents = nodes.map((it, at) => (cpuMsOf(it) - before[at]) / (minutes * 600));
  note("idle: % of a core, median worker", median(percents.slice(3)));
  note("idle: % of a core, busiest sclerotia", Math.max(...percents.slice(0, 3)));
  note("idle: resident MiB, median", median(nodes.map(residentMiB)));
  noteTrouble(note, `${minutes} idle minutes`, nodes, sinceMs);
}

async function callAll(nodes: readonly Child[], caller: Child): Promise<string> {
  caller.signal("SIGUSR2");
  const { answered } = await caller.event<{ answered: number }>("called");
  return `${answered} of ${nodes.length}`;
}

async function overload(note: Note, nodes: readonly Child[], seconds: number): Promise<void> {
  const sinceMs = Date.now();
  {
    await using _loops = busyLoops(overloadLoops);
    await delay(seconds * 1000);
  }
  note("overload: s until all agree afterwards", await untilAllAgree(nodes, Date.now()));
  noteTrouble(note, `${seconds} s of overload`, nodes, sinceMs);
  note("overload: calls answered afterwards", await callAll(nodes, nodes[3]));
}

/** Runs the cluster. */
export async function benchHundredNodes(options: BenchOptions): Promise<Report> {
  const rows: Report["rows"][number][] = [];
  const note: Note = (what, value) => addRows(rows, { what, value });
  await using running = new AsyncDisposableStack();
  await using loops = busyLoops(options.busy);
  const beganMs = Date.now();
  const plugins = options.fastDetection ? { swim: fastDetection } : {};
  const count = options.live;
  const nodes = await startNodes(running, { count, seeds: options.seeds, plugins });
  note("s from the last start until all see all", await untilAllAgree(nodes, Date.now()));
  noteTrouble(note, "start", nodes, beganMs);
  note("start: CPU seconds, first seed", cpuMsOf(nodes[0]) / 1000);
  note("start: CPU seconds, median worker", median(nodes.slice(3).map(cpuMsOf)) / 1000);
  await loops[Symbol.asyncDispose]();
  const report: Report = {
    bench: "hundred_nodes",
    what: `${count} real nodes with ` +
      `${options.fastDetection ? "fast failure detection" : "default settings"}; ` +
      `seeds: ${options.seeds}, ` +
      `busy loops during the start: ${options.busy}`,
    columns: [{ key: "what", title: "what" }, { key: "value", title: "result" }],
    rows,
  };
  if (options.startOnly) return report;
  await idle(note, nodes, options.minutes);
  note("calls answered", await callAll(nodes, nodes.at(-1)!));
  const killedMs = Date.now();
  await nodes.splice(nodes.length >> 1, 1)[0].kill();
  note("s until all know of a killed node", await untilAllAgree(nodes, killedMs));
  await overload(note, nodes, options.seconds);
  return report;
}

if (import.meta.main) {
  await runBenches([benchHundredNodes], {
    takesMinutes: 5,
    defaults: { live: 100, seeds: 3, minutes: 0.5, seconds: 20 },
  });
}
