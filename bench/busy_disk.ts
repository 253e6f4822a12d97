/**
 * Whether a group keeps its leader while files are copied on the disk of all three voters.
 *
 *     deno run -A bench/busy_disk.ts [--minutes 3] [--json]
 *
 * A file of 512 MiB is copied and synced again and again, with two seconds in between, while a client
 * writes ten times a second. The folder for temporary files must be on a disk.
 */
import { randomBytes } from "node:crypto";
import { join } from "node:path";
import { startOurs } from "./coordination.ts";
import { delay } from "./lib/delay.ts";
import type { BenchOptions } from "./lib/options.ts";
import type { Report } from "./lib/report.ts";
import { quantile } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";
import type { Settled } from "./programs/coordination.ts";

/** Measures it. @param fileMiB the size of what is copied. */
export async function benchBusyDisk({ minutes }: BenchOptions, fileMiB = 512): Promise<Report> {
  await using stack = new AsyncDisposableStack();
  const { client, folder } = await startOurs(stack);
  const [source, copy] = [join(folder, "source"), join(folder, "copy")];
  await Deno.writeFile(source, randomBytes(fileMiB << 20));
  const { term } = await client.ask<Settled>("settled");
  const endMs = performance.now() + minutes * 60_000;
  const repeat = async (pauseMs: number, work: () => Promise<unknown>) => {
    const took: number[] = [];
    for (let startMs; (startMs = performance.now()) < endMs; await delay(pauseMs)) {
      await work();
      took.push(performance.now() - startMs);
    }
    return took;
  };
  const [writes, copies] = await Promise.all([
    repeat(100, () => client.ask("write")),
    repeat(2000, async () => {
      await Deno.copyFile(source, copy);
      using file = await Deno.open(copy);
      await file.sync();
    }),
  ]);
  const row = {
    "GiB copied": copies.length * fileMiB / 1024,
    "new terms": (await client.ask<Settled>("settled")).term - term,
    "writes": writes.length,
    "p50 ms": quantile(writes, 0.5),
    "p99 ms": quantile(writes, 0.99),
    "most ms": writes.reduce((a, b) => Math.max(a, b)),
  };
  return {
    bench: "busy_disk",
    what: `three voters and a client, while files are copied on their disk for ${minutes} minutes`,
    columns: Object.keys(row).map((key) => ({ key, title: key })),
    rows: [row],
  };
}

if (import.meta.main) await runBenches([(options) => benchBusyDisk(options)], { takesMinutes: 4 });
