/**
 * The CPU time of tables with large records and with many, beside PostgreSQL.
 *
 *     deno run -A bench/tables.ts [--seconds 3] [--rounds 5] [--size 30000] [--json]
 *
 * Each side has one copy of the data, and all its processes count. A worker makes the requests over
 * mutual TLS, except for the bulk changes, which need a full node. PostgreSQL's client has no TLS.
 * The vacuum that PostgreSQL needs after a bulk change is not counted.
 */
import { freePorts } from "../tests/harness/ports.ts";
import { startOurs } from "./coordination.ts";
import { compareCpu, cpuColumns, type Side } from "./lib/cpu_ratio.ts";
import type { BenchOptions } from "./lib/options.ts";
import { Program } from "./lib/program.ts";
import { addRows } from "./lib/progress.ts";
import type { Report, Row } from "./lib/report.ts";
import { runBenches } from "./lib/run.ts";
import { startPeer } from "./sessions.ts";

/** The processes of one side. */
interface System {
  readonly client: Program;
  /** The one that makes bulk changes. */
  readonly operator: Program;
  readonly processes: readonly Program[];
}

/** Each request with its command, and about how many of them mycnet answers in a second. */
const requests = [
  { what: "a record of 10 KB: put", command: "put", perSecond: 1000 },
  { what: "a record of 10 KB: get", command: "get", perSecond: 3000 },
  { what: "a record of 10 KB: update", command: "update", perSecond: 1000 },
  { what: "getMany of 100", command: "getMany", perSecond: 600 },
  { what: "a page of 20", command: "page", perSecond: 2500 },
  { what: "a listing of 100 by prefix", command: "list", perSecond: 500 },
  { what: "count", command: "count", perSecond: 100 },
  { what: "20 updates, then a count", command: "countBesideWrites", perSecond: 30 },
] as const;

async function startMycnet(stack: AsyncDisposableStack, tickets: number): Promise<System> {
  const program = new URL("./programs/tables.ts", import.meta.url);
  const { client, voters: [host] } = await startOurs(stack, program, { tickets }, 1);
  return { client, operator: host, processes: [client, host] };
}

async function startPostgres(
  stack: AsyncDisposableStack,
  options: BenchOptions,
): Promise<System | undefined> {
  const ports = freePorts(2);
  const settings = { ports, hasStandby: false, sharedBuffers: "256MB" };
  const server = await startPeer(stack, "postgres", options, settings);
  if (server === undefined) return undefined;
  const program = new URL("./programs/tables_postgres.ts", import.meta.url);
  const client = stack.use(await Program.start(program, { port: ports[0], tickets: options.size }));
  return { client, operator: client, processes: [client, server] };
}

/** Measures both sides in turns. */
export async function benchTables(options: BenchOptions): Promise<Report> {
  const { seconds, rounds, size } = options;
  await using stack = new AsyncDisposableStack();
  const postgres = await startPostgres(stack, options);
  const mycnet = await startMycnet(stack, size);
  for (const system of [mycnet, postgres]) await system?.operator.ask("fill");
  const rows: Row[] = [];
  const compare = async (
    what: string,
    operations: number,
    turnOf: (system: System) => Omit<Side, "processes">,
  ): Promise<void> => {
    const sideOf = (system: System): Side => ({ processes: system.processes, ...turnOf(system) });
    const sides = { ours: sideOf(mycnet), theirs: postgres && sideOf(postgres) };
    addRows(rows, await compareCpu(what, operations, rounds, sides));
  };
  for (const { what, command, perSecond } of requests) {
    const count = Math.ceil(perSecond * seconds / rounds);
    await compare(what, count, ({ client }) => ({ work: () => client.ask(command, count) }));
  }
  await compare("a scan, each row", size, ({ client }) => ({ work: () => client.ask("scan") }));
  const changed = Math.ceil(size / 3);
  await compare("deleteMany, each row", changed, ({ operator }) => ({
    prepare: () => operator.ask("addExtra", changed),
    work: () => operator.ask("deleteMany"),
  }));
  for (const system of [mycnet, postgres]) await system?.operator.ask("addExtra", changed);
  await compare("updateMany, each row", changed, ({ operator }) => ({
    work: () => operator.ask("updateMany"),
  }));
  const what = `CPU time of all processes, with ${size} small records`;
  return { bench: "tables", what, columns: cpuColumns("PostgreSQL"), rows };
}

if (import.meta.main) {
  await runBenches([benchTables], { takesMinutes: 2, defaults: { rounds: 5, size: 30_000 } });
}
