/**
 * The same keys in 50 session types, beside one type and none: three hosts and a client.
 *
 *     deno run -A bench/session_types.ts [--seconds 1] [--rounds 6] [--runs 4] [--json]
 *     deno run -A bench/session_types.ts --shards 2,4,8   # only the failover of 50 tables and of one
 *
 * 50 types have 50 times the shards, so two more clusters tell the cost of shards from that of types:
 * two types with 800 shards each, and 50 types with one shard each.
 *
 * 256 callers change a random one of 10,000 states of 200 bytes, in rounds of half of `--seconds`.
 * Idle CPU time is the median of 7 periods of `--seconds`, after a rest of at least 15, since V8
 * collects the garbage of the start at some time in that rest or soon after. Half of `--runs` is
 * the number of starts, and of hosts killed.
 *
 * Floor: with 1,600 shards nearly each update needs its own log entry, with two appends and two
 * acknowledgements. In a failover each busy shard needs a placement, at 0.9 ms of CPU time.
 */
import { startOurs } from "./coordination.ts";
import { delay } from "./lib/delay.ts";
import type { Round } from "./lib/load.ts";
import type { BenchOptions } from "./lib/options.ts";
import type { Program } from "./lib/program.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";
import type { Counts, Layout, Placements } from "./programs/session_types.ts";

/** Each row: its figure, its title, and the target for the ratio of many types to one. */
const rows = [
  ["readyMs", "ms from the start until all types answer", "at most 2"],
  ["startCpuMs", "- CPU ms of a host until all copies exist", ""],
  ["startRecords", "- placements written", ""],
  ["startTerms", "- terms started", ""],
  ["perSecond", "updates/s", "at least 0.8"],
  ["entries", "- log entries for an update", ""],
  ["minEntries", "- the same if all calls in flight shared their shards' entries", ""],
  ["shardMessages", "- appends and acks for an update", ""],
  ["batches", "- messages that carry them", ""],
  ["syncs", "- fsyncs of all hosts for an update", ""],
  ["cpuUs", "- CPU µs of all hosts for an update", ""],
  ["clientCpuUs", "- CPU µs of the client for an update", ""],
  ["failoverMs", "ms from kill -9 of a host until 1,000 keys answer", "at most 1.5"],
  ["touchMs", "- the same without a failure", ""],
  ["failoverShards", "- shards that those keys are in, each of which needs a new placement", ""],
  ["failoverRecords", "- placements written", ""],
  ["floorMs", "- floor: ms for those calls beside only writing so many records", ""],
  ["minFailoverMs", "- floor: ms of one type's failover, with that time for its own", ""],
  ["failoverTransactions", "- Raft transactions for them", ""],
  ["failoverTerms", "- terms started", ""],
  ["failoverCpuMs", "- CPU ms of both other hosts", ""],
  ["idle", "idle CPU of a host, % of a core", "at most 1.5"],
] as const;

const callers = 256;
const probedKeys = 1000;
const oneType: Layout = { types: 1, shards: 32 };
const manyTypes: Layout = { types: 50, shards: 32 };

type Figures = Partial<Record<typeof rows[number][0], number>>;

/** A running cluster, and what has been measured of it. */
interface Subject extends Awaited<ReturnType<typeof startOurs>> {
  readonly figures: Figures;
}

/** Measures what further session types cost. */
export async function benchSessionTypes(options: BenchOptions): Promise<Report> {
  if (options.shards) return await benchTableFailovers(options, options.shards);
  const repeats = Math.ceil(options.runs / 2);
  const [oneReadyMs, manyReadyMs] = await timeStarts([oneType, manyTypes], repeats - 1);
  await using stack = new AsyncDisposableStack();
  const one = await start(stack, oneType);
  const many = await start(stack, manyTypes);
  one.figures.readyMs = median([...oneReadyMs, one.figures.readyMs!]);
  many.figures.readyMs = median([...manyReadyMs, many.figures.readyMs!]);
  const none = await start(stack, { types: 0, shards: 32 });
  const wide = await start(stack, { types: 2, shards: 800 });
  // These rest while another is measured.
  const restedAtMs = performance.now() + 15_000 * options.seconds;
  const narrow = await measureAlone({ types: 50, shards: 1 }, options);
  await delay(Math.max(0, restedAtMs - performance.now()));
  progress("idle CPU time");
  await Promise.all([none, one, many].map((it) => measureIdle(it, options)));
  await measureUpdates([one, many, wide], options);
  for (const it of [one, many]) await measureFailovers(it, repeats);
  await measureFailovers(wide, 1);
  // One type's failover has the rest: noticing the failure, and the round trips of a new term.
  const restMs = one.figures.failoverMs! - one.figures.floorMs!;
  for (const { figures } of [one, many, wide]) figures.minFailoverMs = restMs + figures.floorMs!;

  const compare = (ours: number, baseline: number) => ({ ours, baseline, times: ours / baseline });
  return {
    bench: "session_types",
    what: "50 session types beside one, with three hosts and a client on one machine and disk; " +
      "columns are types × shards of each",
    columns: [
      { key: "what", title: "what" },
      { key: "ours", title: "50 × 32" },
      { key: "baseline", title: "1 × 32" },
      { key: "times", title: "times" },
      { key: "target", title: "target" },
      { key: "wide", title: "2 × 800" },
      { key: "narrow", title: "50 × 1" },
    ],
    rows: [
      ...rows.map(([key, what, target]) => {
        const comparison = compare(many.figures[key]!, one.figures[key]!);
        return { what, ...comparison, target, wide: wide.figures[key], narrow: narrow[key] };
      }),
      {
        what: "the same, beside a host without types",
        ...compare(many.figures.idle!, none.figures.idle!),
        target: "at most 2.5",
      },
    ],
  };
}

/** Measures the failover of 50 tables beside that of one, with one cluster at a time. */
async function benchTableFailovers(
  options: BenchOptions,
  shardCounts: readonly number[],
): Promise<Report> {
  const kills = Math.ceil(options.runs / 2);
  const failoverMs = async (types: number, shards: number): Promise<number> => {
    await using stack = new AsyncDisposableStack();
    const subject = await start(stack, { types, shards, isTable: true });
    await update(subject, 2 * options.seconds); // This warms up, and creates the records.
    await measureFailovers(subject, kills);
    return subject.figures.failoverMs!;
  };
  const found: Report["rows"][number][] = [];
  for (const shards of shardCounts) {
    const one = await failoverMs(1, shards);
    const many = await failoverMs(manyTypes.types, shards);
    found.push({ shards, "50 tables": many, "one": one, times: many / one, target: "at most 1.5" });
  }
  return {
    bench: "session_types",
    what: `ms from kill -9 of a host until 1,000 keys answer, median of ${kills}`,
    columns: Object.keys(found[0]).map((key) => ({ key, title: key })),
    rows: found,
  };
}

function progress(step: string): void {
  console.error(`session_types, ${Math.round(performance.now() / 1000)} s: ${step}`);
}

async function start(stack: AsyncDisposableStack, layout: Layout): Promise<Subject> {
  progress(`starting ${layout.types} × ${layout.shards} shards`);
  const program = new URL("./programs/session_types.ts", import.meta.url);
  const startMs = Date.now();
  const cluster = await startOurs(stack, program, layout);
  const counts = await countsOf(cluster.voters);
  const figures = {
    readyMs: await cluster.client.ask<number>("readyAtMs") - startMs,
    startCpuMs: counts.cpuUs / 1000 / cluster.voters.length,
    startRecords: counts.records,
    startTerms: counts.terms,
    minEntries: distinctShards(layout, callers) / callers,
    failoverShards: distinctShards(layout, probedKeys),
  };
  return { ...cluster, figures };
}

/** Starts and stops each layout in turn, and returns the times until it was ready, in ms. */
async function timeStarts(layouts: readonly Layout[], times: number): Promise<number[][]> {
  const readyMs = layouts.map((): number[] => []);
  for (let done = 0; done < times; done++) {
    for (const [at, layout] of layouts.entries()) {
      await using stack = new AsyncDisposableStack();
      readyMs[at].push((await start(stack, layout)).figures.readyMs!);
    }
  }
  return readyMs;
}

/** Returns the expected number of shards that so many random keys are in. */
function distinctShards({ types, shards }: Layout, keys: number): number {
  const all = types * shards;
  return all * (1 - (1 - 1 / all) ** keys);
}

/** Measures a cluster with one failover, and stops it. */
async function measureAlone(layout: Layout, options: BenchOptions): Promise<Figures> {
  await using stack = new AsyncDisposableStack();
  const subject = await start(stack, layout);
  await measureUpdates([subject], { ...options, rounds: Math.ceil(options.rounds / 2) });
  await measureFailovers(subject, 1);
  return subject.figures;
}

/** Returns the sum of the programs' counts, less those of an earlier call. */
async function countsOf(programs: readonly Program[], before?: Counts): Promise<Counts> {
  const all = await Promise.all(programs.map((it) => it.ask<Counts>("counts")));
  const counts = { ...all[0] };
  for (const key of Object.keys(counts) as (keyof Counts)[]) {
    counts[key] = all.reduce((sum, it) => sum + it[key], 0) - (before?.[key] ?? 0);
  }
  return counts;
}

async function measureIdle({ voters, figures }: Subject, { seconds }: BenchOptions): Promise<void> {
  const percents: number[] = [];
  while (percents.length < 7) {
    const before = await countsOf(voters);
    const sinceMs = performance.now();
    await delay(1000 * seconds);
    const { cpuUs } = await countsOf(voters, before);
    percents.push(cpuUs / voters.length / 10 / (performance.now() - sinceMs));
  }
  figures.idle = median(percents);
}

function update({ client }: Subject, seconds: number): Promise<Round> {
  return client.ask<Round>("load", { what: "update", inFlight: callers, ms: seconds * 1000 });
}

/** Counts under steady load, since each pause has all shards send their commit positions. */
async function countUpdates(subject: Subject, { seconds }: BenchOptions): Promise<void> {
  const { voters, client, figures } = subject;
  // This warms up, and creates the sessions.
  await update(subject, 7 * seconds);
  const hostsBefore = await countsOf(voters);
  const clientBefore = await countsOf([client]);
  const { calls } = await update(subject, 5 * seconds);
  const hosts = await countsOf(voters, hostsBefore);
  for (const key of ["entries", "shardMessages", "batches", "syncs", "cpuUs"] as const) {
    figures[key] = hosts[key] / calls;
  }
  figures.clientCpuUs = (await countsOf([client], clientBefore)).cpuUs / calls;
}

/** The clusters take turns. The rounds count together, so that a rare checkpoint does too. */
async function measureUpdates(subjects: readonly Subject[], options: BenchOptions): Promise<void> {
  progress("updates");
  for (const it of subjects) await countUpdates(it, options);
  const turns = subjects.map((it, at) => [`${at}`, () => update(it, options.seconds / 2)] as const);
  const sides = Object.fromEntries(turns);
  // V8 has discarded the optimized code of a cluster that has waited.
  if (subjects.length > 1) await alternate(options.rounds, sides);
  const results = await alternate(options.rounds, sides);
  for (const [at, { figures }] of subjects.entries()) {
    figures.perSecond = results[at].reduce((sum, it) => sum + it.perSecond, 0) / options.rounds;
  }
}

/** It never kills the Raft leader, whose election would add a random time. */
async function measureFailovers(subject: Subject, kills: number): Promise<void> {
  const { client, voters, figures } = subject;
  const touch = async () => {
    const sinceMs = performance.now();
    await client.ask("touch");
    return performance.now() - sinceMs;
  };
  const runs: (Counts & { calmMs: number; failedMs: number; floorMs: number })[] = [];
  while (runs.length < kills) {
    progress(`failover ${runs.length + 1} of ${kills}`);
    const calmMs = await touch();
    const place = (await client.ask<number>("leader") + 1 + runs.length % 2) % voters.length;
    const others = voters.toSpliced(place, 1);
    const before = await countsOf(others);
    Deno.kill(voters[place].pid, "SIGKILL");
    const failedMs = await touch();
    const counts = await countsOf(others, before);
    const placements = { table: `placements${runs.length}`, count: counts.records };
    const floorMs = await timeFloor(others, client, placements);
    runs.push({ calmMs, failedMs, floorMs, ...counts });
    if (runs.length === kills) break;
    voters[place] = await subject.start(place);
    await client.ask("settled");
  }
  const medianOf = (key: keyof typeof runs[number]) => median(runs.map((it) => it[key]));
  figures.failoverMs = medianOf("failedMs");
  figures.touchMs = medianOf("calmMs");
  figures.floorMs = medianOf("floorMs");
  figures.failoverRecords = medianOf("records");
  figures.failoverTransactions = medianOf("transactions");
  figures.failoverTerms = medianOf("terms");
  figures.failoverCpuMs = medianOf("cpuUs") / 1000;
}

/**
 * Returns the time of a failover in which the shards would have nothing to do: the client's calls
 * are answered, and the hosts write records that they and the client watch.
 */
async function timeFloor(
  hosts: readonly Program[],
  client: Program,
  { table, count }: Placements,
): Promise<number> {
  const share = Math.floor(count / hosts.length);
  const nodes = [client, ...hosts];
  await Promise.all(nodes.map((it) => it.ask("watch", { table, count: share * hosts.length })));
  const sinceMs = performance.now();
  const writes = hosts.map((it) => it.ask("write", { table, count: share }));
  await Promise.all([...writes, client.ask("touch")]);
  await Promise.all(nodes.map((it) => it.ask("watched")));
  return performance.now() - sinceMs;
}

if (import.meta.main) {
  await runBenches([benchSessionTypes], {
    takesMinutes: 3,
    defaults: { seconds: 1, rounds: 6, runs: 4 },
  });
}
