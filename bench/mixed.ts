/**
 * An ordinary application's load, after YCSB, beside PostgreSQL.
 *
 *     deno run -A bench/mixed.ts [--seconds 3] [--rounds 4] [--size 1000000] [--json]
 *     deno run -A bench/mixed.ts --previous       # also beside a client of the previous release
 *     deno run -A bench/mixed.ts --hosts 6        # six hosts, of which none has every shard
 *     deno run -A bench/mixed.ts --shards 2,4,8   # only pages from a client, by number of shards
 *
 * A table with default settings has a twentieth of `--size` records with ten fields of 100 bytes,
 * chosen by a Zipfian distribution. Workload A is half updates of one field, B has 5% updates, C only
 * reads, and a page is 20 records of one owner. "page B" has 5% updates among the pages.
 * The callers are in a client process, or in one of the
 * hosts. Each cluster has three host processes, mutual TLS and three copies. PostgreSQL has one
 * synchronous standby and no TLS.
 *
 * Each turn starts with unmeasured load, so that caches and leases are warm. costs.ts counts the work
 * of each operation. Latencies are medians.
 */
import { pathToFileURL } from "node:url";
import { freePorts } from "../tests/harness/ports.ts";
import { rootPath, tempFolder } from "../tests/harness/processes.ts";
import { previousRelease, unpackInto } from "../tests/upgrade/releases.ts";
import { startOurs } from "./coordination.ts";
import type { Round } from "./lib/load.ts";
import type { BenchOptions } from "./lib/options.ts";
import { Program } from "./lib/program.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";
import { startPeer } from "./sessions.ts";

const programPath = "bench/programs/mixed_table.ts";
const callersOf = {
  A: [1, 16, 256],
  B: [1, 4, 16, 64, 256],
  C: [1, 16, 256],
  page: [1, 16],
  "page B": [1, 16],
};
const warmUp = { inFlight: 64, ms: 1500 };
/** The unmeasured start of each turn, in ms. */
const leadInMs = 100;

type Side = "client" | "host" | "previous" | "postgres";
type Callers = Partial<Record<Side, Program>>;
type Row = Report["rows"][number];

async function startPostgres(
  stack: AsyncDisposableStack,
  records: number,
  options: BenchOptions,
): Promise<Program | undefined> {
  const ports = freePorts(2);
  const server = await startPeer(stack, "postgres", options, { ports, sharedBuffers: "256MB" });
  const client = new URL("./programs/mixed_postgres.ts", import.meta.url);
  return server && stack.use(await Program.start(client, { port: ports[0], records }));
}

async function fill(client: Program | undefined): Promise<void> {
  for (let isFull = client === undefined; !isFull;) isFull = await client!.ask<boolean>("fill");
}

/** Starts a cluster from the checkout at `root`, and fills its table. */
async function startTable(
  stack: AsyncDisposableStack,
  root: string,
  settings: { records: number; shards?: number },
  hosts?: number,
): Promise<Pick<Callers, "client" | "host">> {
  const program = pathToFileURL(root + programPath);
  const { client, voters } = await startOurs(stack, program, settings, hosts);
  await fill(client);
  return { client, host: voters[0] };
}

async function unpackPrevious(stack: AsyncDisposableStack): Promise<string> {
  const root = `${stack.use(await tempFolder()).path}/`;
  await unpackInto(root, previousRelease);
  for (const path of [programPath, "bench/programs/mixed_load.ts"]) {
    await Deno.copyFile(rootPath + path, root + path);
  }
  return root;
}

/** Returns each side's rates, and its median latency. */
async function measure(
  callers: Callers,
  what: string,
  rounds: number,
  load: typeof warmUp,
): Promise<Partial<Record<Side, { rates: number[]; ms: number }>>> {
  const turnOf = (caller: Program) => async (): Promise<Round> => {
    await caller.ask("load", { what, ...load, ms: leadInMs });
    return await caller.ask<Round>("load", { what, ...load });
  };
  const present = Object.entries(callers).filter(([, caller]) => caller !== undefined);
  const turns = Object.fromEntries(present.map(([side, caller]) => [side, turnOf(caller)]));
  const found = Object.entries(await alternate(rounds, turns));
  return Object.fromEntries(found.map(([side, rounds]) => [side, {
    rates: rounds.map((it) => it.perSecond),
    ms: median(rounds.map((it) => it.p50Us)) / 1000,
  }]));
}

function reportOf(what: string, rows: Row[]): Report {
  const columns = Object.keys(rows[0]).map((key) => ({ key, title: key }));
  return { bench: "mixed", what, columns, rows };
}

/** Measures the pages of tables, one cluster at a time, beside PostgreSQL. */
async function benchPages(options: BenchOptions, shardCounts: readonly number[]): Promise<Report> {
  const { seconds, rounds, size } = options;
  const records = Math.round(size / 20);
  await using stack = new AsyncDisposableStack();
  const postgres = await startPostgres(stack, records, options);
  await fill(postgres);
  const rows: Row[] = [];
  for (const shards of shardCounts) {
    await using cluster = new AsyncDisposableStack();
    const { client } = await startTable(cluster, rootPath, { records, shards });
    await measure({ client, postgres }, "page", Math.ceil(rounds / 2), warmUp);
    for (const callers of callersOf.page) {
      const load = { inFlight: callers, ms: 1000 * seconds / rounds };
      const found = await measure({ client, postgres }, "page", rounds, load);
      const ours = found.client!.rates;
      const theirs = found.postgres?.rates ?? [NaN];
      addRows(rows, {
        shards,
        callers,
        ours: median(ours),
        "PostgreSQL": median(theirs),
        "to it": ratioOfMedians(ours, theirs),
      });
    }
  }
  return reportOf(`pages per second on ${records} records`, rows);
}

/** Measures all sides in turns. */
export async function benchMixed(options: BenchOptions): Promise<Report> {
  if (options.shards) return await benchPages(options, options.shards);
  const { seconds, rounds, size, hosts } = options;
  const records = Math.round(size / 20);
  await using stack = new AsyncDisposableStack();
  const postgres = await startPostgres(stack, records, options);
  await fill(postgres);
  const previous = options.previous
    ? await startTable(stack, await unpackPrevious(stack), { records }, hosts)
    : undefined;
  const current = await startTable(stack, rootPath, { records }, hosts);
  const sides = { ...current, previous: previous?.client, postgres };
  const rows: Row[] = [];
  for (const [workload, counts] of Object.entries(callersOf)) {
    // The first also outlasts the flushes and merges of the fill.
    await measure(sides, workload, rows.length === 0 ? 4 : 2, warmUp);
    for (const callers of counts) {
      const load = { inFlight: callers, ms: 1000 * seconds / rounds };
      const found = await measure(sides, workload, rounds, load);
      const ratesOf = (side: Side): number[] => found[side]?.rates ?? [NaN];
      addRows(rows, {
        workload,
        callers,
        "client": median(ratesOf("client")),
        "host": median(ratesOf("host")),
        "PostgreSQL": median(ratesOf("postgres")),
        "client to it": ratioOfMedians(ratesOf("client"), ratesOf("postgres")),
        "host to it": ratioOfMedians(ratesOf("host"), ratesOf("postgres")),
        ...previous &&
          { "client to previous": ratioOfMedians(ratesOf("client"), ratesOf("previous")) },
        "client ms": found.client!.ms,
        "host ms": found.host!.ms,
        "PostgreSQL ms": found.postgres?.ms,
      });
    }
  }
  const what = `operations per second on ${records} records and ${hosts} hosts`;
  return reportOf(what, rows);
}

if (import.meta.main) {
  await runBenches([benchMixed], { takesMinutes: 5, defaults: { seconds: 3, rounds: 4 } });
}
