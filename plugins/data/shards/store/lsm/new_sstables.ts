/**
 * Builds the SSTables that a flush or a merge adds to a tree. Rows are copied as bytes, without
 * being decoded. Each partition is named by its first possible key, `low`. An SSTable never spans
 * two, so the rows are cut at their bounds. An SSTable with a new `low` starts a new partition.
 *
 * A flush sorts its rows into one run (`oneRun`), cuts that by partition (`byPartition`), and
 * builds each part (`buildForPartition`). A `maxBytes` of Infinity means that the rows must stay in
 * one partition, because older SSTables of it may have the same keys or a split follows.
 */
import { hashText } from "@mycnet/protocols/balancing";
import { encodeUtf8 } from "@mycnet/protocols/utf8";
import type { StoredWrite } from "../database/checksums.ts";
import { inKeyOrder, sortable } from "../../rows/row_order.ts";
import { encodeRows, RowCursor } from "./block.ts";
import { MergeCursor, type SortedRun } from "./merge_cursor.ts";
import { inputOf, type Merge, type Partition, partitionBytes } from "./partition.ts";
import { type NewSstable, SstableBuilder } from "./sstable_builder.ts";
import type { LsmTree } from "./tree.ts";

/**
 * Returns the SSTables that add writes with distinct keys to a tree.
 * @param blocks sorted rows that are newer than the writes, the oldest first.
 */
export function buildFlush(
  tree: LsmTree,
  writes: Iterable<StoredWrite>,
  blocks: readonly Uint8Array[] = [],
): NewSstable[] {
  // A row that was created and deleted between two flushes needs no tombstone.
  const needed = [...writes].filter((it) => it.value !== undefined || mayHave(tree, it.key));
  const written = encodeRows(inKeyOrder(needed));
  const parts = byPartition(tree, oneRun([written, ...blocks]));
  const built = [...parts].flatMap(([partition, rows]) => buildForPartition(partition, rows));
  // Free the buffer now that its rows are copied. The garbage collector would let many pile up.
  if (written.buffer instanceof ArrayBuffer) written.buffer.transfer(0);
  return built;
}

/** False if the Bloom filters show that no SSTable has a key. */
function mayHave(tree: LsmTree, key: string): boolean {
  const hash = hashText(key);
  return tree.partitions[tree.partitionAt(key)].sstables.some((it) => it.mayHave(hash));
}

/**
 * Returns the newest version of each row, as blocks in key order that do not overlap.
 * @param blocks the oldest first.
 */
function oneRun(blocks: readonly Uint8Array[]): Uint8Array[] {
  const filled = blocks.filter((it) => it.length > 0);
  if (filled.length < 2) return filled;
  // The blocks of a restore seldom overlap, and then their rows need not be copied.
  const bounds = filled.map(boundsOf).sort((a, b) => a.first.compare(b.first));
  const overlap = bounds.some((it, at) => at > 0 && it.first.compare(bounds[at - 1].last) <= 0);
  return overlap ? [mergeBlocks(filled)] : bounds.map((it) => it.first.block);
}

/** Returns cursors at the first and the last row of a block. */
function boundsOf(block: Uint8Array): { first: RowCursor; last: RowCursor } {
  const first = RowCursor.over(block);
  first.next();
  const last = RowCursor.over(block);
  while (last.next()) {
    // At the end, the cursor stays on the last row.
  }
  return { first, last };
}

/** Returns one block with the newest version of each row. @param blocks the oldest first. */
function mergeBlocks(blocks: readonly Uint8Array[]): Uint8Array {
  const runs = blocks.map((block, id): SortedRun => {
    const cursor = RowCursor.over(block);
    return { id, seek: () => cursor.next() ? cursor : undefined };
  });
  const merged = new Uint8Array(totalLength(blocks));
  const rows = new MergeCursor(runs, "");
  let length = 0;
  for (let row = rows.next(); row !== undefined; row = rows.next()) {
    merged.set(row.block.subarray(row.start, row.end), length);
    length += row.end - row.start;
  }
  return merged.subarray(0, length);
}

/** Cuts consecutive blocks at the bounds of the tree's partitions. */
function byPartition(tree: LsmTree, blocks: readonly Uint8Array[]): Map<Partition, Uint8Array[]> {
  const parts = new Map<Partition, Uint8Array[]>();
  for (const block of blocks) {
    for (const [partition, part] of partsOf(tree, block)) {
      parts.getOrInsert(partition, []).push(part);
    }
  }
  return parts;
}

function* partsOf(tree: LsmTree, block: Uint8Array): Generator<[Partition, Uint8Array]> {
  const cursor = RowCursor.over(block);
  let hasRow = cursor.next();
  while (hasRow) {
    const { start, key } = cursor;
    const at = tree.partitionAt(key);
    const following = tree.partitions.at(at + 1);
    if (following === undefined) {
      yield [tree.partitions[at], block.subarray(start)];
      return;
    }
    const end = encodeUtf8(following.low);
    while (hasRow && cursor.compareKey(end) < 0) hasRow = cursor.next();
    yield [tree.partitions[at], block.subarray(start, hasRow ? cursor.start : block.length)];
  }
}

/** Returns the SSTables for the new rows of one partition. */
function buildForPartition(partition: Partition, blocks: readonly Uint8Array[]): NewSstable[] {
  const cursor = new RowCursor((at) => blocks[at], 0, blocks.length);
  const next = () => cursor.next() ? cursor : undefined;
  const first = RowCursor.over(blocks[0]);
  first.next();
  const overlapsOlderRows = sortable(first.key) <= partition.lastOrder;
  if (overlapsOlderRows) return build(partition.low, next, Infinity);
  // These rows follow all older ones, as in a bulk load. They form new partitions, and need no
  // merge.
  const isHalfFull = partition.bytes >= partitionBytes / 2;
  const low = isHalfFull ? first.key : partition.low;
  return build(low, next, evenShare(totalLength(blocks)));
}

/** Returns the output of a merge. The blocks of its input should be in memory. */
export function buildMerge(merge: Merge): NewSstable[] {
  const { partition, count } = merge;
  const rows = new MergeCursor(inputOf(merge), "");
  if (count < partition.sstables.length) {
    return build(partition.low, () => rows.next(), Infinity);
  }
  // With nothing older left, tombstones can go, and the partition can be split.
  return build(partition.low, () => rows.nextLive(), Infinity).flatMap(split);
}

/** Cuts an SSTable that is too large for one partition. */
function split(sstable: NewSstable): NewSstable[] {
  const { summary, blocks } = sstable;
  if (summary.bytes <= partitionBytes) return [sstable];
  const cursor = new RowCursor((at) => blocks[at], 0, summary.rowBlocks);
  return build(summary.low, () => cursor.next() ? cursor : undefined, evenShare(summary.bytes));
}

/** Returns the size of each part, when `bytes` are divided evenly into the fewest partitions. */
function evenShare(bytes: number): number {
  return bytes / Math.max(1, Math.ceil(bytes / partitionBytes));
}

/** Copies rows into SSTables. After `maxBytes`, the next row starts a new partition. */
function build(low: string, next: () => RowCursor | undefined, maxBytes: number): NewSstable[] {
  const built: NewSstable[] = [];
  let builder = new SstableBuilder(low);
  for (let row = next(); row !== undefined; row = next()) {
    if (builder.bytes >= maxBytes) {
      built.push(builder.finish());
      builder = new SstableBuilder(row.key);
    }
    builder.add(row);
  }
  if (builder.bytes > 0) built.push(builder.finish());
  return built;
}

function totalLength(blocks: readonly Uint8Array[]): number {
  return blocks.reduce((sum, it) => sum + it.length, 0);
}
