/**
 * Decides which live queries must be read again after a shard has moved, or notices may have been
 * lost.
 *
 * Reading all their pages from all shards would be a burst of load. Instead, each query sends a
 * digest of the sessions that its page has from these shards, and this host compares that with its
 * own.
 */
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
    // After an error the page counts as changed, and the watcher's own read reports the error.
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
  const sessions = items.slice(0, count).map(([, session]) => session);
  if (digestOf(sessions) !== digest) return false;
  if (items.length === count) return !hasMore;
  // These shards have a further session. It is harmless only if it sorts after the end of a full
  // page.
  if (last === null) return false;
  const [position] = items[count];
  const following = sortable(position);
  return isBackward ? following < sortable(last) : following > sortable(last);
}
