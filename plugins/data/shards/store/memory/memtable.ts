/**
 * A memtable: the committed writes of a shard that wait in memory for a flush.
 *
 * It is a hash map, and sorts keys only when a scan needs them. A restore delivers rows as encoded
 * blocks (replication/bulk_entry.ts). Those stay encoded, so that a flush can store them as they
 * are, unless a write or a scan needs their rows.
 *
 * Two sorted lists of keys are built on first use and then kept current: one for each group, and
 * one of the records.
 */
import type { Row } from "@mycnet/protocols/sessions";
import { findInBlock, RowCursor, searchKey } from "../lsm/block.ts";
import {
  groupOfRange,
  groupOfRow,
  type LiveRow,
  overlay,
  recordMark,
  recordRows,
  type RowRange,
  sortable,
  sortedKeys,
} from "../../rows/row_order.ts";
import { GroupKeys } from "./group_keys.ts";
import { PackedRows } from "./packed_rows.ts";

/** A block of a restore, with the facts that spare a search or its decoding. */
interface RestoredBlock {
  readonly bytes: Uint8Array;
  /** `sortable` of its first and last key. */
  readonly first: string;
  readonly last: string;
  readonly hasDueRows: boolean;
}

/** The latest write of each key. */
export class Memtable {
  readonly #rows = new PackedRows();
  /** Restored blocks, in the order of their arrival. A row in one overrides that in `#rows`. */
  #blocks: RestoredBlock[] = [];
  #blockBytes = 0;
  /** The keys of each group. It exists once a group has been read, so backups never pay for it. */
  #groups: Map<string, GroupKeys> | undefined;
  /** The keys of the records, once they have been scanned. A listing scans them for each page. */
  #sortedRecords: GroupKeys | undefined;

  /** The estimated memory that it takes. */
  get bytes(): number {
    return this.#rows.bytes + this.#blockBytes;
  }

  get hasDeletions(): boolean {
    return this.#rows.hasDeletions;
  }

  get(key: string): Row | undefined {
    return this.#findInBlocks(key)?.row(key) ?? this.#rows.get(key);
  }

  has(key: string): boolean {
    return this.#rows.has(key) || this.#findInBlocks(key) !== undefined;
  }

  /** Adds a write, whose value may be a view. */
  set(row: Row): void {
    // Blocks count as newer than `#rows`, so a block that may have this key is decoded first.
    if (this.#blocks.length > 0 && this.#blocksAround(row.key).length > 0) this.decodeBlocks();
    const isNew = this.#rows.set(row);
    if (!isNew) return;
    if (this.#groups !== undefined) this.#addToGroup(row.key);
    if (this.#sortedRecords !== undefined) this.#addRecord(row.key);
  }

  /**
   * Adds sorted rows without tombstones. None may belong to a group, since a scan of a group skips
   * the blocks. Only indexes have groups, and those are built again after a restore or a resharding.
   */
  addBlock(block: Uint8Array): void {
    if (block.length === 0) return;
    this.#blocks.push(describeBlock(block));
    this.#blockBytes += block.length;
  }

  /** Adds the writes of a newer memtable. */
  addAll(newer: Memtable): void {
    for (const row of newer.#rows.values()) this.set(row);
    for (const block of newer.#blocks) this.addBlock(block.bytes);
  }

  /** Returns all writes, in no order. */
  values(): Row[] {
    this.decodeBlocks();
    return this.#rows.values();
  }

  /** Applies its writes in a range to older rows, which are in the order of the scan. */
  overlay(older: Iterable<LiveRow>, range: RowRange, isBackward: boolean): Generator<LiveRow> {
    return overlay(older, this.writesIn(range, isBackward) ?? [], isBackward);
  }

  /** Returns its writes in a range in the order of a scan, or undefined if it has none. */
  writesIn(range: RowRange, isBackward: boolean): Generator<Row, undefined> | undefined {
    const keys = this.#sortedKeys(range);
    return keys.length === 0 ? undefined : this.#rowsAt(isBackward ? keys.reverse() : keys);
  }

  /** Returns the keys of the writes that have a due time, with that time, in no order. */
  dueTimes(): Iterable<[key: string, due: number]> {
    if (this.#blocks.some((it) => it.hasDueRows)) this.decodeBlocks();
    const { dueTimes } = this.#rows;
    if (this.#blocks.length === 0) return dueTimes;
    return dueTimes.entries().filter(([key]) => this.#findInBlocks(key) === undefined);
  }

  /**
   * Yields the writes that are not in blocks, in no order. They are built only once iteration
   * starts.
   */
  *rows(): Generator<Row> {
    yield* this.#rows.values();
  }

  /** Returns the blocks, the oldest first. They are newer than the rows. */
  blocks(): Uint8Array[] {
    return this.#blocks.map((it) => it.bytes);
  }

  /** Turns the blocks into rows. */
  decodeBlocks(): void {
    const blocks = this.#blocks;
    this.#blocks = [];
    this.#blockBytes = 0;
    for (const { bytes } of blocks) {
      for (const row of rowsOf(bytes)) this.set(row);
    }
  }

  *#rowsAt(keys: readonly string[]): Generator<Row, undefined> {
    for (const key of keys) yield this.#rows.get(key)!;
  }

  #sortedKeys(range: RowRange): string[] {
    const group = groupOfRange(range);
    if (group === undefined) {
      this.decodeBlocks();
      return hasOnlyRecords(range)
        ? this.#recordKeys().between(range)
        : sortedKeys(this.#rows.keys(), range);
    }
    if (this.#groups === undefined) {
      this.#groups = new Map();
      for (const key of this.#rows.keys()) this.#addToGroup(key);
    }
    return this.#groups.get(group)?.between(range) ?? [];
  }

  #recordKeys(): GroupKeys {
    if (this.#sortedRecords === undefined) {
      this.#sortedRecords = new GroupKeys();
      for (const key of this.#rows.keys()) this.#addRecord(key);
    }
    return this.#sortedRecords;
  }

  #addRecord(key: string): void {
    if (key.startsWith(recordMark)) this.#sortedRecords!.add(key);
  }

  #addToGroup(key: string): void {
    const group = groupOfRow(key);
    if (group === undefined) return;
    this.#groups!.getOrInsertComputed(group, () => new GroupKeys()).add(key);
  }

  #findInBlocks(key: string): RowCursor | undefined {
    if (this.#blocks.length === 0) return undefined;
    const wanted = searchKey(key);
    for (const block of this.#blocksAround(key).reverse()) {
      const found = findInBlock(block.bytes, wanted);
      if (found !== undefined) return found;
    }
    return undefined;
  }

  /** Returns the blocks that may have a key, the oldest first. */
  #blocksAround(key: string): RestoredBlock[] {
    const order = sortable(key);
    return this.#blocks.filter((it) => it.first <= order && order <= it.last);
  }
}

function hasOnlyRecords({ after, before }: RowRange): boolean {
  const { after: recordsStart, before: recordsEnd } = recordRows;
  return after.startsWith(recordsStart) && before <= recordsEnd;
}

function describeBlock(bytes: Uint8Array): RestoredBlock {
  const cursor = RowCursor.over(bytes);
  cursor.next();
  const first = sortable(cursor.key);
  let hasDueRows = cursor.due > 0;
  while (cursor.next()) hasDueRows ||= cursor.due > 0;
  return { bytes, first, last: sortable(cursor.key), hasDueRows };
}

/** Decodes a block without tombstones. The values are views of it. */
export function* rowsOf(block: Uint8Array): Generator<Row> {
  const cursor = RowCursor.over(block);
  while (cursor.next()) yield cursor.view()!;
}
