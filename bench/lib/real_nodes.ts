/** Many `mycnet node` processes on one Linux machine, each with its own loopback address. */
import { readdirSync, readFileSync } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import {
  Child,
  nodeArguments,
  rootPath,
  startDeno,
  unstableFlags,
} from "../../tests/harness/processes.ts";
import { makeCluster } from "./cluster.ts";

const startGapMs = 1200;
const patienceMs = 180_000;
const app = fileURLToPath(new URL("../programs/member_app.ts", import.meta.url));
const hostOf = (at: number) => `127.0.${1 + (at >> 7)}.${1 + (at & 127)}`;

/** A line of programs/member_app.ts. */
interface View {
  readonly at: number;
  readonly type?: string;
  readonly id?: string;
  readonly alive: number;
}

/** Adds a row to a report. */
export type Note = (what: string, value: number | string) => void;

function viewsOf({ stdout }: Child): View[] {
  return stdout.filter((it) => it.includes('"view"')).map((it) => JSON.parse(it));
}

/** Waits until every node sees exactly `nodes` as members. Returns the seconds since a time. */
export async function untilAllAgree(
  nodes: readonly Child[],
  sinceMs: number,
  limitMs: number = patienceMs,
): Promise<number | string> {
  while (true) {
    const latest = nodes.map(({ stdout }) => stdout.findLast((it) => it.includes('"view"')))
      .map((line): View | undefined => line && JSON.parse(line));
    const agreeing = latest.filter((it) => it?.alive === nodes.length);
    if (agreeing.length === nodes.length) {
      return Math.max(0, ...agreeing.map((it) => it!.at - sinceMs)) / 1000;
    }
    if (Date.now() - sinceMs > limitMs) return `never: ${agreeing.length} nodes agree`;
    await delay(500);
  }
}

/** Notes the members that were suspected or declared failed since a time, and the log lines. */
export function noteTrouble(
  note: Note,
  phase: string,
  nodes: readonly Child[],
  sinceMs: number,
): void {
  const views = nodes.flatMap(viewsOf).filter((it) => it.at >= sinceMs);
  for (const type of ["suspected", "failed"]) {
    const ids = new Set(views.filter((it) => it.type === type).map((it) => it.id));
    note(`${phase}: members ${type} by any node`, ids.size);
  }
  const lines = nodes.flatMap((it) => it.stderr).filter((it) => it.startsWith("{"))
    .map((it) => JSON.parse(it)).filter((it) => Date.parse(it["@timestamp"]) >= sinceMs);
  const lost = lines.filter((it) => it.message === "Node disconnected.");
  note(`${phase}: times that a node lost its last usable link to a peer`, lost.length);
  note(`${phase}: log lines`, lines.length);
  note(`${phase}: warnings and errors`, lines.filter((it) => it.level !== "INFO").length);
  const kinds = [...Map.groupBy(lines, (it) => it.message)].sort((a, b) =>
    b[1].length - a[1].length
  );
  for (const [message, all] of kinds.slice(0, 5)) console.error(`  ${all.length} × ${message}`);
}

/** Returns the CPU time of a process's threads, in ms. */
export function cpuMsOf({ pid }: Child): number {
  return readdirSync(`/proc/${pid}/task`).reduce((sum, task) => {
    const [ns] = readFileSync(`/proc/${pid}/task/${task}/schedstat`, "utf8").split(" ");
    return sum + Number(ns) / 1e6;
  }, 0);
}

/** Returns how often a process's event loop has been woken. */
export function wakeUpsOf({ pid }: Child): number {
  const status = readFileSync(`/proc/${pid}/status`, "utf8");
  return Number(/^voluntary_ctxt_switches:\s*(\d+)/m.exec(status)![1]);
}

/** Returns how many full garbage collections a node has reported. */
export function collectionsOf({ stdout }: Child): number {
  return stdout.filter((it) => it.includes('"collected"')).length;
}

/** Returns a process's resident memory, in MiB. */
export function residentMiB({ pid }: Child): number {
  return Number(/VmRSS:\s*(\d+)/.exec(readFileSync(`/proc/${pid}/status`, "utf8"))![1]) / 1024;
}

/** Runs busy loops until disposed. */
export function busyLoops(count: number): AsyncDisposable {
  const loops = new AsyncDisposableStack();
  for (let at = 0; at < count; at++) loops.use(new Child("sh", ["-c", "while :; do :; done"]));
  return loops;
}

/** How to start a cluster. */
export interface RealNodesOptions {
  readonly count: number;
  /** How many of the three sclerotia are seeds. */
  readonly seeds: number;
  readonly plugins?: object;
}

/** Starts three sclerotia and then workers, one every 1.2 s. They end with the stack. */
export async function startNodes(
  stack: AsyncDisposableStack,
  options: RealNodesOptions,
): Promise<Child[]> {
  const members = Array.from({ length: options.count }, (_, at) => ({
    id: `n${at}`,
    type: at < 3 ? "sclerotia" as const : "rhizomorph" as const,
  }));
  const { stateDir } = stack.use(await makeCluster(members));
  const config = `${stateDir}/bench.json`;
  const seeds = Array.from({ length: options.seeds }, (_, at) => `${hostOf(at)}:7000`);
  const mycnet = { node: { stateDir }, plugins: { static: { seeds }, ...options.plugins } };
  await Deno.writeTextFile(config, JSON.stringify({ mycnet }));
  const command = [`${rootPath}mod.ts`, ...nodeArguments, app];
  const nodes: Child[] = [];
  const beganMs = Date.now();
  for (const [at, { id }] of members.entries()) {
    await delay(Math.max(0, beganMs + at * startGapMs - Date.now()));
    const own = ["--id", id, "--bind", `${hostOf(at)}:7000`, "--admin", `${hostOf(at)}:7080`];
    const args = [...command, "--config", config, ...own];
    nodes.push(stack.use(startDeno(["run", "-A", ...unstableFlags, ...args], { patienceMs })));
  }
  return nodes;
}
