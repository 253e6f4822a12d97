/**
 * The work of one operation of bench/mixed.ts on a session type, on the client and on all three hosts.
 *
 *     deno run -A bench/mixed_counts.ts [--seconds 3] [--json]
 *
 * Counts include background work, such as leases and merges. A plain call shows what any request costs. Beyond that, a read must decode the state
 * for its handler, and encode it to check that it is unchanged. An update must send two messages for
 * each backup, and each copy must flush its journal.
 */
import { startOurs } from "./coordination.ts";
import type { Round } from "./lib/load.ts";
import type { BenchOptions } from "./lib/options.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { runBenches } from "./lib/run.ts";
import type { WorkCounts } from "./lib/work_counter.ts";

type Row = Report["rows"][number];

function perOperation(processes: readonly WorkCounts[], operations: number): WorkCounts {
  const total = (what: string): number => processes.reduce((sum, it) => sum + it[what], 0);
  return Object.fromEntries(
    Object.keys(processes[0]).map((what) => [what, Number((total(what) / operations).toFixed(1))]),
  );
}

/** @param workloads the name of each row, and its workload. */
async function count(
  workloads: Record<string, string>,
  seconds: number,
): Promise<Row[]> {
  await using stack = new AsyncDisposableStack();
  const program = new URL("./programs/mixed.ts", import.meta.url);
  const argument = { records: 1000, isCounted: true };
  const { client, voters } = await startOurs(stack, program, argument);
  await client.ask("fill");
  const takeCounts = (): Promise<WorkCounts[]> =>
    Promise.all([client, ...voters].map((it) => it.ask<WorkCounts>("counts")));
  const rows: Row[] = [];
  for (const [operation, what] of Object.entries(workloads)) {
    for (const callers of [1, 16]) {
      await takeCounts();
      const load = { what, inFlight: callers, ms: 1000 * seconds };
      const { calls } = await client.ask<Round>("load", load);
      const [ofClient, ...ofHosts] = await takeCounts();
      addRows(rows, { operation, callers, side: "client", ...perOperation([ofClient], calls) });
      addRows(rows, { operation, callers, side: "hosts", ...perOperation(ofHosts, calls) });
    }
  }
  return rows;
}

/** Counts each kind of operation with one caller and with several. */
export async function benchMixedCounts({ seconds }: BenchOptions): Promise<Report> {
  const workloads = { "plain call": "plain", read: "C", page: "page", update: "update" };
  const rows = await count(workloads, seconds);
  return {
    bench: "mixed_counts",
    what: "the work of one operation",
    columns: Object.keys(rows[0]).map((key) => ({ key, title: key })),
    rows,
  };
}

if (import.meta.main) await runBenches([benchMixedCounts], { takesMinutes: 1 });
