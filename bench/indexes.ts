/**
 * Indexes of sessions: updates, queries, live queries and builds, beside a type without indexes and
 * beside PostgreSQL.
 *
 *     deno run -A bench/indexes.ts [--seconds 2] [--rounds 3] [--size 300000] [--json]
 *
 * A turn lasts `--seconds`, and a query matches about 50 sessions. Live queries of other values should
 * cost an update nothing, so their row is a control for the noise. Floor: finding that no indexed
 * field has changed takes about 7% of a host's time.
 */
import { setTimeout as delay } from "node:timers/promises";
import { mebibyte } from "../core/kit/byte_size.ts";
import { startOurs } from "./coordination.ts";
import { restoreGenerated } from "./lib/backup_file.ts";
import type { Round } from "./lib/load.ts";
import type { Memory } from "./lib/memory.ts";
import type { BenchOptions } from "./lib/options.ts";
import type { Program } from "./lib/program.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";
import { newTicket, type Sizes } from "./programs/indexes.ts";
import { startPeer } from "./sessions.ts";

type Row = Report["rows"][number];
type Cluster = Awaited<ReturnType<typeof startOurs>>;

const program = new URL("./programs/indexes.ts", import.meta.url);
const callers = 256;
const watchers = 5000;
/** Merges of index entries slow updates for seconds at a time, so those turns are this much longer. */
const indexedTurns = 3;

/** What the parts of the benchmark share. */
interface Setup {
  readonly cluster: Cluster;
  readonly postgres: Program | undefined;
  readonly rounds: number;
  /** The length of one round. */
  readonly ms: number;
}

function row(
  what: string,
  ours: readonly number[],
  baseline: readonly number[] = [],
  target = "",
): Row {
  const compared = baseline.length > 0 &&
    { baseline: median(baseline), times: ratioOfMedians(ours, baseline) };
  return { what, ours: median(ours), ...compared, target };
}

function run(on: Program, what: string, inFlight: number, ms: number): Promise<Round> {
  return on.ask<Round>("load", { what, inFlight, ms });
}

/** Measures some kinds of call in turns. Those that start with "postgres" go to that peer. */
async function inTurns(
  { cluster, postgres, rounds }: Setup,
  kinds: readonly string[],
  measure: (on: Program, what: string) => Promise<number>,
): Promise<Record<string, number[]>> {
  const sides = Object.fromEntries(kinds.flatMap((what) => {
    const on = what.startsWith("postgres") ? postgres : cluster.client;
    return on === undefined ? [] : [[what, () => measure(on, what)] as const];
  }));
  await alternate(1, sides);
  return await alternate(rounds, sides);
}

async function untilBuilt({ voters }: Cluster, type: string): Promise<void> {
  while (!await voters[0].ask("isReady", type)) await delay(500);
}

/** Fills the types, and returns the seconds that the indexes of `many` took to build. */
async function fill(cluster: Cluster, sizes: Sizes): Promise<number> {
  await Promise.all(cluster.voters.map((it) => it.ask("host")));
  await cluster.client.ask("use", sizes);
  await cluster.client.ask("settled");
  let buildMs = 0;
  for (const type of ["plain", "few", "many"] as const) {
    const count = sizes[type];
    const state = (number: number) => newTicket(number, count);
    await restoreGenerated(cluster.folder, { type, shards: 32, count, state });
    const restoredMs = performance.now();
    await untilBuilt(cluster, type);
    buildMs = performance.now() - restoredMs;
  }
  return buildMs / 1000;
}

/** One caller makes too few queries for V8 to optimize them, so each side first has many. */
async function latencyOf(on: Program, what: string, ms: number): Promise<number> {
  await run(on, what, 16, ms);
  return (await run(on, what, 1, ms)).p50Us;
}

async function queryRows(setup: Setup): Promise<Row[]> {
  const ours = ["read", "page", "lookUp"].flatMap((it) => [`${it} many`, `${it} few`]);
  const kinds = [...ours, "postgresPage", "postgresLookUp"];
  const us = await inTurns(setup, kinds, (on, what) => latencyOf(on, what, setup.ms / 3));
  const { watchUs, queryUs } = await setup.cluster.client.ask<Record<string, number>>(
    "watchLatency",
    30 * setup.rounds,
  );
  return [
    row("p50 µs of a page of 20, to a read-only call", us["page many"], us["read many"], "3"),
    row("the same, to a tenth of the sessions", us["page many"], us["page few"], "1.3"),
    row("the same, to PostgreSQL", us["page many"], us.postgresPage),
    row("p50 µs of a unique look-up, to a read-only call", us["lookUp many"], us["read many"], "3"),
    row("the same, to a tenth of the sessions", us["lookUp many"], us["lookUp few"], "1.3"),
    row("the same, to PostgreSQL", us["lookUp many"], us.postgresLookUp),
    row(
      "p50 µs from an answered change to its watcher's page, to a query",
      [watchUs],
      [queryUs],
      "2",
    ),
  ];
}

/** Writes are deferred, so each side first runs long enough to pay for its own. */
async function rateOf(on: Program, what: string, ms: number): Promise<number> {
  await run(on, what, callers, ms / 2);
  const turnMs = /toggle/i.test(what) ? indexedTurns * ms : ms;
  return (await run(on, what, callers, turnMs)).perSecond;
}

async function updateRows(setup: Setup): Promise<Row[]> {
  const { cluster: { client }, rounds, ms } = setup;
  const ratesOf = (...kinds: string[]) => inTurns(setup, kinds, (on, what) => rateOf(on, what, ms));
  // The updates of another field come first, or they would pay for the merges of changed entries.
  const rates = {
    ...await ratesOf("view many", "view plain"),
    ...await ratesOf("toggle many", "postgresToggle"),
  };
  const beside = (count: number) => async () => {
    await client.ask("watch", count);
    return await rateOf(client, "toggle many", ms);
  };
  const watched = await alternate(rounds, {
    some: beside(watchers),
    none: beside(0),
  });
  await client.ask("watch", 0);
  const { renames } = await alternate(rounds, { renames: () => rateOf(client, "rename many", ms) });
  return [
    row(
      "updates/s of an indexed field, to PostgreSQL",
      rates["toggle many"],
      rates.postgresToggle,
      "1.2",
    ),
    row(
      "updates/s of another field, to a type without indexes",
      rates["view many"],
      rates["view plain"],
      "0.9",
    ),
    row("updates/s of a unique field, to those of another field", renames, rates["view many"]),
    row(
      `updates/s beside ${watchers} watchers of other values, to none`,
      watched.some,
      watched.none,
      "0.8",
    ),
  ];
}

async function liveMiB({ voters }: Cluster): Promise<number> {
  const all = await Promise.all(voters.map((it) => it.ask<Memory>("memory")));
  return Math.max(...all.map((it) => it.held)) / mebibyte;
}

/** Builds one index of a type again, under load. */
async function buildUnderLoad({ cluster, ms }: Setup, type: string) {
  const { client, voters } = cluster;
  const before = await rateOf(client, `view ${type}`, ms);
  const rates: number[] = [];
  let peakMiB = 0;
  const sinceMs = performance.now();
  await voters[0].ask("rebuild", type);
  do {
    rates.push((await run(client, `view ${type}`, callers, ms)).perSecond);
    peakMiB = Math.max(peakMiB, await liveMiB(cluster));
  } while (!await voters[0].ask("isReady", type));
  return { before, during: rates, peakMiB, seconds: (performance.now() - sinceMs) / 1000 };
}

/** Measures the indexes of sessions. */
export async function benchIndexes(options: BenchOptions): Promise<Report> {
  const count = Math.max(50_000, options.size);
  await using stack = new AsyncDisposableStack();
  const cluster = await startOurs(stack, program);
  const buildSeconds = await fill(cluster, {
    many: count,
    plain: count,
    few: Math.round(count / 10),
  });
  const postgres = await startPeer(stack, "postgres", options);
  await postgres?.ask("fillTickets", count);
  const setup = {
    cluster,
    postgres,
    rounds: options.rounds,
    ms: 1000 * options.seconds,
  };
  const rows: Row[] = [];
  addRows(rows, ...await queryRows(setup));
  addRows(rows, ...await updateRows(setup));
  const few = await buildUnderLoad(setup, "few");
  const many = await buildUnderLoad(setup, "many");
  const canary = await cluster.voters[0].ask<Record<string, number>>("deploy");
  addRows(
    rows,
    row("seconds until a canary's query answers, with unchangedSince", [canary.declared]),
    row("the same without it", [canary.undeclared]),
    row("seconds to build both indexes after a restore", [buildSeconds]),
    row("seconds to build the ordered one under full load", [many.seconds]),
    row("updates/s meanwhile, to before", many.during, [many.before], "0.6"),
    row("peak live MiB of a host meanwhile, to a tenth of the sessions", [many.peakMiB], [
      few.peakMiB,
    ], "1"),
  );
  return {
    bench: "indexes",
    what:
      `three hosts and a client on one machine and disk, ${count} sessions of 200 bytes with an ` +
      `ordered and a unique index; ${callers} callers for updates, and one for queries`,
    columns: ["what", "ours", "baseline", "times", "target"].map((key) => ({ key, title: key })),
    rows,
  };
}

if (import.meta.main) {
  await runBenches([benchIndexes], {
    takesMinutes: 5,
    defaults: { seconds: 2, rounds: 3, size: 300_000 },
  });
}
