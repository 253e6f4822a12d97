/**
 * Records of 256 bytes that are on disk when their writer is told so, beside the disk itself.
 *
 *     deno run -A bench/journal.ts [--seconds 3] [--inflight 1,256] [--json]
 *
 * Beside it a loop of write and fdatasync into a file that has its blocks, with as much in one write as
 * the writers have under way, by calls that stop the program. The folder for temporary files must be on
 * a disk.
 */
import { join } from "node:path";
import type { Store } from "../core/contracts/store.ts";
import { createHost } from "../core/kernel/real_host.ts";
import { Journal } from "../plugins/shared/journal/journal.ts";
import filePlugin from "../plugins/cluster/storage/file.ts";
import { tempFolder } from "../tests/harness/processes.ts";
import { testSettings } from "../tests/harness/settings.ts";
import { startPlugin } from "../tests/harness/start_plugin.ts";
import type { BenchOptions } from "./lib/options.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, quantile, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";

const recordBytes = 256;
/** Where the raw loop begins again from the start of its file. */
const rawFileBytes = 8 * 1024 * 1024;

interface Round {
  readonly perSecond: number;
  readonly p50Us: number;
  readonly p99Us: number;
}

/** Measures both. */
export async function benchJournal({ seconds, rounds, inFlight }: BenchOptions): Promise<Report> {
  await using folder = await tempFolder();
  const needs = { settings: testSettings({ stateDir: folder.path }) };
  await using started = await startPlugin<Store>(filePlugin, { needs });
  await using journal = await Journal.open(started.value, createHost(), {
    name: "bench",
    remedy: "Begin anew.",
    replay: () => {},
    summary: () => new Uint8Array(),
  });
  using raw = await Deno.open(join(folder.path, "raw"), { write: true, create: true });
  await raw.write(new Uint8Array(rawFileBytes));
  await raw.sync();
  const ms = seconds * 1000 / rounds;
  const rows: Report["rows"][number][] = [];
  for (const writers of inFlight) {
    const { ours, disk } = await alternate(rounds, {
      ours: () => append(journal, writers, ms),
      disk: () => Promise.resolve(writeRaw(raw, writers, ms)),
    });
    const rate = (of: readonly Round[]) => of.map((it) => it.perSecond);
    addRows(rows, {
      writers,
      perSecond: median(rate(ours)),
      raw: median(rate(disk)),
      ofRaw: ratioOfMedians(rate(ours), rate(disk)),
      p50: median(ours.map((it) => it.p50Us)),
      p99: median(ours.map((it) => it.p99Us)),
    });
    await journal.drop(journal.segment);
  }
  return {
    bench: "journal",
    what: `durable records of ${recordBytes} bytes, each writer waiting for its last one`,
    columns: [
      { key: "writers", title: "writers" },
      { key: "perSecond", title: "records/s" },
      { key: "raw", title: "write and fdatasync" },
      { key: "ofRaw", title: "of that" },
      { key: "p50", title: "p50, µs" },
      { key: "p99", title: "p99, µs" },
    ],
    rows,
  };
}

async function append(journal: Journal, writers: number, ms: number): Promise<Round> {
  const record = new Uint8Array(recordBytes).fill(7);
  const took: number[] = [];
  const begin = performance.now();
  const write = async () => {
    for (let from = begin; from - begin < ms;) {
      journal.append(record);
      await journal.synced();
      const now = performance.now();
      took.push((now - from) * 1000);
      from = now;
    }
  };
  await Promise.all(Array.from({ length: writers }, write));
  return roundOf(took, begin);
}

function writeRaw(file: Deno.FsFile, writers: number, ms: number): Round {
  const bytes = new Uint8Array(recordBytes * writers).fill(7);
  const took: number[] = [];
  const begin = performance.now();
  let at = 0;
  file.seekSync(0, Deno.SeekMode.Start);
  for (let from = begin; from - begin < ms;) {
    if ((at += bytes.length) > rawFileBytes) {
      file.seekSync(0, Deno.SeekMode.Start);
      at = bytes.length;
    }
    file.writeSync(bytes);
    file.syncDataSync();
    const now = performance.now();
    for (let i = 0; i < writers; i++) took.push((now - from) * 1000);
    from = now;
  }
  return roundOf(took, begin);
}

function roundOf(took: readonly number[], begin: number): Round {
  return {
    perSecond: took.length / (performance.now() - begin) * 1000,
    p50Us: quantile(took, 0.5),
    p99Us: quantile(took, 0.99),
  };
}

if (import.meta.main) await runBenches([benchJournal], { takesMinutes: 1 });
