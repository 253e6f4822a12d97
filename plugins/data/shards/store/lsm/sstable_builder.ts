/**
 * Packs sorted rows into the blocks of a new SSTable, and builds its index and summary
 * (sstable.ts).
 *
 * This is the inner loop of flushes and merges, so it saves allocations and copies. Several blocks
 * share one buffer, a _slab_. Rows that are adjacent in their source, a _run_, are copied at once.
 */
import { crc32 } from "node:zlib";
import { hashText } from "@mycnet/protocols/balancing";
import { decodeUtf8 } from "@mycnet/protocols/utf8";
import type { StoredRow } from "../database/checksums.ts";
import { groupedRowsMark, groupOfRow } from "../../rows/row_order.ts";
import { encodeRows, RowCursor } from "./block.ts";
import { encodeIndex, type IndexedBlock } from "./block_index.ts";
import type { SstableSummary } from "./sstable.ts";

/** A block of this size fills one SQLite page, so a lookup is one read. A larger row is alone. */
const blockBytes = 3980;
/**
 * A smaller block takes another row even if it then overflows its page, rather than waste space.
 */
const minBlockBytes = 3000;
/** The largest buffer that blocks share. */
const maxSlabBytes = 128 * 1024;
const groupedRowsByte = groupedRowsMark.charCodeAt(0);
const noBytes = new Uint8Array();

/** An SSTable that has no ids yet. Its last block is its index. */
export interface NewSstable {
  readonly summary: SstableSummary;
  readonly blocks: readonly Uint8Array[];
  readonly largestRowBytes: number;
}

/** Collects rows in the order of their keys. */
export class SstableBuilder {
  /** The size of the rows so far. */
  bytes = 0;
  readonly #low: string;
  readonly #blocks: IndexedBlock[] = [];
  readonly #hashes: number[] = [];
  readonly #groupHashes: number[] = [];
  readonly #dueRows: StoredRow[] = [];
  /** The current block is the part of this buffer from `#start` to `#end`. */
  #slab = noBytes;
  #start = 0;
  #end = 0;
  /**
   * The current block's last rows. They count towards `#end`, but are not copied to the slab yet.
   */
  readonly #run = { source: noBytes as Uint8Array, start: 0, end: 0 };
  /** The position of the current block's last key in the slab. */
  #lastKeyStart = 0;
  #lastKeyEnd = 0;
  #deletions = 0;
  #largestRowBytes = 0;

  /** @param low the start of the SSTable's partition. */
  constructor(low: string) {
    this.#low = low;
  }

  /** Adds the row at a cursor. Its block must not change before `finish`. */
  add(row: RowCursor): void {
    this.#appendToBlock(row);
    const rowBytes = row.end - row.start;
    this.bytes += rowBytes;
    if (rowBytes > this.#largestRowBytes) this.#largestRowBytes = rowBytes;
    this.#hashes.push(row.hash);
    if (row.block[row.keyStart] === groupedRowsByte) this.#addGroup(row.key);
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
    // The keys of the rows with a due time follow in blocks of their own, sorted by that time.
    const dueRows = RowCursor.over(encodeRows(this.#dueRows.sort((a, b) => a.due - b.due)));
    while (dueRows.next()) this.#appendToBlock(dueRows);
    this.#endBlock();
    const index = encodeIndex(this.#blocks, this.#hashes.concat(this.#groupHashes));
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
    const blocks = [...this.#blocks.map((it) => it.bytes), index];
    return { summary, blocks, largestRowBytes: this.#largestRowBytes };
  }

  /**
   * Adds a key's group to the Bloom filter, so that scans of other groups can skip this SSTable.
   */
  #addGroup(key: string): void {
    const group = groupOfRow(key);
    if (group === undefined) return;
    const hash = hashText(group);
    if (hash !== this.#groupHashes.at(-1)) this.#groupHashes.push(hash);
  }

  #appendToBlock({ block, start, end, keyStart, keyEnd }: RowCursor): void {
    const rowBytes = end - start;
    const usedBytes = this.#end - this.#start;
    const mayOverflow = usedBytes < minBlockBytes && rowBytes <= blockBytes;
    if (usedBytes + rowBytes > blockBytes && !mayOverflow) this.#endBlock();
    // A block must lie in one slab, so a new one reserves the most that it can grow to.
    if (this.#end === this.#start) this.#reserve(Math.max(rowBytes, minBlockBytes + blockBytes));
    const run = this.#run;
    // A row that does not directly follow the run in the same source starts a new run.
    if (block !== run.source || start !== run.end) {
      this.#copyRun();
      run.source = block;
      run.start = start;
    }
    run.end = end;
    this.#lastKeyStart = this.#end + keyStart - start;
    this.#lastKeyEnd = this.#end + keyEnd - start;
    this.#end += rowBytes;
  }

  #copyRun(): void {
    const { source, start, end } = this.#run;
    if (end > start) this.#slab.set(source.subarray(start, end), this.#end - (end - start));
    this.#run.start = end;
  }

  /** Makes room for a new block. */
  #reserve(bytes: number): void {
    if (this.#start + bytes <= this.#slab.length) return;
    this.#slab = new Uint8Array(Math.max(bytes, Math.min(maxSlabBytes, 2 * this.bytes)));
    this.#start = 0;
    this.#end = 0;
  }

  #endBlock(): void {
    if (this.#end === this.#start) return;
    this.#copyRun();
    this.#blocks.push({
      bytes: this.#slab.subarray(this.#start, this.#end),
      lastKey: this.#slab.subarray(this.#lastKeyStart, this.#lastKeyEnd),
    });
    this.#start = this.#end;
  }
}
