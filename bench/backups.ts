/**
 * Listing, backup and restore on three hosts, beside Redis and PostgreSQL with the same rows.
 *
 *     deno run -A bench/backups.ts [--seconds 1] [--rounds 3] [--size 300000] [--json]
 *
 * There are `--size` sessions of 200 bytes, and `--rounds` restores. The commands run as processes,
 * and their times include their start. Memory is read from /proc, so it needs Linux.
 *
 * Floor of a restore: each host writes each byte four times, to reserve its journal, to fill it, to
 * SQLite's log and to its database.
 */
import assert from "node:assert/strict";
import { rootPath, tempFolder } from "../tests/harness/processes.ts";
import { startOurs } from "./coordination.ts";
import { writeBackup } from "./lib/backup_file.ts";
import { threadCpuUs } from "./lib/cpu.ts";
import { delay } from "./lib/delay.ts";
import type { Round } from "./lib/load.ts";
import type { BenchOptions } from "./lib/options.ts";
import type { Program } from "./lib/program.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { median, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";
import type { Updates } from "./programs/backups.ts";
import { startPeer } from "./sessions.ts";

type Row = Report["rows"][number];
type Cluster = Awaited<ReturnType<typeof startOurs>>;

const program = new URL("./programs/backups.ts", import.meta.url);

const sessionBytes = 200;
const largeBytes = 64_000;

async function secondsOf(work: () => unknown): Promise<number> {
  const startMs = performance.now();
  await work();
  return (performance.now() - startMs) / 1000;
}

function residentMiB(pid: number): number {
  try {
    return Number(/VmRSS:\s*(\d+)/.exec(Deno.readTextFileSync(`/proc/${pid}/status`))![1]) / 1024;
  } catch {
    return 0; // It has exited.
  }
}

/** Runs a command. Returns its time, its peak memory and the most by which a host has grown. */
async function mycnet({ folder, voters }: Cluster, words: string[], output = "/dev/null") {
  const target = ["--state-dir", folder, "--node", "voter-0"];
  const command = [
    Deno.execPath(),
    "run",
    "-A",
    `${rootPath}mod.ts`,
    ...words,
    ...target,
    "--json",
  ];
  const before = voters.map((it) => residentMiB(it.pid));
  const child = new Deno.Command("sh", { args: ["-c", 'exec "$@" > "$0"', output, ...command] })
    .spawn();
  let [commandMiB, hostMiB] = [0, 0];
  const sampling = setInterval(() => {
    commandMiB = Math.max(commandMiB, residentMiB(child.pid));
    hostMiB = Math.max(hostMiB, ...voters.map((it, at) => residentMiB(it.pid) - before[at]));
  }, 50);
  const seconds = await secondsOf(() => child.status);
  clearInterval(sampling);
  assert.ok((await child.status).success, `mycnet ${words[0]} failed`);
  return { seconds, commandMiB, hostMiB };
}

function row(what: string, ours: number, baseline?: number, target = ""): Row {
  return { what, ours, ...baseline && { baseline, times: ours / baseline }, target };
}

async function measureSource(sessions: number, file: string, { seconds }: BenchOptions) {
  await using stack = new AsyncDisposableStack();
  const cluster = await startOurs(stack, program);
  const { client } = cluster;
  for (let filled = 0; filled < sessions;) {
    await client.ask("fill", filled = Math.min(sessions, filled + 100_000));
  }
  const during = async (work: () => Promise<unknown>) => {
    await client.ask("startUpdates").then(work);
    return await client.ask<Updates>("stopUpdates");
  };
  const usual = await during(() => delay(seconds * 4000));
  let loadedSeconds = 0;
  const loaded = await during(async () => {
    loadedSeconds = (await mycnet(cluster, ["backup", file])).seconds;
  });
  const reads = await client.ask<Round>("load", {
    what: "read",
    inFlight: 256,
    ms: seconds * 2000,
  });
  const list = await secondsOf(async () => assert.equal(await client.ask("list"), sessions));
  const rows: Row[] = [];
  addRows(
    rows,
    row("sessions listed/s, to read-only calls", sessions / list, reads.perSecond, "3"),
    row("s to count", await secondsOf(() => client.ask("count"))),
    row("s to add up the sizes", await secondsOf(() => client.ask("bytes"))),
    row("updates/s during a backup, to before it", loaded.perSecond, usual.perSecond, "0.6"),
    row("their longest pause in ms", loaded.pauseMs, usual.pauseMs, "100 ms"),
    row("their failures", loaded.failed, undefined, "0"),
    row("s for that backup", loadedSeconds),
  );
  // V8 shrinks its heap after half a minute without work. A larger heap would hide the growth.
  await delay(Math.min(45_000, sessions / 2));
  const backup = await mycnet(cluster, ["backup", file]);
  const { commandMiB: statusMiB } = await mycnet(cluster, ["sessions"]);
  await mycnet(cluster, ["backup", "export", file], `${file}.jsonl`);
  return { rows, list, backup, statusMiB };
}

async function measureRestore(sessions: number, file: string) {
  await using stack = new AsyncDisposableStack();
  const cluster = await startOurs(stack, program);
  const cpu = () => [threadCpuUs(cluster.voters), threadCpuUs(cluster.voters, "worker-")];
  const before = cpu();
  const result = await mycnet(cluster, ["restore", file]);
  const [hostUs, sqliteUs] = cpu().map((it, at) => (it - before[at]) / 3 / sessions);
  assert.equal(await cluster.client.ask("count"), sessions);
  return { ...result, hostUs, sqliteUs };
}

/** Restores as many bytes in a few large sessions, which leaves out the work for each session. */
async function measureBytesAlone(sessions: number, file: string) {
  const count = Math.ceil(sessions * sessionBytes / largeBytes);
  const state = () => ({
    balance: 0,
    notes: crypto.getRandomValues(new Uint8Array(largeBytes / 2)).toHex(),
  });
  writeBackup(file, { type: "account", shards: 32, count, state });
  return await measureRestore(count, file);
}

/** Starts a peer with the same rows, unless it is missing. */
async function filledPeer(
  stack: AsyncDisposableStack,
  name: "redis" | "postgres",
  file: string,
  options: BenchOptions,
): Promise<Program | undefined> {
  const peer = await startPeer(stack, name, options, { hasStandby: false });
  await peer?.ask("fill", `${file}.jsonl`);
  return peer;
}

/** Restores the file and PostgreSQL's dump in turns. */
async function measureRestores(sessions: number, file: string, options: BenchOptions) {
  await using stack = new AsyncDisposableStack();
  const peer = await filledPeer(stack, "postgres", file, options);
  const dump = peer && await secondsOf(() => peer.ask("backup"));
  const ours: Awaited<ReturnType<typeof measureRestore>>[] = [];
  const theirs: number[] = [];
  for (let round = 0; round < options.rounds; round++) {
    ours.push(await measureRestore(sessions, file));
    if (peer === undefined) continue;
    await peer.ask("createTarget");
    theirs.push(await secondsOf(() => peer.ask("restore")));
    await peer.ask("dropTarget");
  }
  const medianOf = (name: keyof typeof ours[number]) => median(ours.map((it) => it[name]));
  const restore = {
    seconds: medianOf("seconds"),
    hostUs: medianOf("hostUs"),
    sqliteUs: medianOf("sqliteUs"),
    hostMiB: medianOf("hostMiB"),
    commandMiB: medianOf("commandMiB"),
  };
  const times = peer && ratioOfMedians(ours.map((it) => it.seconds), theirs);
  return { dump, restore, load: peer && median(theirs), times };
}

async function measureScan(file: string, options: BenchOptions): Promise<number | undefined> {
  await using stack = new AsyncDisposableStack();
  const peer = await filledPeer(stack, "redis", file, options);
  return peer && await secondsOf(() => peer.ask("list"));
}

/** Measures listing, backup and restore. */
export async function benchBackups(options: BenchOptions): Promise<Report> {
  await using folder = await tempFolder();
  const sessions = options.size;
  const file = `${folder.path}/bench.backup`;
  const { rows, list, backup, statusMiB } = await measureSource(sessions, file, options);
  const { dump, restore, load, times } = await measureRestores(sessions, file, options);
  const bytesAlone = await measureBytesAlone(sessions, `${file}.large`);
  const scan = await measureScan(file, options);
  addRows(
    rows,
    row("sessions listed/s, to Redis's SCAN with MGET", sessions / list, scan && sessions / scan),
    row("s for a backup, to pg_dump -Fc", backup.seconds, dump, "2"),
    { ...row("s for a restore, to pg_restore", restore.seconds, load, "5"), times },
    row("its CPU µs for a session, per host", restore.hostUs),
    row("of those, in SQLite's threads", restore.sqliteUs),
    row("s for the same bytes in sessions of 64 KB", bytesAlone.seconds, load),
    row("MB in the file", Deno.statSync(file).size / 1e6),
    ...Object.entries({ backup, restore }).flatMap(([name, it]) => [
      row(`${name}: extra MiB of a host`, it.hostMiB, undefined, "100"),
      row(`${name}: MiB of the command, to \`mycnet sessions\``, it.commandMiB, statusMiB, "+100"),
    ]),
  );
  return {
    bench: "backups",
    what: `three hosts and a client on one machine and disk, with ${sessions} sessions; ` +
      "one run each, and the median of several restores",
    columns: ["what", "ours", "baseline", "times", "target"].map((key) => ({ key, title: key })),
    rows,
  };
}

if (import.meta.main) {
  await runBenches([benchBackups], {
    takesMinutes: 3,
    defaults: { seconds: 1, rounds: 3, size: 300_000 },
  });
}
