/** Paces the background work on a shard's indexes, so that calls keep most of the host's time. */
import { yieldToEventLoop } from "../../../shared/network/input_budget.ts";
import type { LiveRow, RowRange } from "../../shards/rows/row_order.ts";
import type { ShardIndex } from "./catalog.ts";
import type { ShardIndexes } from "./shard_indexes.ts";

/** Returns an index as it is now, unless the work on it has to stop. */
export function currentIndex(indexes: ShardIndexes, signature: string): ShardIndex | undefined {
  return indexes.isWritable ? indexes.catalog.find(signature) : undefined;
}

/** Waits until a step is committed and the database has room, and lets calls run. */
export async function afterStep({ type, term }: ShardIndexes): Promise<void> {
  await term.answer(null);
  await term.copy.untilRoom();
  await yieldToEventLoop(type.host);
}

/** Yields the rows of a range in steps, while an index stays the same one. */
export async function* stepsOf(
  indexes: ShardIndexes,
  index: ShardIndex,
  range: RowRange,
  count: number,
): AsyncGenerator<LiveRow[]> {
  for (let after = range[0]; currentIndex(indexes, index.spec.signature)?.id === index.id;) {
    const rows = indexes.term.scan([after, range[1]], count).take(count).toArray();
    if (rows.length === 0) return;
    after = rows.at(-1)!.key;
    yield rows;
    if (rows.length < count) return;
    await afterStep(indexes);
  }
}
