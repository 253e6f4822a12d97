/**
 * Sessions that do not fit into memory: updates among many keys, beside few keys and PostgreSQL,
 * and with a slow disk.
 *
 *     deno run -A bench/session_keys.ts [--seconds 3] [--json]
 *
 * There are a third of a million sessions for each of `--seconds`. Calls create up to a million, and
 * a restore creates more. It needs Linux, a C compiler, and a TMPDIR on a real disk that nothing else
 * writes.
 */
import { fileURLToPath } from "node:url";
import { mebibyte } from "../core/kit/byte_size.ts";
import { startOurs } from "./coordination.ts";
import { restoreGenerated } from "./lib/backup_file.ts";
import { need } from "./lib/comparison.ts";
import { cpuOf, threadCpuUs } from "./lib/cpu.ts";
import type { Round } from "./lib/load.ts";
import type { BenchOptions } from "./lib/options.ts";
import type { Report } from "./lib/report.ts";
import { runBenches } from "./lib/run.ts";
import { type Layout, newState } from "./programs/session_keys.ts";
import { startPeer } from "./sessions.ts";

type Row = Report["rows"][number];
type Cluster = Awaited<ReturnType<typeof startOurs>>;

const program = new URL("./programs/session_keys.ts", import.meta.url);
const small: Layout = { shards: 32, stateBytes: 200 };
const fewKeys = 10_000;
const mostKeysByCalls = 1_000_000;

function row(what: string, ours: number, baseline?: number, target = ""): Row {
  return { what, ours, ...baseline && { baseline, times: ours / baseline }, target };
}

/** The bytes written to a folder's disk. A process's own count includes whole cached folios. */
function diskBytes(folder: string): number {
  const { dev } = Deno.statSync(folder);
  const device = `${dev >> 8 & 0xfff}:${dev & 0xff | dev >> 12 & 0xfff00}`;
  const fields = Deno.readTextFileSync(`/sys/dev/block/${device}/stat`).trim().split(/\s+/);
  return 512 * Number(fields[6]);
}

async function fill({ client }: Cluster, from: number, to: number, step: number): Promise<void> {
  for (let filled = from; filled < to; filled += step) {
    await client.ask("fill", Math.min(to, filled + step));
  }
}

async function restore({ client, folder }: Cluster, count: number): Promise<void> {
  const state = () => newState(small);
  await restoreGenerated(folder, { type: "account", shards: small.shards, count, state });
  await client.ask("restored", count);
}

/** The time is long enough to include the writes that are deferred. */
async function updates({ client, voters, folder }: Cluster, ms: number) {
  const run = (ms: number) => client.ask<Round[]>("loads", [{ what: "any", inFlight: 256, ms }]);
  await run(ms / 2);
  const writtenBefore = diskBytes(folder);
  const sqliteBefore = threadCpuUs(voters, "worker-");
  const { result: [{ calls, perSecond }], us } = await cpuOf([client, ...voters], () => run(ms));
  const [clientUs, ...hostUs] = us;
  return {
    perSecond,
    diskBytes: (diskBytes(folder) - writtenBefore) / voters.length / calls,
    cpuUs: hostUs.reduce((a, b) => a + b) / voters.length / calls,
    sqliteUs: (threadCpuUs(voters, "worker-") - sqliteBefore) / voters.length / calls,
    clientUs: clientUs / calls,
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

async function measureKeys(keys: number, ms: number) {
  await using stack = new AsyncDisposableStack();
  const cluster = await startOurs(stack, program);
  await Promise.all(cluster.voters.map((it) => it.ask("host", small)));
  await cluster.client.ask("use", small);
  await cluster.client.ask("settled");
  await fill(cluster, 0, fewKeys, fewKeys);
  const few = await updates(cluster, ms);
  const cachedReadUs = await readUs(cluster, ms / 6);
  if (keys > mostKeysByCalls) await restore(cluster, keys);
  else await fill(cluster, fewKeys, keys, 100_000);
  const many = await updates(cluster, ms);
  const coldReadUs = await readUs(cluster, ms / 6);
  const peak = await peakMiB(cluster);
  const fast = await cachedP99(cluster, 16, ms / 3);
  await restartWithSlowReads(cluster);
  await cachedP99(cluster, 16, ms / 3); // Warms up the new processes.
  const alone = await cachedP99(cluster, 0, ms / 3);
  const slow = await cachedP99(cluster, 16, ms / 3);
  const rows = [
    row("updates/s, to 10,000 keys", many.perSecond, few.perSecond, "0.7"),
    row("disk bytes for each, per host", many.diskBytes, few.diskBytes, "2,500 bytes"),
    row("CPU µs for each, per host", many.cpuUs, few.cpuUs),
    row("of those, in SQLite's reader and writer threads", many.sqliteUs, few.sqliteUs),
    row("CPU µs for each, of the client", many.clientUs, few.clientUs),
    row("CPU µs of all processes for a read-only call", coldReadUs, cachedReadUs),
    row("peak MiB of a host", peak),
    row("p99 ms of cached keys beside cold ones with 1 ms a read, to no delay", slow, fast, "2"),
    row("the same, to no cold ones", slow, alone, "2"),
  ];
  return { perSecond: many.perSecond, rows };
}

async function measurePostgres(keys: number, ms: number, options: BenchOptions) {
  await using stack = new AsyncDisposableStack();
  const peer = await startPeer(stack, "postgres", options);
  if (peer === undefined) return undefined;
  for (let filled = 0; filled < keys; filled += 1e6) {
    await peer.ask("grow", Math.min(keys, filled + 1e6));
  }
  await peer.ask("load", { what: "update", inFlight: 256, ms: ms / 2 });
  return (await peer.ask<Round>("load", { what: "update", inFlight: 256, ms })).perSecond;
}

/** Measures sessions that do not fit into memory. */
export async function benchSessionKeys(options: BenchOptions): Promise<Report> {
  const keys = Math.max(fewKeys, Math.round(options.seconds * 1e6 / 3));
  const ms = Math.min(30_000, options.seconds * 10_000);
  const { perSecond, rows } = await measureKeys(keys, ms);
  const postgres = await measurePostgres(keys, ms, options);
  rows.push(
    row("updates/s, to PostgreSQL with a synchronous standby", perSecond, postgres, "2"),
  );
  return {
    bench: "session keys",
    what: `three hosts and a client on one machine and disk, ${keys} sessions of 200 bytes, ` +
      `256 callers; one run of ${ms / 1000} s each, after half as long to warm up`,
    columns: ["what", "ours", "baseline", "times", "target"].map((key) => ({ key, title: key })),
    rows,
  };
}

if (import.meta.main) await runBenches([benchSessionKeys]);
