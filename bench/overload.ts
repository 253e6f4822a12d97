/**
 * Three times as many requests as a cluster has time for, of each kind, and what becomes of them.
 *
 *     deno run -A bench/overload.ts [--kinds calls,counts] [--seconds 2] [--json]
 *
 * Three hosts and a client are processes. The capacity is measured first, with a fixed number of
 * requests under way. Then the client makes three times as many for three times `--seconds`, each
 * with a timeout of a second. The first third of that time, in which queues fill, is not counted.
 * Meanwhile a second client makes ten updates a second.
 */
import { startOurs } from "./coordination.ts";
import type { BenchOptions, RequestKind } from "./lib/options.ts";
import type { Program } from "./lib/program.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { runBenches } from "./lib/run.ts";
import type { Offer, Outcomes } from "./programs/overload.ts";

const program = new URL("./programs/overload.ts", import.meta.url);
const loadFactor = 3;
/** The start of a run has a fixed timeout, and may wait for 15 s. Its queues take so long to fill, in ms. */
const startsFillMs = 25_000;

/** Measures a cluster with too much to do. */
export async function benchOverload(options: BenchOptions): Promise<Report> {
  await using stack = new AsyncDisposableStack();
  const { client, startWorker } = await startOurs(stack, program);
  const bystander = await startWorker();
  await client.ask("fill");
  const rows: Report["rows"][number][] = [];
  for (const kind of options.kinds) {
    addRows(rows, await measure(kind, client, bystander, 1000 * options.seconds));
  }
  return {
    bench: "overload",
    what: `${loadFactor} times as many requests as three hosts have time for, with a 1 s timeout ` +
      "(target: 0.8 of the capacity answered)",
    columns: [
      { key: "kind", title: "requests" },
      { key: "capacity", title: "capacity/s" },
      { key: "made", title: "made/s" },
      { key: "kept", title: "of the capacity answered" },
      { key: "refused", title: "% refused" },
      { key: "failed", title: "% failed otherwise" },
      { key: "p99", title: "p99 ms" },
      { key: "bystander", title: "% of another node's updates answered" },
    ],
    rows,
  };
}

async function measure(
  kind: RequestKind,
  client: Program,
  bystander: Program,
  ms: number,
): Promise<Report["rows"][number]> {
  await client.ask("capacity", { kind, ms }); // Cold, it would seem to do less.
  const updates = (skippedMs: number, countedMs: number): Promise<Outcomes> =>
    bystander.ask(
      "offer",
      { kind: "updates", perSecond: 10, skippedMs, countedMs } satisfies Offer,
    );
  // Queries wait for the commits of these updates, so the capacity is measured beside them too.
  const [capacity] = await Promise.all([
    client.ask<number>("capacity", { kind, ms }),
    updates(0, ms),
  ]);
  const skippedMs = kind === "workflows" ? startsFillMs : ms;
  const offer: Offer = { kind, perSecond: loadFactor * capacity, skippedMs, countedMs: 2 * ms };
  const [flood, quiet] = await Promise.all([
    client.ask<Outcomes>("offer", offer),
    updates(offer.skippedMs, offer.countedMs),
  ]);
  const perSecond = (count: number): number => 1000 * count / offer.countedMs;
  const ended = (it: Outcomes): number => Math.max(1, it.answered + it.refused + it.failed);
  return {
    kind,
    capacity: Math.round(capacity),
    made: Math.round(perSecond(flood.made)),
    kept: Number((perSecond(flood.answered) / capacity).toFixed(2)),
    refused: Math.round(100 * flood.refused / ended(flood)),
    failed: Math.round(100 * flood.failed / ended(flood)),
    p99: Math.round(flood.p99Ms),
    bystander: Math.round(100 * quiet.answered / ended(quiet)),
  };
}

if (import.meta.main) {
  await runBenches([benchOverload], { takesMinutes: 3, defaults: { seconds: 2 } });
}
