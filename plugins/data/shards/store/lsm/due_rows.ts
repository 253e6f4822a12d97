/**
 * Reads a tree's rows in the order of their _due times_, at which their timers or expiry must fire.
 *
 * Each SSTable lists its keys by due time. This is a k-way merge of those lists, which skips the
 * rows that a newer SSTable has replaced.
 */
import { type RowCursor, searchKey } from "./block.ts";
import type { Partition } from "./partition.ts";
import type { Sstable } from "./sstable.ts";

/** The most replaced rows that are skipped at once, since their reads block the event loop. */
const maxSkipped = 512;

/**
 * A row that has a due time. Without a key it is a _pause_: the search has skipped many rows, and
 * lets its caller return to the event loop. No later row is due before the pause's `due`.
 */
export interface DueRow {
  readonly key: string | undefined;
  readonly due: number;
}

/** A cursor over one SSTable's due rows. It reads no block until its first row is needed. */
class DueList {
  /** The due time of the current row. */
  due: number;
  /** True once the current row is known not to be replaced. */
  isLive = false;
  readonly #sstable: Sstable;
  readonly #newer: readonly Sstable[];
  #opened: RowCursor | undefined;
  #hasPassedLiveRow = false;

  constructor(sstable: Sstable, newer: readonly Sstable[]) {
    this.#sstable = sstable;
    this.#newer = newer;
    this.due = sstable.firstDue!.due;
  }

  get key(): string {
    return this.#cursor.key;
  }

  /**
   * Skips the current row if a newer SSTable has replaced it. Returns false at a live row or the
   * end.
   */
  skipIfReplaced(): boolean {
    if (this.due === Infinity) return false;
    const key = searchKey(this.key);
    const isReplaced = this.#newer.some((it) => it.find(key) !== undefined);
    if (isReplaced) this.advance();
    else this.isLive = true;
    return isReplaced;
  }

  /** Moves to the next row. At the end, `due` is Infinity. */
  advance(): void {
    const cursor = this.#cursor;
    const hasMore = cursor.next();
    this.#hasPassedLiveRow ||= this.isLive;
    this.isLive = false;
    this.due = hasMore ? cursor.due : Infinity;
    // Replaced rows at the start stay replaced, so later versions of the tree can begin after them.
    if (this.#hasPassedLiveRow) return;
    const position = { due: this.due, block: cursor.blockNumber, offset: cursor.start };
    this.#sstable.firstDue = hasMore ? position : undefined;
  }

  get #cursor(): RowCursor {
    return this.#opened ??= this.#sstable.seekDue(this.#sstable.firstDue!);
  }
}

/**
 * Yields the live rows that have a due time, earliest first. It yields a pause after many skips.
 */
export function* dueRows(partitions: readonly Partition[]): Generator<DueRow> {
  const lists = partitions.flatMap(({ sstables }) =>
    sstables.flatMap((it, at) => it.firstDue ? [new DueList(it, sstables.slice(0, at))] : [])
  );
  // The list with the earliest row is kept last.
  lists.sort((a, b) => b.due - a.due);
  let skipped = 0;
  while (lists.length > 0) {
    const list = lists.pop()!;
    if (list.isLive) {
      yield { key: list.key, due: list.due };
      list.advance();
    }
    // Staying with one list keeps the blocks of its partition in the cache.
    while (list.skipIfReplaced()) {
      skipped++;
      if (skipped % maxSkipped !== 0) continue;
      yield { key: undefined, due: Math.min(list.due, lists.at(-1)?.due ?? Infinity) };
    }
    if (list.due === Infinity) continue;
    // Its live row may be later than another list's, so it goes back to its place in the order.
    lists.splice(lists.findLastIndex((it) => it.due > list.due) + 1, 0, list);
  }
}
