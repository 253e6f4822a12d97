/**
 * Counts the live rows of a partition without reading most of them.
 *
 * A write does not know whether its row is new, so no counter is stored. But SSTables never change,
 * so a count of an SSTable together with all older ones stays true, and is cached. The next count
 * only looks up the keys of the newer SSTables, to see which of them add or remove a row.
 */
import { Partition } from "./partition.ts";
import type { Sstable } from "./sstable.ts";
import { LsmTree } from "./tree.ts";

/** The live rows of each counted SSTable together with the older ones of its partition. */
const counts = new WeakMap<Sstable, number>();

/** The latest write of a key. */
export interface KeyWrite {
  readonly key: string;
  readonly isDeleted: boolean;
}

/** The reads that a count may need. */
export interface CountReader {
  /** Returns the latest write of each key in some SSTables. */
  writesIn(sstables: readonly Sstable[]): Promise<KeyWrite[]>;
  /** Counts by reading the whole partition. */
  countAll(): Promise<number>;
}

/** Counts the live rows of a partition that has SSTables. No merge may run meanwhile. */
export async function countRows({ sstables }: Partition, reader: CountReader): Promise<number> {
  countFromSummaries(sstables); // This counts at least the oldest, which is the last.
  const firstCounted = sstables.findIndex((it) => counts.has(it));
  const newer = sstables.slice(0, firstCounted);
  const older = sstables.slice(firstCounted);
  const known = counts.get(older[0])!;
  if (newer.length === 0) return known;
  const change = areLookupsCheaper(newer, older)
    ? await changeOfCount(await reader.writesIn(newer), older)
    : undefined;
  const count = change === undefined ? await reader.countAll() : known + change;
  counts.set(sstables[0], count);
  return count;
}

/**
 * Fills in the counts that need no read: an SSTable that starts after all older ones only adds
 * rows.
 */
function countFromSummaries(sstables: readonly Sstable[]): void {
  let older: number | undefined = 0;
  let lastOrder: string | undefined;
  for (const sstable of sstables.toReversed()) {
    const { rows, deletions } = sstable.summary;
    const isAppended = lastOrder === undefined || sstable.firstOrder > lastOrder;
    if (isAppended && older !== undefined) counts.set(sstable, older + rows - deletions);
    older = counts.get(sstable);
    if (lastOrder === undefined || sstable.lastOrder > lastOrder) lastOrder = sstable.lastOrder;
  }
}

/** A lookup reads at most about one block. */
function areLookupsCheaper(newer: readonly Sstable[], older: readonly Sstable[]): boolean {
  const lookups = newer.reduce((sum, it) => sum + it.summary.rows, 0);
  return lookups < older.reduce((sum, it) => sum + it.summary.rowBlocks, 0);
}

/**
 * Returns by how much the writes change the count of `older`. Returns undefined if a block is
 * damaged. The caller then reads the whole partition, which reports the damage.
 */
async function changeOfCount(
  writes: readonly KeyWrite[],
  older: readonly Sstable[],
): Promise<number | undefined> {
  const tree = new LsmTree([new Partition("", older)]);
  // Each live write adds a row, and each write that finds an older row removes that one. So an
  // insert counts +1, an update 0, and a deletion -1.
  let change = writes.filter((it) => !it.isDeleted).length;
  let isDamaged = false;
  await Promise.all(writes.map(({ key }) =>
    tree.fetch(key, (found) => {
      if (found === "unknown") isDamaged = true;
      else if (found !== undefined) change--;
    })
  ));
  return isDamaged ? undefined : change;
}
