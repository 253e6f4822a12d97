/**
 * One version of a shard's log-structured merge tree (O'Neil et al., 1996), and the reads on it. A
 * flush or a merge makes a new version.
 *
 * Each partition starts at its key `low`, and has its own stack of SSTables, newest first.
 */
import { hashText } from "@mycnet/protocols/balancing";
import type { StoredRow } from "../database/checksums.ts";
import {
  byOrder,
  groupOfRange,
  recordRows,
  type RowRange,
  sortable,
} from "../../rows/row_order.ts";
import { keyBytes, searchKey } from "./block.ts";
import { type DueRow, dueRows } from "./due_rows.ts";
import { Partition } from "./partition.ts";
import type { Sstable, TakeFound } from "./sstable.ts";

const { before: endOfRecords } = recordRows;
/**
 * The starts of the partitions that exist even when they are empty. The second one separates
 * records from other rows, so that records loaded in order always append to their partition.
 */
const fixedLows: readonly string[] = ["", endOfRecords];

/** The most that is read ahead of a scan in one partition, in bytes. */
const maxPrefetchBytes = 512 * 1024;

/** An immutable set of SSTables. */
export class LsmTree {
  /** In the order of their keys. */
  readonly partitions: readonly Partition[];
  /** The rows that `#dueRows` has yielded so far. */
  readonly #earliest: DueRow[] = [];
  #dueRows: Iterator<DueRow> | undefined;

  constructor(partitions: readonly Partition[] = fixedLows.map((it) => new Partition(it, []))) {
    this.partitions = partitions;
  }

  get sstables(): Sstable[] {
    return this.partitions.flatMap((it) => it.sstables);
  }

  /** Returns the version without some SSTables, and with others that are newer than all. */
  with(removed: readonly Sstable[], added: readonly Sstable[]): LsmTree {
    const partitions = new Map(this.partitions.map((it) => [it.low, it]));
    const gone = new Set(removed);
    for (const [low, changed] of Map.groupBy([...removed, ...added], (it) => it.summary.low)) {
      const sstables = [...partitions.get(low)?.sstables ?? [], ...changed]
        .filter((it) => !gone.has(it))
        .sort((a, b) => b.id - a.id);
      if (sstables.length === 0 && !fixedLows.includes(low)) partitions.delete(low);
      else partitions.set(low, new Partition(low, sstables));
    }
    return new LsmTree([...partitions.values()].sort(byOrder));
  }

  /** Returns the position of a key's partition. */
  partitionAt(key: string): number {
    const order = sortable(key);
    let low = 0;
    let high = this.partitions.length - 1;
    while (low < high) {
      const middle = (low + high + 1) >>> 1;
      if (this.partitions[middle].order <= order) low = middle;
      else high = middle - 1;
    }
    return low;
  }

  /** Returns a row, if it exists. */
  row(key: string): StoredRow | undefined {
    const wanted = searchKey(key);
    for (const sstable of this.partitions[this.partitionAt(key)].sstables) {
      const found = sstable.find(wanted);
      if (found !== undefined) return found.row(key);
    }
    return undefined;
  }

  /**
   * Like `row`, but reads in the background and passes a view of the row to `take`. If there is
   * nothing to read, it returns no promise and does not call `take`.
   */
  fetch(key: string, take: TakeFound<StoredRow>): Promise<void> | undefined {
    const wanted = searchKey(key);
    const { sstables } = this.partitions[this.partitionAt(key)];
    // Tries the SSTables from the newest on. A Bloom filter may pass a key that its SSTable lacks,
    // and the search then goes on with the next.
    const fetchFrom = (first: number): Promise<void> | undefined => {
      let at = first;
      while (at < sstables.length && !sstables[at].mayHave(wanted.hash)) at++;
      if (at === sstables.length) return undefined;
      // After a restart no index is cached. Fetching them together saves a round trip for each.
      if (first === 0 && !sstables[at].hasIndex) {
        for (const older of sstables.slice(at + 1)) older.prefetchIndex();
      }
      return sstables[at].fetch(wanted, (found) => {
        if (found === undefined) return fetchFrom(at + 1) ?? take(undefined);
        return take(found === "unknown" ? found : found.view(key));
      });
    };
    return fetchFrom(0);
  }

  /** Caches about `rows` rows at the start of a range, in the background. */
  async prefetch({ after, before }: RowRange, rows: number): Promise<void> {
    const start = keyBytes(after);
    const end = keyBytes(before);
    const first = this.partitionAt(after);
    const last = Math.min(first + 1, this.partitionAt(before));
    // The rows may reach into the next partition.
    for (const { sstables, bytes } of this.partitions.slice(first, last + 1)) {
      const mostRows = Math.max(...sstables.map((it) => it.summary.rows));
      // The same share of each SSTable is read, such that the largest one gives about `rows` rows.
      const share = Math.min(rows / mostRows, maxPrefetchBytes / bytes);
      const haveMore = await Promise.all(sstables.map((it) => it.prefetch(start, end, share)));
      if (haveMore.includes(true)) return;
    }
  }

  /** Returns the SSTables of a partition that may have rows of a range. */
  sstablesIn(partition: number, range: RowRange): Sstable[] {
    const after = sortable(range.after);
    const before = sortable(range.before);
    const group = groupOfRange(range);
    const hash = group === undefined ? undefined : hashText(group);
    return this.partitions[partition].sstables.filter((it) =>
      it.lastOrder > after && it.firstOrder < before && (hash === undefined || it.mayHave(hash))
    );
  }

  /** Estimates the size of a range, with the replaced rows that no merge has removed yet. */
  estimateBytes(range: RowRange): number {
    let bytes = 0;
    const { after, before } = range;
    for (let at = this.partitionAt(after); at <= this.partitionAt(before); at++) {
      for (const sstable of this.sstablesIn(at, range)) bytes += sstable.estimateBytes(range);
    }
    return bytes;
  }

  /**
   * Caches the blocks at which a scan starts, in the background. Returns no promise if all are
   * cached.
   */
  prefetchGroup(range: RowRange, isBackward: boolean): Promise<unknown> | undefined {
    const { after, before } = range;
    const start = isBackward ? before : after;
    const sstables = this.sstablesIn(this.partitionAt(start), range);
    if (sstables.length === 0) return undefined;
    const key = keyBytes(start);
    const reads = sstables.flatMap((it) => it.prefetchAt(key) ?? []);
    return reads.length === 0 ? undefined : Promise.all(reads);
  }

  /**
   * Returns the rows whose timers or expiry are due first, in order. If the search takes too long,
   * the last has no key, and its time is a lower bound for all others. The next call goes on from
   * there.
   */
  earliest(limit: number): DueRow[] {
    this.#dueRows ??= dueRows(this.partitions);
    try {
      while (this.#earliest.length < limit) {
        const { done, value } = this.#dueRows.next();
        if (done) break;
        if (value.key === undefined) return [...this.#earliest, value];
        this.#earliest.push(value);
      }
    } catch (error) {
      // A generator that has thrown would look complete.
      this.#dueRows = undefined;
      this.#earliest.length = 0;
      throw error;
    }
    return this.#earliest.slice(0, limit);
  }
}
