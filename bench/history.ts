/**
 * The cost of a history, and the speed of consumers and of bulk operations, which run in a script.
 *
 *     deno run -A bench/history.ts [--seconds 3] [--rounds 4] [--size 200000] [--json]
 *
 * Two clusters of three hosts, one with a history, take random updates of 200-byte sessions from 256
 * callers in turns. A consumer then reads those changes. Live memory is the heap and the buffers after
 * a collection, and is compared with a tenth of `--size`. The mirror's delay is polled in PostgreSQL.
 */
import { freePorts } from "../tests/harness/ports.ts";
import { startOurs } from "./coordination.ts";
import type { Round } from "./lib/load.ts";
import type { Memory } from "./lib/memory.ts";
import type { BenchOptions } from "./lib/options.ts";
import type { Program } from "./lib/program.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";
import { startPeer } from "./sessions.ts";

type Row = Report["rows"][number];

type Pass = { perSecond: number; heldBytes: number };

const mebibyte = 1024 * 1024;

function rowOf(measurement: string, mycnet: number, baseline: number): Row {
  return { measurement, mycnet, baseline, times: mycnet / baseline };
}

async function heldBytes(hosts: readonly Program[]): Promise<number> {
  return median(await Promise.all(hosts.map(async (it) => (await it.ask<Memory>("memory")).held)));
}

/** Measures at a tenth of the size, and then at all of it. */
export async function benchHistory(options: BenchOptions): Promise<Report> {
  await using stack = new AsyncDisposableStack();
  const program = new URL("./programs/history.ts", import.meta.url);
  const { client: plain, voters: plainHosts, startWorker } = await startOurs(stack, program, {
    hasHistory: false,
  });
  const { client, voters, startWorker: startKeptScript } = await startOurs(stack, program, {
    hasHistory: true,
  });
  const script = await startWorker();
  const keptScript = await startKeptScript();
  const load = { what: "update", inFlight: 256, ms: 1000 * options.seconds };
  const rateOf = (it: Program) => async (): Promise<number> =>
    (await it.ask<Round>("load", load)).perSecond;
  const rows: Row[] = [];
  const memories: Record<string, number>[] = [];
  for (const size of [Math.ceil(options.size / 10), options.size]) {
    // Both clusters get the same work first, which decides their caches and their due merges.
    for (const what of ["import", "update"]) await keptScript.ask("bulk", { what, size });
    for (const it of [client, plain]) await it.ask("use", size);
    await client.ask("consume");
    const imported = await script.ask<Pass>("bulk", { what: "import", size });
    const updated = await script.ask<Pass>("bulk", { what: "update", size });
    const rates = await alternate(options.rounds, { kept: rateOf(client), plain: rateOf(plain) });
    const read = await client.ask<Pass>("consume");
    memories.push({
      "a host with history": await heldBytes(voters),
      "a host without": await heldBytes(plainHosts),
      "a consumer": read.heldBytes,
      "an importing script": imported.heldBytes,
      "an updating script": updated.heldBytes,
    });
    addRows(
      rows,
      rowOf(
        `updates/s of ${size} sessions, to those without history`,
        median(rates.kept),
        median(rates.plain),
      ),
      rowOf(
        "a consumer's changes/s, to the best round without history",
        read.perSecond,
        Math.max(...rates.plain),
      ),
      rowOf(
        "imported sessions/s, to updates without history",
        imported.perSecond,
        median(rates.plain),
      ),
      rowOf("bulk updates/s, to updates without history", updated.perSecond, median(rates.plain)),
    );
  }
  for (const [role, bytes] of Object.entries(memories[1])) {
    addRows(
      rows,
      rowOf(
        `live MiB of ${role}, to the smaller size`,
        bytes / mebibyte,
        memories[0][role] / mebibyte,
      ),
    );
  }
  const ports = freePorts(2);
  if (await startPeer(stack, "postgres", options, { ports, sharedBuffers: "256MB" })) {
    const { mirrorMs, updateMs } = await client.ask<{ mirrorMs: number; updateMs: number }>(
      "mirror",
      ports[0],
    );
    addRows(
      rows,
      rowOf("median ms from an answer to its row in PostgreSQL, to one update", mirrorMs, updateMs),
    );
  }
  const columns = Object.keys(rows[0]).map((key) => ({ key, title: key }));
  return { bench: "history", what: "a history and its consumers on three hosts", columns, rows };
}

if (import.meta.main) {
  await runBenches([benchHistory], { takesMinutes: 3, defaults: { size: 200_000, rounds: 4 } });
}
