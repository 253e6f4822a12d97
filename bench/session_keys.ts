/**
 * Sessions that do not fit into memory: updates among many keys, beside few keys and PostgreSQL,
 * and with a slow disk.
 *
 *     deno run -A bench/session_keys.ts [--seconds 2] [--rounds 2] [--size 1000000] [--json]
 *
 * Calls create up to a million sessions, and a restore creates a larger `--size`. It needs Linux, a
 * C compiler, and a TMPDIR on a real disk that nothing else writes.
 *
 * Rates are means of turns of `--seconds`, and costs are from five times that of each side alone.
 * Floor: a host caches only the shards that it leads, so two of five updates read a block. Each adds
 * a row to the SSTables of three hosts.
 */
import { fileURLToPath } from "node:url";
import { mebibyte } from "../core/kit/byte_size.ts";
import { tempFolder } from "../tests/harness/processes.ts";
import { startOurs } from "./coordination.ts";
import { restoreGenerated } from "./lib/backup_file.ts";
import { need } from "./lib/comparison.ts";
import { cpuOf, threadCpuUs } from "./lib/cpu.ts";
import type { Round } from "./lib/load.ts";
import type { BenchOptions } from "./lib/options.ts";
import { cacheFiles, evictFiles } from "./lib/page_cache.ts";
import type { Program } from "./lib/program.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, rangeOfRatios } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";
import { type Layout, newState } from "./programs/session_keys.ts";
import { startPeer } from "./sessions.ts";

type Row = Report["rows"][number];
type Cluster = Awaited<ReturnType<typeof startOurs>>;

/** The peer, with the folder of its files. */
interface Postgres {
  readonly program: Program;
  readonly folder: string;
}

const program = new URL("./programs/session_keys.ts", import.meta.url);
const small: Layout = { shards: 32, stateBytes: 200 };
const fewKeys = 10_000;
const mostKeysByCalls = 1_000_000;
const fillStep = 100_000;
const p99Turns = 7;
const ourFiles = "*/sessions.db";
const postgresFiles = "*/base/*";

function row(what: string, ours: number, baseline?: number, target = ""): Row {
  return { what, ours, ...baseline && { baseline, times: ours / baseline }, target };
}

/** The traffic of a folder's disk, in bytes. A process's own count includes whole cached folios. */
function diskBytes(folder: string): { read: number; written: number } {
  const { dev } = Deno.statSync(folder);
  const device = `${dev >> 8 & 0xfff}:${dev & 0xff | dev >> 12 & 0xfff00}`;
  const fields = Deno.readTextFileSync(`/sys/dev/block/${device}/stat`).trim().split(/\s+/);
  return { read: 512 * Number(fields[2]), written: 512 * Number(fields[6]) };
}

async function fill({ client }: Cluster, keys: number): Promise<void> {
  for (let filled = 0; filled < keys; filled += fillStep) {
    await client.ask("fill", Math.min(keys, filled + fillStep));
  }
}

async function restore({ client, folder }: Cluster, count: number): Promise<void> {
  const state = () => newState(small);
  await restoreGenerated(folder, { type: "account", shards: small.shards, count, state });
  await client.ask("restored", count);
}

async function update({ client }: Cluster, ms: number): Promise<Round> {
  const [round] = await client.ask<Round[]>("loads", [{ what: "any", inFlight: 256, ms }]);
  return round;
}

async function sumOf(programs: readonly Program[], command: string): Promise<number> {
  const values = await Promise.all(programs.map((it) => it.ask<number>(command)));
  return values.reduce((a, b) => a + b);
}

/** Returns what an update costs. The time is long enough to include the writes that are deferred. */
async function costsOf(cluster: Cluster, ms: number) {
  const { client, voters, folder } = cluster;
  await update(cluster, ms / 2);
  const diskBefore = diskBytes(folder);
  const readsBefore = await sumOf(voters, "blockReads");
  const sqliteBefore = threadCpuUs(voters, "worker-");
  const { result: { calls }, us } = await cpuOf([client, ...voters], () => update(cluster, ms));
  const [clientUs, ...hostUs] = us;
  return {
    diskBytes: (diskBytes(folder).written - diskBefore.written) / voters.length / calls,
    cpuUs: hostUs.reduce((a, b) => a + b) / voters.length / calls,
    sqliteUs: (threadCpuUs(voters, "worker-") - sqliteBefore) / voters.length / calls,
    clientUs: clientUs / calls,
    blockReads: (await sumOf(voters, "blockReads") - readsBefore) / calls,
    inMemory: await sumOf(voters, "inMemory") / voters.length,
  };
}

/** Returns the CPU time of all processes for a read-only call, in µs. */
async function readUs({ client, voters }: Cluster, ms: number): Promise<number> {
  const run = () => client.ask<Round[]>("loads", [{ what: "readAny", inFlight: 256, ms }]);
  await run();
  const { result: [{ calls }], us } = await cpuOf([client, ...voters], run);
  return us.reduce((a, b) => a + b) / calls;
}

async function peakMiB({ voters }: Cluster): Promise<number> {
  return Math.max(...await Promise.all(voters.map((it) => it.ask<number>("peak")))) / mebibyte;
}

/** Returns the p99 in ms of 16 callers of cached keys, beside so many callers of any key. */
async function cachedP99({ client }: Cluster, coldCallers: number, ms: number): Promise<number> {
  const loads = [{ what: "cached", inFlight: 16, ms }, { what: "any", inFlight: coldCallers, ms }];
  const [cached] = await client.ask<Round[]>("loads", loads.filter((it) => it.inFlight > 0));
  return cached.p99Us / 1000;
}

async function restartWithSlowReads(cluster: Cluster): Promise<void> {
  const library = `${cluster.folder}/slow_reads.so`;
  const source = fileURLToPath(new URL("./programs/slow_reads.c", import.meta.url));
  await need(["cc", "-shared", "-fPIC", "-o", library, source], "apt-get install gcc");
  Deno.env.set("LD_PRELOAD", library);
  try {
    for (const [place, voter] of cluster.voters.entries()) {
      await voter[Symbol.asyncDispose]();
      cluster.voters[place] = await cluster.start(place);
      await cluster.voters[place].ask("host", small);
      await cluster.client.ask("settled");
    }
  } finally {
    Deno.env.delete("LD_PRELOAD");
  }
}

async function startCluster(stack: AsyncDisposableStack, keys: number): Promise<Cluster> {
  const cluster = await startOurs(stack, program);
  await Promise.all(cluster.voters.map((it) => it.ask("host", small)));
  await cluster.client.ask("use", small);
  await cluster.client.ask("settled");
  if (keys > mostKeysByCalls) await restore(cluster, keys);
  else await fill(cluster, keys);
  return cluster;
}

async function startPostgres(
  stack: AsyncDisposableStack,
  keys: number,
  options: BenchOptions,
): Promise<Postgres | undefined> {
  const { path: folder } = stack.use(await tempFolder());
  const peer = await startPeer(stack, "postgres", options, { folder });
  for (let filled = 0; filled < keys; filled += 1e6) {
    await peer?.ask("grow", Math.min(keys, filled + 1e6));
  }
  return peer && { program: peer, folder };
}

/** The turns count together, so that a rare checkpoint or merge does too. */
async function takeTurns(
  rounds: number,
  sides: Record<string, () => Promise<Round>>,
  beforeRound: () => Promise<void>,
): Promise<Record<string, Round[]>> {
  const results: Record<string, Round[]> = {};
  for (let round = 0; round < rounds; round++) {
    await beforeRound();
    const latest = await alternate(Object.keys(sides).length, sides);
    for (const [name, turns] of Object.entries(latest)) {
      results[name] = [...results[name] ?? [], ...turns];
    }
  }
  return results;
}

function rateOf(turns: readonly Round[]): number {
  return turns.reduce((sum, it) => sum + it.perSecond, 0) / turns.length;
}

/** Compares the mean rates of two sides. */
function rateRow(what: string, ours: Round[], theirs: Round[] | undefined, target = ""): Row {
  if (theirs === undefined) return row(what, rateOf(ours));
  const ratesOf = (turns: Round[]): number[] => turns.map((it) => it.perSecond);
  const value = rateOf(ours) / rateOf(theirs);
  const times = { value, ...rangeOfRatios(ratesOf(ours), ratesOf(theirs)) };
  return { what, ours: rateOf(ours), baseline: rateOf(theirs), times, target };
}

async function compareRates(
  many: Cluster,
  few: Cluster,
  postgres: Postgres | undefined,
  { rounds, seconds }: BenchOptions,
): Promise<Row[]> {
  const ms = seconds * 1000;
  const readBytes = new Map<Round, number>();
  const updateMany = async (): Promise<Round> => {
    const before = diskBytes(many.folder).read;
    const turn = await update(many, ms);
    readBytes.set(turn, (diskBytes(many.folder).read - before) / turn.calls);
    return turn;
  };
  const readsOf = (turns: readonly Round[]): number =>
    turns.reduce((sum, it) => sum + readBytes.get(it)!, 0) / turns.length;
  const ours = { many: updateMany, few: () => update(few, ms) };
  const load = { what: "update", inFlight: 256, ms };
  const all = { ...ours, ...postgres && { peer: () => postgres.program.ask<Round>("load", load) } };
  const cacheAll = async (): Promise<void> => {
    await cacheFiles(many.folder, ourFiles);
    if (postgres !== undefined) await cacheFiles(postgres.folder, postgresFiles);
  };
  await takeTurns(Math.ceil(rounds / 4), all, cacheAll); // Warms up.
  const warm = await takeTurns(rounds, all, cacheAll);
  const cold = await takeTurns(rounds, ours, () => evictFiles(many.folder, ourFiles));
  return [
    rateRow("updates/s, to 10,000 keys", warm.many, warm.few, "0.7"),
    rateRow("the same, to PostgreSQL with a standby", warm.many, warm.peer, "2"),
    rateRow("the same without the page cache, to 10,000 keys", cold.many, cold.few),
    row("bytes read from disk for each, to with it", readsOf(cold.many), readsOf(warm.many)),
  ];
}

async function compareCosts(many: Cluster, few: Cluster, ms: number): Promise<Row[]> {
  const cold = await costsOf(many, ms);
  const coldReadUs = await readUs(many, ms / 6);
  const cached = await costsOf(few, ms);
  const cachedReadUs = await readUs(few, ms / 6);
  return [
    row("disk bytes for an update, per host", cold.diskBytes, cached.diskBytes, "2,500 bytes"),
    row("blocks read for each", cold.blockReads),
    row("sessions in a host's write buffers and cache", cold.inMemory, cached.inMemory),
    row("CPU µs for each, per host", cold.cpuUs, cached.cpuUs),
    row("of those, in SQLite's threads", cold.sqliteUs, cached.sqliteUs),
    row("CPU µs for each, of the client", cold.clientUs, cached.clientUs),
    row("CPU µs of all processes for a read-only call", coldReadUs, cachedReadUs),
    row("peak MiB of a host", await peakMiB(many)),
  ];
}

async function measureSlowReads(cluster: Cluster, ms: number): Promise<Row[]> {
  const before = await alternate(p99Turns, { fast: () => cachedP99(cluster, 16, ms / p99Turns) });
  const fast = median(before.fast);
  await restartWithSlowReads(cluster);
  await cachedP99(cluster, 16, ms); // Warms up the new processes.
  const turns = await alternate(p99Turns, {
    alone: () => cachedP99(cluster, 0, ms / p99Turns),
    slow: () => cachedP99(cluster, 16, ms / p99Turns),
  });
  const alone = median(turns.alone);
  const slow = median(turns.slow);
  return [
    row("p99 ms of cached keys beside cold ones with 1 ms a read, to no delay", slow, fast, "2"),
    row("the same, to no cold ones", slow, alone, "2"),
  ];
}

/** Measures sessions that do not fit into memory. */
export async function benchSessionKeys(options: BenchOptions): Promise<Report> {
  const keys = Math.max(fewKeys, options.size);
  const ms = options.seconds * 5000;
  await using stack = new AsyncDisposableStack();
  const many = await startCluster(stack, keys);
  const few = await startCluster(stack, fewKeys);
  const rows: Row[] = [];
  addRows(rows, ...await compareCosts(many, few, ms));
  const peers = stack.use(new AsyncDisposableStack());
  const postgres = await startPostgres(peers, keys, options);
  addRows(rows, ...await compareRates(many, few, postgres, options));
  await peers.disposeAsync();
  addRows(rows, ...await measureSlowReads(many, ms / 2));
  return {
    bench: "session keys",
    what: `three hosts and a client on one machine and disk, ${keys} sessions of 200 bytes, ` +
      `256 callers; rates in turns, and costs from one run of ${ms / 1000} s each`,
    columns: ["what", "ours", "baseline", "times", "target"].map((key) => ({ key, title: key })),
    rows,
  };
}

if (import.meta.main) {
  await runBenches([benchSessionKeys], {
    takesMinutes: 5,
    defaults: { seconds: 2, rounds: 2, size: 1_000_000 },
  });
}
