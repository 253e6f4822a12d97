/**
 * Bulk operations on jobs beside one call for each job: three hosts and one client.
 *
 *     deno run -A bench/queue_bulk.ts [--seconds 3] [--json]
 *
 * The large backlog has a third of a million jobs for each of `--seconds`, and the small one a
 * tenth of that. The jobs are delayed, so a retry makes them wait. A second queue runs one job after
 * another throughout.
 */
import { startOurs } from "./coordination.ts";
import type { BenchOptions } from "./lib/options.ts";
import type { Program } from "./lib/program.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { runBenches } from "./lib/run.ts";
import type { BulkResult } from "./programs/queue_bulk.ts";

type Row = Report["rows"][number];
type Cluster = Awaited<ReturnType<typeof startOurs>>;

/** Measures bulk operations. */
export async function benchQueueBulk({ seconds }: BenchOptions): Promise<Report> {
  await using stack = new AsyncDisposableStack();
  const cluster = await startOurs(stack, new URL("./programs/queue_bulk.ts", import.meta.url));
  const jobs = Math.ceil(seconds * 1e6 / 3);
  const small = await measure(cluster, Math.ceil(jobs / 10));
  const large = await measure(cluster, jobs);
  const rows: Row[] = [];
  for (const action of ["retry", "delete"] as const) {
    const { bulk, oneByOne, concurrent, slowestOtherMs } = large.results[action];
    addRows(
      rows,
      rowOf(`${action} of ${jobs} jobs, jobs/s, to one call after another`, bulk, oneByOne),
      rowOf("the same, to 64 calls in flight", bulk, concurrent),
      { what: "ms of the slowest job of another queue meanwhile", ours: slowestOtherMs },
    );
  }
  addRows(
    rows,
    rowOf("peak live MiB of the largest host, to a tenth of the jobs", large.mib, small.mib),
  );
  return {
    bench: "queue_bulk",
    what: "three hosts and a client on one machine and disk",
    columns: ["what", "ours", "baseline", "times"].map((key) => ({ key, title: key })),
    rows,
  };
}

function rowOf(what: string, ours: number, baseline: number): Row {
  return { what, ours, baseline, times: ours / baseline };
}

/** Retries and then deletes a backlog. Also returns the most live memory of a host meanwhile. */
async function measure(
  { client, voters }: Cluster,
  jobs: number,
): Promise<{ results: Record<"retry" | "delete", BulkResult>; mib: number }> {
  for (let added = 0; added < jobs; added += 50_000) {
    await client.ask("fill", Math.min(50_000, jobs - added));
  }
  for (const voter of voters) await voter.ask("peakHeap");
  const retry = await compare(client, "retry");
  const deleted = await compare(client, "delete");
  const peaks = await Promise.all(voters.map((it) => it.ask<number>("peakHeap")));
  return { results: { retry, delete: deleted }, mib: Math.max(...peaks) / 2 ** 20 };
}

async function compare(client: Program, action: "retry" | "delete"): Promise<BulkResult> {
  await client.ask(action);
  while (true) {
    const result = await client.ask<BulkResult | undefined>("result");
    if (result !== undefined) return result;
  }
}

if (import.meta.main) await runBenches([benchQueueBulk], { takesMinutes: 5 });
