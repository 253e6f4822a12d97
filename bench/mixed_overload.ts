/**
 * Three times as much work as a cluster has time for, of nine kinds at once.
 *
 *     deno run -A bench/mixed_overload.ts [--seconds 5] [--limit 512] [--json]
 *
 * Of 45 requests, 10 are calls, 12 puts, 6 gets and 4 topic values, all of 8 KB. The others are 6
 * session updates, 4 jobs, a transaction, the start of a run and a store write. They come from a
 * worker, and then from the three hosts themselves.
 *
 * The capacity is measured first, with a fixed number of requests under way. Then three times as many
 * are made for three times `--seconds`, with the default timeout. The first third of that time is not
 * counted. Meanwhile the worker takes and releases a lock.
 */
import type { BenchOptions } from "./lib/options.ts";
import type { Program } from "./lib/program.ts";
import { addRows } from "./lib/progress.ts";
import type { Report, Row } from "./lib/report.ts";
import { runBenches } from "./lib/run.ts";
import { startCluster } from "./memory_limit.ts";
import type { MixOffer, MixOutcomes, Roles } from "./programs/mixed_overload.ts";

const program = new URL("./programs/mixed_overload.ts", import.meta.url);
const loadFactor = 3;
/** The requests under way while the capacity is measured, from all callers together. */
const inFlight = 384;

/** Measures a cluster with too much of everything to do. */
export async function benchMixedOverload(options: BenchOptions): Promise<Report> {
  await using stack = new AsyncDisposableStack();
  const { hosts, client } = await startCluster(stack, options, program);
  const rows: Row[] = [];
  const changes: string[] = [];
  for (const [from, callers] of [["a worker", [client]], ["the hosts", hosts]] as const) {
    const before = await client.ask<Roles>("roles");
    for (const row of await measure(callers, client, 1000 * options.seconds)) {
      addRows(rows, { from, ...row });
    }
    const after = await client.ask<Roles>("roles");
    const changed = after.shards.filter((it, at) => it !== before.shards[at]).length;
    changes.push(
      `from ${from}, ${after.term - before.term} elections and ${changed} changed shards`,
    );
  }
  return {
    bench: "mixed_overload",
    what: `${loadFactor} times as many requests as three hosts have time for (target: 0.7 of the ` +
      `capacity of each kind answered); ${changes.join("; ")}`,
    columns: [
      { key: "from", title: "from" },
      { key: "kind", title: "requests" },
      { key: "capacity", title: "capacity/s" },
      { key: "made", title: "made/s" },
      { key: "kept", title: "of the capacity answered" },
      { key: "refused", title: "% refused" },
      { key: "failed", title: "% failed otherwise" },
    ],
    rows,
  };
}

async function measure(
  callers: readonly Program[],
  bystander: Program,
  ms: number,
): Promise<Row[]> {
  const askAll = (command: string, input: object) =>
    callers.map((it) => it.ask<MixOutcomes>(command, input));
  const keepBusy = () => total(askAll("keepBusy", { callers: inFlight / callers.length, ms }));
  await keepBusy(); // Cold, it would seem to do less.
  const capacity = await keepBusy();
  const capacityOf = (kind: string): number => 1000 * (capacity[kind]?.answered ?? 0) / ms;
  const perSecond = Object.keys(capacity).reduce((sum, kind) => sum + capacityOf(kind), 0);
  const offer: MixOffer = {
    perSecond: loadFactor * perSecond / callers.length,
    skippedMs: ms,
    countedMs: 2 * ms,
  };
  const flood = await total([...askAll("offer", offer), bystander.ask("takeLocks", offer)]);
  return Object.keys(flood).sort().map((kind) => {
    const { made = 0, answered = 0, overloaded = 0, ...others } = flood[kind];
    const failed = Object.values(others).reduce((sum, it) => sum + it, 0);
    const percent = (count: number): number =>
      Math.round(100 * count / Math.max(1, answered + overloaded + failed));
    const kept = 1000 * answered / offer.countedMs / capacityOf(kind);
    return {
      kind,
      made: Math.round(1000 * made / offer.countedMs),
      refused: percent(overloaded),
      failed: percent(failed),
      ...capacityOf(kind) > 0 &&
        { capacity: Math.round(capacityOf(kind)), kept: Number(kept.toFixed(2)) },
    };
  });
}

async function total(parts: readonly Promise<MixOutcomes>[]): Promise<MixOutcomes> {
  const sum: MixOutcomes = {};
  for (const [kind, counts] of (await Promise.all(parts)).flatMap(Object.entries)) {
    sum[kind] ??= {};
    for (const what of Object.keys(counts)) sum[kind][what] = (sum[kind][what] ?? 0) + counts[what];
  }
  return sum;
}

if (import.meta.main) {
  await runBenches([benchMixedOverload], { takesMinutes: 2, defaults: { seconds: 5, limit: 512 } });
}
