/**
 * The same keys in 50 session types, beside one type and none: three hosts and a client.
 *
 *     deno run -A bench/session_types.ts [--seconds 3] [--rounds 10] [--runs 10] [--json]
 *
 * Each number of types gets a new cluster. 256 callers change a random one of 10,000 states of 200
 * bytes. Idle CPU time is taken over 10 times `--seconds`, after a rest of 15 times, in which V8
 * collects the garbage of the start. A third of `--runs` is the number of hosts killed.
 */
import { startOurs } from "./coordination.ts";
import { delay } from "./lib/delay.ts";
import type { Round } from "./lib/load.ts";
import type { BenchOptions } from "./lib/options.ts";
import type { Program } from "./lib/program.ts";
import type { Report } from "./lib/report.ts";
import { median } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";
import type { Counts } from "./programs/session_types.ts";

type Cluster = Awaited<ReturnType<typeof startOurs>>;

const manyTypes = 50;

/** Each row: its figure, its title, and the target for the ratio of many types to one. */
const figures = [
  ["readyMs", "ms from the start until all types answer", "at most 2"],
  ["perSecond", "updates/s", "at least 0.8"],
  ["cpuUs", "CPU µs of a host for an update", ""],
  ["syncs", "journal fsyncs of a host for an update", ""],
  ["failoverMs", "ms from kill -9 of a host until 1,000 keys answer", "at most 1.5"],
  ["touchMs", "the same without a failure", ""],
  ["idle", "idle CPU of a host, % of a core", "at most 1.5"],
] as const;

type Figures = Partial<Record<typeof figures[number][0], number>>;

/** Measures what further session types cost. */
export async function benchSessionTypes(options: BenchOptions): Promise<Report> {
  const none = await measure(0, options);
  const one = await measure(1, options);
  const many = await measure(manyTypes, options);
  const row = (what: string, ours: number, baseline: number, target: string) => {
    return { what, ours, baseline, times: ours / baseline, target };
  };
  return {
    bench: "session_types",
    what: `${manyTypes} session types beside one, with three hosts and a client on one machine ` +
      `and disk; rates are of ${options.rounds} rounds of ${options.seconds} s together`,
    columns: ["what", "ours", "baseline", "times", "target"].map((key) => ({ key, title: key })),
    rows: [
      ...figures.map(([key, what, target]) => row(what, many[key]!, one[key]!, target)),
      row("the same, beside a host without types", many.idle!, none.idle!, "at most 2.5"),
    ],
  };
}

async function measure(types: number, options: BenchOptions): Promise<Figures> {
  await using stack = new AsyncDisposableStack();
  const program = new URL("./programs/session_types.ts", import.meta.url);
  const startMs = Date.now();
  const cluster = await startOurs(stack, program, { types });
  const readyMs = await cluster.client.ask<number>("readyAtMs") - startMs;
  const idle = await idlePercent(cluster, options);
  if (types === 0) return { idle };
  return {
    readyMs,
    idle,
    ...await updates(cluster, options),
    ...await failovers(cluster, options),
  };
}

/** Returns the mean of the hosts' counts. */
async function countsOf(hosts: readonly Program[]): Promise<Counts> {
  const all = await Promise.all(hosts.map((it) => it.ask<Counts>("counts")));
  const mean = (key: keyof Counts) => all.reduce((sum, it) => sum + it[key], 0) / all.length;
  return { cpuUs: mean("cpuUs"), syncs: mean("syncs") };
}

async function idlePercent({ voters }: Cluster, { seconds }: BenchOptions): Promise<number> {
  await delay(15_000 * seconds);
  const before = await countsOf(voters);
  const sinceMs = performance.now();
  await delay(10_000 * seconds);
  const after = await countsOf(voters);
  return (after.cpuUs - before.cpuUs) / 10 / (performance.now() - sinceMs);
}

/** The rounds count together, so that a rare checkpoint does too. */
async function updates({ client, voters }: Cluster, options: BenchOptions): Promise<Figures> {
  const run = async (rounds: number) => {
    const load = { what: "update", inFlight: 256, ms: options.seconds * 1000 };
    let calls = 0;
    for (let at = 0; at < rounds; at++) calls += (await client.ask<Round>("load", load)).calls;
    return calls;
  };
  await run(Math.ceil(options.rounds / 2)); // Warms up, and creates the sessions.
  const before = await countsOf(voters);
  const sinceMs = performance.now();
  const calls = await run(options.rounds);
  const perSecond = 1000 * calls / (performance.now() - sinceMs);
  const after = await countsOf(voters);
  const cpuUs = (after.cpuUs - before.cpuUs) / calls;
  return { perSecond, cpuUs, syncs: (after.syncs - before.syncs) / calls };
}

/** It never kills the Raft leader, whose election would add a random time. */
async function failovers({ client, voters, start }: Cluster, { runs }: BenchOptions) {
  const touch = async () => {
    const sinceMs = performance.now();
    await client.ask("touch");
    return performance.now() - sinceMs;
  };
  const calm: number[] = [];
  const failed: number[] = [];
  while (failed.length < Math.ceil(runs / 3)) {
    calm.push(await touch());
    const place = (await client.ask<number>("leader") + 1 + failed.length % 2) % voters.length;
    Deno.kill(voters[place].pid, "SIGKILL");
    failed.push(await touch());
    voters[place] = await start(place);
    await client.ask("settled");
  }
  return { failoverMs: median(failed), touchMs: median(calm) };
}

if (import.meta.main) await runBenches([benchSessionTypes]);
