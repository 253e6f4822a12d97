/**
 * An ordinary application's load, after YCSB, beside PostgreSQL and the previous release.
 *
 *     deno run -A bench/mixed.ts [--seconds 3] [--rounds 10] [--size 1000000] [--json]
 *     deno run -A bench/mixed.ts --shards 2,4,8   # only pages: a session type, then such tables
 *
 * There are a twentieth of `--size` records with ten fields of 100 bytes, chosen by a Zipfian
 * distribution. Workload A is half updates of one field, B has 5% updates, C only reads, and a page
 * is 20 records of one owner. Each cluster has three host processes, mutual TLS and three copies.
 * PostgreSQL has one synchronous standby and no TLS. "Tuned" is with read leases and partitions.
 * "Table" has the same records in a table with default settings, and answers only pages.
 *
 * The floor of a read is a plain call with the same answer, which the last rows measure.
 * mixed_counts.ts counts what each operation adds to that. Latencies are medians.
 */
import { pathToFileURL } from "node:url";
import { freePorts } from "../tests/harness/ports.ts";
import { rootPath, tempFolder } from "../tests/harness/processes.ts";
import { previousRelease, unpackInto } from "../tests/upgrade/releases.ts";
import { startOurs } from "./coordination.ts";
import type { Round } from "./lib/load.ts";
import type { BenchOptions } from "./lib/options.ts";
import { Program } from "./lib/program.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";
import { startPeer } from "./sessions.ts";

const programPath = "bench/programs/mixed.ts";
const tableProgram = new URL("./programs/mixed_table.ts", import.meta.url);
const callersOf = {
  A: [1, 16, 256],
  B: [1, 4, 16, 64, 256],
  C: [1, 16, 256],
  page: [1, 16],
  plain: [1, 16, 256],
};
const warmUp = { inFlight: 64, ms: 2000 };

type Clients = Record<"tuned" | "default" | "previous" | "table" | "postgres", Program | undefined>;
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

async function startClients(
  stack: AsyncDisposableStack,
  records: number,
  options: BenchOptions,
): Promise<Clients> {
  const previousRoot = `${stack.use(await tempFolder()).path}/`;
  await unpackInto(previousRoot, previousRelease);
  for (const path of [programPath, "bench/programs/mixed_load.ts", "bench/lib/work_counter.ts"]) {
    await Deno.copyFile(rootPath + path, previousRoot + path);
  }
  const start = async (root: string, isTuned: boolean): Promise<Program> =>
    (await startOurs(stack, pathToFileURL(root + programPath), { records, isTuned })).client;
  return {
    postgres: await startPostgres(stack, records, options),
    table: (await startOurs(stack, tableProgram, { records })).client,
    tuned: await start(rootPath, true),
    default: await start(rootPath, false),
    previous: await start(previousRoot, false),
  };
}

function roundsOf(
  clients: Partial<Clients>,
  what: string,
  rounds: number,
  load: typeof warmUp,
): Promise<Record<keyof Clients, (Round | undefined)[]>> {
  const side =
    (client: Program | undefined, what: string) => async (): Promise<Round | undefined> =>
      await client?.ask<Round>("load", { what, ...load });
  return alternate(rounds, {
    tuned: side(clients.tuned, what),
    default: side(clients.default, what),
    previous: side(clients.previous, what),
    table: side(what === "page" ? clients.table : undefined, what),
    postgres: side(clients.postgres, what === "plain" ? "C" : what),
  });
}

/** Measures the pages of a session type and of tables, one cluster at a time, beside PostgreSQL. */
async function benchPages(options: BenchOptions, shardCounts: readonly number[]): Promise<Report> {
  const { seconds, rounds, size } = options;
  const records = Math.round(size / 20);
  await using stack = new AsyncDisposableStack();
  const postgres = await startPostgres(stack, records, options);
  await fill(postgres);
  const subjects = [
    { type: "session type", program: pathToFileURL(rootPath + programPath), shards: 32 },
    ...shardCounts.map((shards) => ({ type: "table", program: tableProgram, shards })),
  ];
  const rows: Row[] = [];
  for (const { type, program, shards } of subjects) {
    await using cluster = new AsyncDisposableStack();
    const { client } = await startOurs(cluster, program, { records, shards });
    await fill(client);
    const clients = { default: client, postgres };
    await roundsOf(clients, "page", Math.ceil(rounds / 2), warmUp);
    for (const callers of callersOf.page) {
      const load = { inFlight: callers, ms: 1000 * seconds / rounds };
      const found = await roundsOf(clients, "page", rounds, load);
      const ours = median(found.default.map((it) => it!.perSecond));
      const theirs = median(found.postgres.map((it) => it?.perSecond ?? NaN));
      rows.push({ type, shards, callers, ours, "PostgreSQL": theirs, "to it": ours / theirs });
    }
  }
  return {
    bench: "mixed",
    what: `pages per second on ${records} records, without leases or partitions`,
    columns: Object.keys(rows[0]).map((key) => ({ key, title: key })),
    rows,
  };
}

/** Measures all sides in turns. */
export async function benchMixed(options: BenchOptions): Promise<Report> {
  if (options.shards) return await benchPages(options, options.shards);
  const { seconds, rounds, size } = options;
  const records = Math.round(size / 20);
  await using stack = new AsyncDisposableStack();
  const clients = await startClients(stack, records, options);
  for (const client of Object.values(clients)) await fill(client);
  const rows: Row[] = [];
  for (const [workload, counts] of Object.entries(callersOf)) {
    // The first also outlasts the flushes and merges of the fill.
    await roundsOf(clients, workload, rows.length === 0 ? 8 : 3, warmUp);
    for (const callers of counts) {
      const found = await roundsOf(clients, workload, rounds, {
        inFlight: callers,
        ms: 1000 * seconds / rounds,
      });
      const rates = (side: keyof Clients): number[] =>
        found[side].map((it) => it?.perSecond ?? NaN);
      const latencyMs = (side: keyof Clients): number =>
        median(found[side].map((it) => it?.p50Us ?? NaN)) / 1000;
      rows.push({
        workload,
        callers,
        "tuned": median(rates("tuned")),
        "default": median(rates("default")),
        "PostgreSQL": median(rates("postgres")),
        "tuned to it": ratioOfMedians(rates("tuned"), rates("postgres")),
        "default to it": ratioOfMedians(rates("default"), rates("postgres")),
        "default to previous": ratioOfMedians(rates("default"), rates("previous")),
        "tuned ms": latencyMs("tuned"),
        "default ms": latencyMs("default"),
        "PostgreSQL ms": latencyMs("postgres"),
        "table": workload === "page" ? median(rates("table")) : undefined,
        "table to it": workload === "page"
          ? ratioOfMedians(rates("table"), rates("postgres"))
          : undefined,
      });
    }
  }
  return {
    bench: "mixed",
    what: `operations per second on ${records} records; the previous release is ${previousRelease}`,
    columns: Object.keys(rows[0]).map((key) => ({ key, title: key })),
    rows,
  };
}

if (import.meta.main) await runBenches([benchMixed]);
