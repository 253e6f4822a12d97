/** The writes of a shard that wait for a flush. */
import type { Row } from "@mycnet/protocols/sessions";
import { findInBlock, RowCursor, searchKey } from "./lsm/block.ts";
import { sizeOfRow } from "./row_order.ts";

/** The latest write of each key. The blocks of a restore stay encoded for as long as they can. */
export class Memtable {
  /** The estimated memory that it takes. */
  bytes = 0;
  readonly #rows = new Map<string, Row>();
  /** The oldest first. They are newer than `#rows`. */
  #blocks: Uint8Array[] = [];

  get(key: string): Row | undefined {
    if (this.#blocks.length === 0) return this.#rows.get(key);
    const wanted = searchKey(key);
    for (const block of this.#blocks.toReversed()) {
      const found = findInBlock(block, wanted);
      if (found !== undefined) return found.row(key);
    }
    return this.#rows.get(key);
  }

  has(key: string): boolean {
    return this.get(key) !== undefined;
  }

  /** Returns the write that it replaces. */
  set(row: Row): Row | undefined {
    if (this.#blocks.length > 0) this.decodeBlocks();
    const before = this.#rows.get(row.key);
    this.#rows.set(row.key, row);
    this.bytes += sizeOfRow(row) - (before === undefined ? 0 : sizeOfRow(before));
    return before;
  }

  /** Adds sorted rows without tombstones. */
  addBlock(block: Uint8Array): void {
    this.#blocks.push(block);
    this.bytes += block.length;
  }

  /** Adds the writes of a newer memtable. */
  addAll(newer: Memtable): void {
    for (const row of newer.#rows.values()) this.set(row);
    for (const block of newer.#blocks) this.addBlock(block);
  }

  /** Returns all writes, in no order. */
  values(): IteratorObject<Row> {
    this.decodeBlocks();
    return this.#rows.values();
  }

  /** Returns all writes as they are held. The blocks are newer than the rows. */
  parts(): { readonly rows: Row[]; readonly blocks: Uint8Array[] } {
    return { rows: [...this.#rows.values()], blocks: [...this.#blocks] };
  }

  /** Turns the blocks into rows. */
  decodeBlocks(): void {
    const blocks = this.#blocks;
    this.#blocks = [];
    for (const block of blocks) {
      this.bytes -= block.length;
      for (const row of rowsOf(block)) this.set(row);
    }
  }
}

/** Decodes a block without tombstones. */
export function* rowsOf(block: Uint8Array): Generator<Row> {
  const cursor = RowCursor.over(block);
  while (cursor.next()) yield cursor.row()!;
}
