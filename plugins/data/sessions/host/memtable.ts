/** The writes of a shard that wait for a flush. */
import type { Row } from "@mycnet/protocols/sessions";
import { findInBlock, RowCursor, searchKey } from "./lsm/block.ts";
import {
  groupOfRange,
  groupOfRow,
  type RowRange,
  sizeOfRow,
  sortable,
  sortedRows,
} from "./row_order.ts";

/** A block, with the facts that spare a search or its decoding. */
interface HeldBlock {
  readonly bytes: Uint8Array;
  /** Its first and its last key, as they are compared. */
  readonly first: string;
  readonly last: string;
  readonly hasDueRows: boolean;
}

/** The latest write of each key. The blocks of a restore stay encoded for as long as they can. */
export class Memtable {
  /** The estimated memory that it takes. */
  bytes = 0;
  readonly #rows = new Map<string, Row>();
  /** The oldest first. They are newer than `#rows`. */
  #blocks: HeldBlock[] = [];
  /** The keys of each group. It exists once a group has been read, so backups never pay for it. */
  #groups: Map<string, string[]> | undefined;

  get(key: string): Row | undefined {
    if (this.#blocks.length === 0) return this.#rows.get(key);
    const wanted = searchKey(key);
    for (const block of this.#blocksAround(key).reverse()) {
      const found = findInBlock(block.bytes, wanted);
      if (found !== undefined) return found.row(key);
    }
    return this.#rows.get(key);
  }

  has(key: string): boolean {
    return this.get(key) !== undefined;
  }

  /** Returns the write that it replaces. */
  set(row: Row): Row | undefined {
    if (this.#blocks.length > 0 && this.#blocksAround(row.key).length > 0) this.decodeBlocks();
    const before = this.#rows.get(row.key);
    this.#rows.set(row.key, row);
    if (this.#groups !== undefined && before === undefined) this.#addToGroup(row.key);
    this.bytes += sizeOfRow(row) - (before === undefined ? 0 : sizeOfRow(before));
    return before;
  }

  /** Adds sorted rows without tombstones. */
  addBlock(block: Uint8Array): void {
    if (block.length === 0) return;
    this.#blocks.push(describe(block));
    this.bytes += block.length;
  }

  /** Adds the writes of a newer memtable. */
  addAll(newer: Memtable): void {
    for (const row of newer.#rows.values()) this.set(row);
    for (const block of newer.#blocks) this.addBlock(block.bytes);
  }

  /** Returns all writes, in no order. */
  values(): IteratorObject<Row> {
    this.decodeBlocks();
    return this.#rows.values();
  }

  /** Returns the writes of a range, in order. */
  sorted(range: RowRange): Row[] {
    const group = groupOfRange(range);
    if (group === undefined) return sortedRows(this.values(), range);
    if (this.#groups === undefined) {
      this.#groups = new Map();
      for (const key of this.#rows.keys()) this.#addToGroup(key);
    }
    const keys = this.#groups.get(group);
    return keys === undefined ? [] : sortedRows(keys.map((it) => this.#rows.get(it)!), range);
  }

  /** Returns at least the writes that have a due time, in no order. */
  dueValues(): IteratorObject<Row> {
    if (this.#blocks.some((it) => it.hasDueRows)) return this.values();
    if (this.#blocks.length === 0) return this.#rows.values();
    return this.#rows.values().filter((it) => it.due > 0 && this.get(it.key) === it);
  }

  /** Returns all writes as they are held. The blocks are newer than the rows. */
  parts(): { readonly rows: Row[]; readonly blocks: Uint8Array[] } {
    return { rows: [...this.#rows.values()], blocks: this.#blocks.map((it) => it.bytes) };
  }

  /** Turns the blocks into rows. */
  decodeBlocks(): void {
    const blocks = this.#blocks;
    this.#blocks = [];
    for (const { bytes } of blocks) {
      this.bytes -= bytes.length;
      for (const row of rowsOf(bytes)) this.set(row);
    }
  }

  #addToGroup(key: string): void {
    const group = groupOfRow(key);
    if (group !== undefined) this.#groups!.getOrInsert(group, []).push(key);
  }

  /** Returns the blocks that may have a key, the oldest first. */
  #blocksAround(key: string): HeldBlock[] {
    const order = sortable(key);
    return this.#blocks.filter((it) => it.first <= order && order <= it.last);
  }
}

function describe(bytes: Uint8Array): HeldBlock {
  const cursor = RowCursor.over(bytes);
  cursor.next();
  const first = sortable(cursor.key);
  let hasDueRows = cursor.due > 0;
  while (cursor.next()) hasDueRows ||= cursor.due > 0;
  return { bytes, first, last: sortable(cursor.key), hasDueRows };
}

/** Decodes a block without tombstones. */
export function* rowsOf(block: Uint8Array): Generator<Row> {
  const cursor = RowCursor.over(block);
  while (cursor.next()) yield cursor.row()!;
}
