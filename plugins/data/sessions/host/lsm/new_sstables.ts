/** Builds the SSTables of a flush and of a merge. */
import { hashText } from "@mycnet/protocols/balancing";
import type { StoredWrite } from "../checksums.ts";
import { inKeyOrder, sortable } from "../row_order.ts";
import { encodeRows, RowCursor } from "./block.ts";
import { MergeCursor } from "./merge_cursor.ts";
import { inputOf, type Merge, type Partition, partitionBytes } from "./partition.ts";
import { type NewSstable, SstableBuilder } from "./sstable_builder.ts";
import type { LsmTree } from "./tree.ts";

/** Returns the SSTables that add writes with distinct keys to a tree. */
export function flushed(tree: LsmTree, writes: readonly StoredWrite[]): NewSstable[] {
  const groups = Map.groupBy(inKeyOrder(writes), (it) => tree.partitions[tree.partitionAt(it.key)]);
  return Array.from(groups, ([partition, group]) => flushedTo(partition, group)).flat();
}

function flushedTo(partition: Partition, writes: readonly StoredWrite[]): NewSstable[] {
  // A row that was created and deleted between two flushes needs no tombstone.
  const needed = writes.filter((it) => it.value !== undefined || mayHave(partition, it.key));
  if (needed.length === 0) return [];
  const block = encodeRows(needed);
  const cursor = RowCursor.over(block);
  const next = () => cursor.next() ? cursor : undefined;
  if (sortable(needed[0].key) <= partition.lastOrder) {
    return build(partition.low, next, Infinity);
  }
  // Rows that are loaded in order become new partitions, and are never merged.
  const low = partition.bytes >= partitionBytes / 2 ? needed[0].key : partition.low;
  return build(low, next, evenShare(block.length));
}

function mayHave({ sstables }: Partition, key: string): boolean {
  const hash = hashText(key);
  return sstables.some((it) => it.mayHave(hash));
}

/** Returns the output of a merge. Its input should be pinned. */
export function merged(merge: Merge): NewSstable[] {
  const { partition, count } = merge;
  const rows = new MergeCursor(inputOf(merge), "");
  if (count < partition.sstables.length) {
    return build(partition.low, () => rows.next(), Infinity);
  }
  // With nothing older left, tombstones can go, and the partition can be split.
  const maxBytes = partition.bytes > partitionBytes ? evenShare(liveBytes(partition)) : Infinity;
  return build(partition.low, () => rows.nextLive(), maxBytes);
}

function liveBytes({ sstables }: Partition): number {
  const rows = new MergeCursor(sstables, "");
  let bytes = 0;
  for (let row = rows.nextLive(); row !== undefined; row = rows.nextLive()) {
    bytes += row.end - row.start;
  }
  return bytes;
}

/** Returns the size of the fewest equal partitions that hold so many bytes. */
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
