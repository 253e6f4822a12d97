/**
 * Sessions that do not fit into memory: updates among many keys, beside few keys and PostgreSQL,
 * with a slow disk, and a new copy of a large shard.
 *
 *     deno run -A bench/session_keys.ts [--seconds 3] [--json]
 *
 * For each of `--seconds`, there are a third of a million sessions, and the large shard has two
 * thirds of a gigabyte, up to 2 GB. It needs Linux, a C compiler, and a TMPDIR on a real disk that
 * nothing else writes.
 */
import { fileURLToPath } from "node:url";
import { startOurs } from "./coordination.ts";
import { need } from "./lib/comparison.ts";
import { cpuOf } from "./lib/cpu.ts";
import type { Round } from "./lib/load.ts";
import type { BenchOptions } from "./lib/options.ts";
import type { Report } from "./lib/report.ts";
import { runBenches } from "./lib/run.ts";
import type { Layout } from "./programs/session_keys.ts";
import { startPeer } from "./sessions.ts";

type Row = Report["rows"][number];
type Cluster = Awaited<ReturnType<typeof startOurs>>;

const program = new URL("./programs/session_keys.ts", import.meta.url);
const small: Layout = { shards: 32, stateBytes: 200 };
const large: Layout = { shards: 1, stateBytes: 8000 };
const fewKeys = 10_000;
const mebibyte = 1024 * 1024;

function row(what: string, ours: number, baseline?: number, target = ""): Row {
  return { what, ours, ...baseline && { baseline, times: ours / baseline }, target };
}

/** The bytes written to a folder's disk. A process's own count includes whole cached folios. */
function diskBytes(folder: string): number {
  const { dev } = Deno.statSync(folder);
  const device = `${dev >> 8 & 0xfff}:${dev & 0xff | dev >> 12 & 0xfff00}`;
  return 512 *
    Number(
      Deno.readTextFileSync(`/sys/dev/block/${device}/stat`).trim().split(
        /\s+/,
      )[6],
    );
}

async function fill({ client }: Cluster, from: number, to: number, step: number): Promise<void> {
  for (let filled = from; filled < to; filled += step) {
    await client.ask("fill", Math.min(to, filled + step));
  }
}

/** The time is long enough to include the writes that are deferred. */
async function updates({ client, voters, folder }: Cluster, ms: number) {
  const run = (ms: number) => client.ask<Round[]>("loads", [{ what: "any", inFlight: 256, ms }]);
  await run(ms / 2);
  const writtenBefore = diskBytes(folder);
  const { result: [{ calls, perSecond }], us } = await cpuOf(voters, () => run(ms));
  return {
    perSecond,
    diskBytes: (diskBytes(folder) - writtenBefore) / voters.length / calls,
    cpuUs: us.reduce((a, b) => a + b) / voters.length / calls,
  };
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
  await fill(cluster, fewKeys, keys, 100_000);
  const many = await updates(cluster, ms);
  const peak = await peakMiB(cluster);
  const fast = await cachedP99(cluster, 16, ms / 2);
  await restartWithSlowReads(cluster);
  await cachedP99(cluster, 16, ms / 2); // Warms up the new processes.
  const alone = await cachedP99(cluster, 0, ms / 2);
  const slow = await cachedP99(cluster, 16, ms / 2);
  const rows = [
    row("updates/s, to 10,000 keys", many.perSecond, few.perSecond, "0.7"),
    row("disk bytes for each, per host", many.diskBytes, few.diskBytes, "2,500 bytes"),
    row("CPU µs for each, per host", many.cpuUs, few.cpuUs),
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

/** Two hosts have a shard, and a third joins them while 256 callers update it. */
async function measureCopy(bytes: number): Promise<Row[]> {
  await using stack = new AsyncDisposableStack();
  const cluster = await startOurs(stack, program);
  const { client, voters } = cluster;
  const run = async () =>
    (await client.ask<Round[]>("loads", [{ what: "any", inFlight: 256, ms: 5000 }]))[0];
  await Promise.all(voters.slice(0, 2).map((it) => it.ask("host", large)));
  await client.ask("use", large);
  await fill(cluster, 0, Math.ceil(bytes / large.stateBytes), 10_000);
  const before = await run();
  const sinceMs = performance.now();
  await voters[2].ask("host", large);
  let calls = 0;
  while (await client.ask<number>("copies") < 3) calls += (await run()).calls;
  const seconds = (performance.now() - sinceMs) / 1000;
  return [
    row(`s for a new copy of a shard of ${(bytes / 1e9).toFixed(1)} GB under full load`, seconds),
    row("updates/s meanwhile, to before", calls / seconds, before.perSecond),
    row("peak MiB of a host of that shard", await peakMiB(cluster)),
  ];
}

/** Measures sessions that do not fit into memory. */
export async function benchSessionKeys(options: BenchOptions): Promise<Report> {
  const keys = Math.max(fewKeys, Math.round(options.seconds * 1e6 / 3));
  const ms = Math.min(30_000, options.seconds * 10_000);
  const { perSecond, rows } = await measureKeys(keys, ms);
  const postgres = await measurePostgres(keys, ms, options);
  rows.push(
    row("updates/s, to PostgreSQL with a synchronous standby", perSecond, postgres, "2"),
    ...await measureCopy(Math.min(2e9, options.seconds * 2e9 / 3)),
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
