/**
 * Only the rates of queues.ts and workflows.ts, beside BullMQ and Restate, with counts of what a job
 * and a run take. It needs Linux.
 *
 *     deno run -A bench/work_rates.ts [--seconds 4] [--rounds 3] [--json]
 *
 * Each side warms up before each round, since V8 discards optimized code after 8 to 20 idle
 * seconds. Floor: the event loop of a queue's primary limits its rate, and a run of three steps
 * takes four commits in sequence.
 */
import { startOurs } from "./coordination.ts";
import { delay } from "./lib/delay.ts";
import type { BenchOptions } from "./lib/options.ts";
import type { Program } from "./lib/program.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";
import { machineTimes, type WorkCounts } from "./lib/work_counts.ts";
import { jobPeers, startJobPeer } from "./queues.ts";
import { startPeer } from "./sessions.ts";

type Row = Report["rows"][number];

/** One side of a comparison. Its client makes the load. */
interface Side {
  readonly name: string;
  readonly client: Program;
  /** Our processes, by role. A peer has none. */
  readonly counted: Readonly<Record<string, readonly Program[]>>;
}

/** One round of one side. */
interface Sample {
  readonly rate: number;
  /** The rate in the first period of its warm-up, if that was measured. */
  readonly coldRate?: number;
  /** The CPU time of the whole machine for one job or run. */
  readonly machineUs: number;
  readonly busyPercent: number;
  /** For one job or run, by title. */
  readonly counts: Readonly<Record<string, number>>;
}

/** The counts of all hosts that are reported, besides CPU times. */
const hostCounts: readonly (readonly [keyof WorkCounts, string])[] = [
  ["calls", "calls"],
  ["entries", "log entries"],
  ["rows", "rows written"],
  ["entryBytes", "bytes of log entries, for each copy"],
  ["syncs", "journal fsyncs of all hosts"],
  ["writtenBytes", "bytes that all hosts write to files"],
];
/** A queue deletes a job that exceeds its retention this long after it has finished, in ms. */
const deletionMs = 5000;
/**
 * The warm-up before each round of runs, in periods of `--seconds`. V8 discards optimized code during
 * the other side's turn, and two saturated cores take up to half a minute to compile it again.
 */
const warmUpPeriods = 3;
/** The length of the runs that give the cost of a step. Their steps fill one bundle. */
const longRunSteps = 10;

/** Measures the rates. */
export async function benchWorkRates(options: BenchOptions): Promise<Report> {
  const rows: Row[] = [];
  addRows(rows, ...await jobs(options));
  addRows(rows, ...await runs(options));
  return {
    bench: "work rates",
    what: "three hosts and their clients on one machine and disk; medians of the rounds",
    columns: ["what", "ours", "baseline", "times"].map((key) => ({ key, title: key })),
    rows,
  };
}

async function jobs(options: BenchOptions): Promise<Row[]> {
  await using stack = new AsyncDisposableStack();
  progress("starting the queues");
  const program = new URL("./programs/queues.ts", import.meta.url);
  const { client, voters, startWorker } = await startOurs(stack, program);
  const worker = await startWorker();
  await worker.ask("work");
  await client.ask("settled", 1);
  const counted = { adder: [client], worker: [worker], hosts: voters };
  const sides: Side[] = [{ name: "ours", client, counted }];
  for (const peer of jobPeers.filter(([, server]) => server === "redis")) {
    const [adder] = await startJobPeer(stack, peer, options) ?? [];
    if (adder !== undefined) sides.push({ name: peer[0], client: adder, counted: {} });
  }
  const samples = await takeTurns(options.rounds, sides, async (side) => {
    // This warms up, and has the measured load delete earlier jobs, as a steady load would.
    await side.client.ask("rate", 1000 * options.seconds);
    const sample = await measure("job", side, options);
    // The last deletions must not slow the next side down.
    if (side.client === client) await delay(deletionMs);
    return sample;
  });
  return rowsOf("job", samples);
}

async function runs(options: BenchOptions): Promise<Row[]> {
  await using stack = new AsyncDisposableStack();
  progress("starting the workflows");
  const program = new URL("./programs/workflows.ts", import.meta.url);
  const { client, voters } = await startOurs(stack, program);
  const ours = { name: "ours", client, counted: { client: [client], hosts: voters } };
  const sides: Side[] = [ours];
  const peer = await startPeer(stack, "restate", options, { servers: 1 });
  if (peer !== undefined) sides.push({ name: "Restate on one node", client: peer, counted: {} });
  const samples = await takeTurns(options.rounds, sides, async (side) => {
    const { rate: coldRate } = await measure("cold run", side, options);
    await side.client.ask("rate", (warmUpPeriods - 1) * 1000 * options.seconds);
    return { ...await measure("run", side, options), coldRate };
  });
  return [...rowsOf("run", samples), ...await partsOfRun(ours, options)];
}

/** Measures a run's other form, and its parts alone. */
async function partsOfRun(ours: Side, options: BenchOptions): Promise<Row[]> {
  const machineUsOf = async (unit: string, command: string): Promise<number> => {
    await ours.client.ask(command, 1000 * options.seconds);
    return (await measure(unit, ours, options, command)).machineUs;
  };
  const twoCallsUs = await machineUsOf("two-call run", "twoCallRate");
  const callUs = await machineUsOf("call", "readRate");
  await ours.client.ask("steps", 0);
  const emptyUs = await machineUsOf("empty run", "rate");
  await ours.client.ask("steps", longRunSteps);
  const stepUs = (await machineUsOf("long run", "rate") - emptyUs) / longRunSteps;
  return [
    { what: "a run with `start` and `result`: CPU µs of the machine", ours: twoCallsUs },
    { what: "alone, a call that changes nothing: CPU µs of the machine", ours: callUs },
    { what: "alone, a run without steps: CPU µs of the machine", ours: emptyUs },
    { what: "alone, a step with its commit: CPU µs of the machine", ours: stepUs },
  ];
}

function takeTurns<T>(
  rounds: number,
  sides: readonly Side[],
  turn: (side: Side) => Promise<T>,
): Promise<Record<string, T[]>> {
  return alternate(rounds, Object.fromEntries(sides.map((it) => [it.name, () => turn(it)])));
}

async function measure(
  unit: string,
  side: Side,
  { seconds }: BenchOptions,
  command = "rate",
): Promise<Sample> {
  const countsBefore = await countsOf(side);
  const before = machineTimes();
  const sinceMs = performance.now();
  const rate = await side.client.ask<number>(command, 1000 * seconds);
  const done = rate * (performance.now() - sinceMs) / 1000;
  const after = machineTimes();
  const counts = countsBetween(countsBefore, await countsOf(side));
  for (const title of Object.keys(counts)) counts[title] /= done;
  const busyUs = after.busyUs - before.busyUs;
  const busyPercent = 100 * busyUs / (busyUs + after.idleUs - before.idleUs);
  progress(`${side.name}: ${Math.round(rate)} ${unit}s/s`);
  return { rate, machineUs: busyUs / done, busyPercent, counts };
}

/** Returns what each of our processes has done so far, by role. */
async function countsOf({ counted }: Side): Promise<Record<string, WorkCounts[]>> {
  const counts: Record<string, WorkCounts[]> = {};
  for (const [role, programs] of Object.entries(counted)) {
    counts[role] = await Promise.all(programs.map((it) => it.ask<WorkCounts>("counts")));
  }
  return counts;
}

/** Returns what they have done between two times, by title. */
function countsBetween(
  before: Record<string, WorkCounts[]>,
  after: Record<string, WorkCounts[]>,
): Record<string, number> {
  const counts: Record<string, number> = {};
  for (const [role, all] of Object.entries(after)) {
    const each = (name: keyof WorkCounts) => all.map((it, at) => it[name] - before[role][at][name]);
    const sum = (name: keyof WorkCounts) => each(name).reduce((sum, it) => sum + it, 0);
    counts[`CPU µs of the ${role}, event loop`] = sum("mainThreadUs");
    counts[`CPU µs of the ${role}, other threads`] = sum("cpuUs") - sum("mainThreadUs");
    if (role !== "hosts") continue;
    // A queue has one primary, whose event loop limits its rate however many cores there are.
    counts["CPU µs of the busiest host's event loop"] = Math.max(...each("mainThreadUs"));
    for (const [name, title] of hostCounts) counts[title] = sum(name);
  }
  return counts;
}

function rowsOf(unit: string, { ours, ...peers }: Record<string, Sample[]>): Row[] {
  const compare = (what: string, theirs: Sample[], of: (sample: Sample) => number): Row => ({
    what,
    ours: median(ours.map(of)),
    baseline: median(theirs.map(of)),
    times: ratioOfMedians(ours.map(of), theirs.map(of)),
  });
  const comparisons = Object.entries(peers).flatMap(([name, theirs]) => [
    compare(`${unit}s/s, to ${name}`, theirs, (it) => it.rate),
    compare(`  CPU µs of the machine for a ${unit}`, theirs, (it) => it.machineUs),
    compare("  % of the cores in use", theirs, (it) => it.busyPercent),
    ...ours[0].coldRate ? [compare(`  ${unit}s/s after a rest`, theirs, (it) => it.coldRate!)] : [],
  ]);
  const counts = Object.keys(ours[0].counts).map((title) => ({
    what: `for a ${unit}: ${title}`,
    ours: median(ours.map((it) => it.counts[title])),
  }));
  return [...comparisons, ...counts];
}

function progress(text: string): void {
  console.error(`${Math.round(performance.now() / 1000)} s: ${text}`);
}

if (import.meta.main) {
  await runBenches([benchWorkRates], { takesMinutes: 5, defaults: { seconds: 4, rounds: 3 } });
}
