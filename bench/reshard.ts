/**
 * Resharding on three hosts, beside a backup and a restore of the same sessions.
 *
 *     deno run -A bench/reshard.ts [--size 1000000] [--json]
 *
 * There are `--size` sessions of 200 bytes, and a tenth of that in a second cluster. They go from 32
 * shards to 64. The pause is the longest time in which one writer gets no answer. Live memory is a
 * host's heap and buffers after a collection, at its highest. Collections lengthen the pause, so it
 * is sampled in a second resharding, back to 32.
 *
 * Last, the type gets an index, and a third resharding shows how long its queries get no answer.
 */
import assert from "node:assert/strict";
import { rootPath } from "../tests/harness/processes.ts";
import { startOurs } from "./coordination.ts";
import { restoreGenerated } from "./lib/backup_file.ts";
import { delay } from "./lib/delay.ts";
import type { Memory } from "./lib/memory.ts";
import type { BenchOptions } from "./lib/options.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { runBenches } from "./lib/run.ts";
import type { Updates } from "./programs/backups.ts";

type Cluster = Awaited<ReturnType<typeof startOurs>>;

const program = new URL("./programs/backups.ts", import.meta.url);
const samplePauseMs = 500;
const timeout = 600_000;

/** Runs a command, and returns its time and what it has printed. */
async function mycnet({ folder }: Cluster, ...words: string[]) {
  const target = ["--state-dir", folder, "--node", "voter-0", "--json"];
  const args = ["run", "-A", `${rootPath}mod.ts`, ...words, ...target];
  const startMs = performance.now();
  const { success, stdout, stderr } = await new Deno.Command(Deno.execPath(), { args }).output();
  const decoder = new TextDecoder();
  assert.ok(success, decoder.decode(stderr) + decoder.decode(stdout));
  return { seconds: (performance.now() - startMs) / 1000, output: decoder.decode(stdout) };
}

async function peakLiveMiB({ voters }: Cluster, work: Promise<unknown>): Promise<number> {
  let isOver = false;
  const ended = work.finally(() => isOver = true);
  let peak = 0;
  do {
    const samples = await Promise.all(voters.map((it) => it.ask<Memory>("memory")));
    peak = Math.max(peak, ...samples.map((it) => it.held / 2 ** 20));
    await Promise.race([ended, delay(samplePauseMs)]);
  } while (!isOver);
  await ended;
  return peak;
}

async function queriesThroughResharding(cluster: Cluster): Promise<Updates> {
  const { client, voters } = cluster;
  for (const voter of voters) await voter.ask("addIndex");
  await client.ask("query", timeout);
  await client.ask("startUpdates", { writers: 1, timeout, queries: true });
  await mycnet(cluster, "sessions", "reshard", "account", "--shards", "64");
  return await client.ask<Updates>("stopUpdates");
}

async function measure(sessions: number) {
  await using stack = new AsyncDisposableStack();
  const cluster = await startOurs(stack, program);
  const { client, folder } = cluster;
  const state = () => ({ balance: 1, notes: crypto.getRandomValues(new Uint8Array(91)).toHex() });
  await restoreGenerated(folder, { type: "account", shards: 32, count: sessions, state });
  const file = `${folder}/bench.backup`;
  const backup = await mycnet(cluster, "backup", file);
  const restore = await mycnet(cluster, "restore", file, "--overwrite");

  await client.ask("startUpdates", { writers: 1, timeout });
  const { output } = await mycnet(cluster, "sessions", "reshard", "account", "--shards", "64");
  const { pauseMs, failed } = await client.ask<Updates>("stopUpdates");
  const back = mycnet(cluster, "sessions", "reshard", "account", "--shards", "32");
  const liveMiB = await peakLiveMiB(cluster, back);
  assert.equal(await client.ask("count"), sessions);
  const queries = await queriesThroughResharding(cluster);
  return {
    sessions,
    pause: pauseMs / 1000,
    estimate: JSON.parse(output).estimatedPauseMs / 1000,
    queryPause: queries.pauseMs / 1000,
    failed: failed + queries.failed,
    backup: backup.seconds,
    restore: restore.seconds,
    times: pauseMs / 1000 / (backup.seconds + restore.seconds),
    liveMiB,
  };
}

/** Measures the pause and the memory of resharding. */
export async function benchReshard({ size }: BenchOptions): Promise<Report> {
  const rows: Report["rows"][number][] = [];
  for (const sessions of [Math.round(size / 10), size]) addRows(rows, await measure(sessions));
  const titles = {
    sessions: "sessions",
    pause: "pause, s",
    estimate: "its estimate, s",
    queryPause: "pause of an index, s",
    failed: "failed calls",
    backup: "backup, s",
    restore: "restore, s",
    times: "pause to both",
    liveMiB: "a host's live MiB",
  };
  return {
    bench: "reshard",
    what: "three hosts and a client on one machine and disk; one run each",
    columns: Object.entries(titles).map(([key, title]) => ({ key, title })),
    rows,
  };
}

if (import.meta.main) await runBenches([benchReshard], { takesMinutes: 3 });
