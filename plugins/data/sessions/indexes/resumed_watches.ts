/** Takes over live queries for some shards, after a move or after notices may have been lost. */
import { checkServing } from "../../shards/primary/primary.ts";
import type { QueryStep } from "../../shards/queries/query_scheduler.ts";
import { sortable } from "../../shards/rows/row_order.ts";
import { digestOf } from "./pages.ts";
import type { IndexedPrimary } from "./primary_indexes.ts";
import type { ResumedWatch } from "./requests.ts";
import { readPage } from "./shard_pages.ts";
import { onPrimaries } from "./shard_queries.ts";

/** Returns the ids of the watches whose pages differ from these shards. */
export async function findChanged(
  primaries: readonly IndexedPrimary[],
  watches: readonly ResumedWatch[],
  step: QueryStep,
): Promise<number[]> {
  primaries.forEach(checkServing);
  const changed: number[] = [];
  await Promise.all(watches.map(async (it) => {
    // The watcher's own read reports an error.
    const isSame = await step(() => isUnchanged(primaries, it, step).catch(() => false));
    if (!isSame) changed.push(it.watch.id);
  }));
  // After another move, the sender asks the next primary instead of reading every page.
  primaries.forEach(checkServing);
  return changed;
}

async function isUnchanged(
  primaries: readonly IndexedPrimary[],
  watch: ResumedWatch,
  step: QueryStep,
): Promise<boolean> {
  const { last, isBackward, count, digest } = watch;
  const open = onPrimaries(primaries);
  const { items, hasMore } = await readPage(open, { ...watch, limit: count + 1 }, step);
  if (digestOf(items.slice(0, count).map((it) => it[1])) !== digest) return false;
  if (items.length === count) return !hasMore;
  if (last === null) return false;
  const following = sortable(items[count][0]);
  return isBackward ? following < sortable(last) : following > sortable(last);
}
