/** Cuts sorted rows into the blocks of a new SSTable. */
import { crc32 } from "node:zlib";
import { decodeUtf8 } from "@mycnet/protocols/utf8";
import type { StoredRow } from "../checksums.ts";
import { encodeRows, RowCursor } from "./block.ts";
import { encodeIndex, type IndexedBlock } from "./block_index.ts";
import type { SstableSummary } from "./sstable.ts";

/** Such a block fills two of SQLite's pages. A larger row is a block of its own. */
const blockBytes = 8100;
const noBytes = new Uint8Array();

/** An SSTable that has no ids yet. Its last block is its index. */
export interface NewSstable {
  readonly summary: SstableSummary;
  readonly blocks: readonly Uint8Array[];
}

/** Collects rows in the order of their keys. */
export class SstableBuilder {
  /** The size of the rows so far. */
  bytes = 0;
  readonly #low: string;
  readonly #blocks: IndexedBlock[] = [];
  readonly #hashes: number[] = [];
  readonly #dueRows: StoredRow[] = [];
  #block = noBytes;
  #used = 0;
  #lastKeyStart = 0;
  #lastKeyEnd = 0;
  #deletions = 0;

  /** @param low the start of the SSTable's partition. */
  constructor(low: string) {
    this.#low = low;
  }

  /** Copies the row at a cursor. */
  add(row: RowCursor): void {
    this.#append(row);
    this.bytes += row.end - row.start;
    this.#hashes.push(row.hash);
    if (row.isDeleted) this.#deletions++;
    const { due } = row;
    if (due > 0) {
      this.#dueRows.push({ key: row.key, due, sealed: 0, value: noBytes });
    }
  }

  /** Returns the SSTable, which must have a row. */
  finish(): NewSstable {
    this.#endBlock();
    const rowBlocks = this.#blocks.length;
    const first = RowCursor.over(this.#blocks[0].bytes);
    first.next();
    const last = decodeUtf8(this.#blocks.at(-1)!.lastKey);
    const dueRows = RowCursor.over(encodeRows(this.#dueRows.sort((a, b) => a.due - b.due)));
    while (dueRows.next()) this.#append(dueRows);
    this.#endBlock();
    const index = encodeIndex(this.#blocks, this.#hashes);
    const summary = {
      low: this.#low,
      first: first.key,
      last,
      blocks: this.#blocks.length,
      rowBlocks,
      rows: this.#hashes.length,
      deletions: this.#deletions,
      bytes: this.bytes,
      earliestDue: this.#dueRows[0]?.due ?? 0,
      indexChecksum: crc32(index),
    };
    return { summary, blocks: [...this.#blocks.map((it) => it.bytes), index] };
  }

  #append({ block, start, end, keyStart, keyEnd }: RowCursor): void {
    if (this.#used + end - start > this.#block.length) {
      this.#endBlock();
      this.#block = new Uint8Array(Math.max(blockBytes, end - start));
    }
    this.#block.set(block.subarray(start, end), this.#used);
    this.#lastKeyStart = this.#used + keyStart - start;
    this.#lastKeyEnd = this.#used + keyEnd - start;
    this.#used += end - start;
  }

  #endBlock(): void {
    if (this.#used === 0) return;
    this.#blocks.push({
      bytes: this.#block.subarray(0, this.#used),
      lastKey: this.#block.subarray(this.#lastKeyStart, this.#lastKeyEnd),
    });
    this.#block = noBytes;
    this.#used = 0;
  }
}
