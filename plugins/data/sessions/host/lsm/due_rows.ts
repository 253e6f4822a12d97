/** Reads a tree's rows in the order of their due times, by merging the lists of its SSTables. */
import { type RowCursor, searchKey } from "./block.ts";
import type { Partition } from "./partition.ts";
import type { Sstable } from "./sstable.ts";

/** A row that has a due time. */
export interface DueRow {
  readonly key: string;
  readonly due: number;
}

interface DueList {
  readonly sstable: Sstable;
  /** The SSTables that may have replaced its rows. */
  readonly newer: readonly Sstable[];
  due: number;
  /** Set once the list is read. Most lists are not, since their first row is due later. */
  cursor?: RowCursor;
  hasLiveRow: boolean;
}

/** Yields the live rows that have a due time, the earliest first. */
export function* dueRows(partitions: readonly Partition[]): Generator<DueRow> {
  const lists: DueList[] = [];
  for (const { sstables } of partitions) {
    for (const [at, sstable] of sstables.entries()) {
      if (sstable.firstDue === undefined) continue;
      const newer = sstables.slice(0, at);
      lists.push({ sstable, newer, due: sstable.firstDue.due, hasLiveRow: false });
    }
  }
  lists.sort((a, b) => b.due - a.due);
  while (lists.length > 0) {
    const list = lists.pop()!;
    const cursor = list.cursor ??= list.sstable.seekDue(list.sstable.firstDue!);
    const { key, due } = cursor;
    const wanted = searchKey(key);
    const isLive = !list.newer.some((it) => it.find(wanted) !== undefined);
    const hasMore = cursor.next();
    list.hasLiveRow ||= isLive;
    // A replaced row stays replaced, so later versions of the tree need not check it again.
    if (!list.hasLiveRow) {
      const next = { due: cursor.due, block: cursor.blockNumber, offset: cursor.start };
      list.sstable.firstDue = hasMore ? next : undefined;
    }
    if (hasMore) {
      list.due = cursor.due;
      lists.splice(lists.findLastIndex((it) => it.due > list.due) + 1, 0, list);
    }
    if (isLive) yield { key, due };
  }
}
