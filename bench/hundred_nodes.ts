/**
 * A hundred real nodes on one machine, with default settings: three sclerotia and workers.
 *
 *     deno run -A bench/hundred_nodes.ts [--live 100] [--seeds 1] [--busy 0] [--start-only]
 *       [--minutes 10] [--seconds 60] [--fast-detection] [--json]
 *
 * One `mycnet node` starts every 1.2 s, beside `--busy` busy loops. Unless `--start-only` is given,
 * the cluster then idles for `--minutes`, one worker calls every node, and one is killed. Last, 50
 * busy loops take the CPU for `--seconds`. It needs Linux and about 100 MiB of memory per node. Each
 * node has its own loopback address, with the default ports.
 */
import { readdirSync, readFileSync } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import {
  Child,
  nodeArguments,
  rootPath,
  startDeno,
  unstableFlags,
} from "../tests/harness/processes.ts";
import { makeCluster } from "./lib/cluster.ts";
import { fastDetection } from "./lib/detection.ts";
import { type BenchOptions, defaultOptions } from "./lib/options.ts";
import type { Report } from "./lib/report.ts";
import { median } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";

const startGapMs = 1200;
const patienceMs = 180_000;
const overloadLoops = 50;
const app = fileURLToPath(new URL("./programs/member_app.ts", import.meta.url));
const hostOf = (at: number) => `127.0.${1 + (at >> 7)}.${1 + (at & 127)}`;

/** A line of programs/member_app.ts. */
interface View {
  readonly at: number;
  readonly type?: string;
  readonly id?: string;
  readonly alive: number;
}
type Note = (what: string, value: number | string) => void;

function viewsOf({ stdout }: Child): View[] {
  return stdout.filter((it) => it.includes('"view"')).map((it) => JSON.parse(it));
}

/** Waits until every node sees exactly `nodes` as members. Returns the seconds since a time. */
async function untilAllAgree(nodes: readonly Child[], sinceMs: number): Promise<number | string> {
  while (true) {
    const latest = nodes.map(({ stdout }) => stdout.findLast((it) => it.includes('"view"')))
      .map((line): View | undefined => line && JSON.parse(line));
    const agreeing = latest.filter((it) => it?.alive === nodes.length);
    if (agreeing.length === nodes.length) {
      return Math.max(0, ...agreeing.map((it) => it!.at - sinceMs)) / 1000;
    }
    if (Date.now() - sinceMs > patienceMs) return `never: ${agreeing.length} nodes agree`;
    await delay(500);
  }
}

/** Notes the members that were suspected or declared failed since a time, and the log lines. */
function noteTrouble(note: Note, phase: string, nodes: readonly Child[], sinceMs: number): void {
  const views = nodes.flatMap(viewsOf).filter((it) => it.at >= sinceMs);
  for (const type of ["suspected", "failed"]) {
    const ids = new Set(views.filter((it) => it.type === type).map((it) => it.id));
    note(`${phase}: members ${type} by any node`, ids.size);
  }
  const lines = nodes.flatMap((it) => it.stderr).filter((it) => it.startsWith("{"))
    .map((it) => JSON.parse(it)).filter((it) => Date.parse(it["@timestamp"]) >= sinceMs);
  note(`${phase}: log lines`, lines.length);
  note(`${phase}: warnings and errors`, lines.filter((it) => it.level !== "INFO").length);
  const kinds = [...Map.groupBy(lines, (it) => it.message)].sort((a, b) =>
    b[1].length - a[1].length
  );
  for (const [message, all] of kinds.slice(0, 5)) console.error(`  ${all.length} × ${message}`);
}

function cpuMsOf({ pid }: Child): number {
  return readdirSync(`/proc/${pid}/task`).reduce((sum, task) => {
    const [ns] = readFileSync(`/proc/${pid}/task/${task}/schedstat`, "utf8").split(" ");
    return sum + Number(ns) / 1e6;
  }, 0);
}

function residentMiB({ pid }: Child): number {
  return Number(/VmRSS:\s*(\d+)/.exec(readFileSync(`/proc/${pid}/status`, "utf8"))![1]) / 1024;
}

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

function busyLoops(count: number): AsyncDisposable {
  const loops = new AsyncDisposableStack();
  for (let at = 0; at < count; at++) loops.use(new Child("sh", ["-c", "while :; do :; done"]));
  return loops;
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
  const given = (key: "live" | "minutes" | "seconds", usual: number) =>
    options[key] === defaultOptions[key] ? usual : options[key];
  const members = Array.from({ length: given("live", 100) }, (_, at) => ({
    id: `n${at}`,
    type: at < 3 ? "sclerotia" as const : "rhizomorph" as const,
  }));
  const rows: Report["rows"][number][] = [];
  const note: Note = (what, value) => console.error(rows[rows.push({ what, value }) - 1]);
  await using cluster = await makeCluster(members);
  await using running = new AsyncDisposableStack();
  const config = `${cluster.stateDir}/bench.json`;
  const seeds = Array.from({ length: options.seeds }, (_, at) => `${hostOf(at)}:7000`);
  const plugins = { static: { seeds }, ...options.fastDetection && { swim: fastDetection } };
  const mycnet = { node: { stateDir: cluster.stateDir }, plugins };
  await Deno.writeTextFile(config, JSON.stringify({ mycnet }));
  const command = [`${rootPath}mod.ts`, ...nodeArguments, app];
  const nodes: Child[] = [];
  await using loops = busyLoops(options.busy);
  const beganMs = Date.now();
  for (const [at, { id }] of members.entries()) {
    await delay(Math.max(0, beganMs + at * startGapMs - Date.now()));
    const own = ["--id", id, "--bind", `${hostOf(at)}:7000`, "--admin", `${hostOf(at)}:7080`];
    const args = [...command, "--config", config, ...own];
    nodes.push(running.use(startDeno(["run", "-A", ...unstableFlags, ...args], { patienceMs })));
  }
  note("s from the last start until all see all", await untilAllAgree(nodes, Date.now()));
  noteTrouble(note, "start", nodes, beganMs);
  note("start: CPU seconds, first seed", cpuMsOf(nodes[0]) / 1000);
  note("start: CPU seconds, median worker", median(nodes.slice(3).map(cpuMsOf)) / 1000);
  await loops[Symbol.asyncDispose]();
  const report: Report = {
    bench: "hundred_nodes",
    what: `${members.length} real nodes with ` +
      `${options.fastDetection ? "fast failure detection" : "default settings"}; ` +
      `seeds: ${options.seeds}, ` +
      `busy loops during the start: ${options.busy}`,
    columns: [{ key: "what", title: "what" }, { key: "value", title: "result" }],
    rows,
  };
  if (options.startOnly) return report;
  await idle(note, nodes, given("minutes", 10));
  note("calls answered", await callAll(nodes, nodes.at(-1)!));
  const killedMs = Date.now();
  await nodes.splice(nodes.length >> 1, 1)[0].kill();
  note("s until all know of a killed node", await untilAllAgree(nodes, killedMs));
  await overload(note, nodes, given("seconds", 60));
  return report;
}

if (import.meta.main) await runBenches([benchHundredNodes]);
