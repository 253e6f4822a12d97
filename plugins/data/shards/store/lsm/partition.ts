/**
 * Decides when the SSTables of a partition are merged (the compaction policy).
 *
 * A merge never leaves its partition. So it takes a few megabytes at any size of the shard, and a
 * range that does not change is not written again. The policy is size-tiered:
 * - The newest SSTables are merged once enough of them have a similar size. They form a _tier_.
 * - All are merged if there are too many, or if they hold much garbage. Garbage is estimated by
 *   comparing the _base_, the SSTables whose keys follow all older ones, with the _overlapping_
 *   rest.
 *
 * A scan reads a block of every SSTable, but a read by key skips most through their Bloom filters.
 * So a partition that is read by key may have more SSTables, and is rewritten less often.
 */
import { score } from "@mycnet/protocols/balancing";
import { recordRows, sortable } from "../../rows/row_order.ts";
import type { Sstable } from "./sstable.ts";

/** A partition with more live rows than this is split when it is merged, in bytes. */
export const partitionBytes: number = 2 * 1024 * 1024;
/**
 * The fewest SSTables in a tier that is merged. A higher number slows reads, a lower one writes.
 */
const tierWidth = 10;
/**
 * A tier with more than this share of its partition may wait for the next merge of all SSTables.
 */
const maxTierShare = 1 / 4;
/** Fewer outdated bytes are not worth a merge. */
const minGarbageBytes = 64 * 1024;
/** Bounds the tombstones that a scan has to skip in one partition. */
const maxDeletions = 2048;
/** With this many SSTables, all are merged whatever their sizes. */
const maxSstables = { scanned: 20, readByKey: 45 } as const;
/** Rows have shrunk if they have less than this fraction of their former size. */
const shrunkShare = 3 / 4;
/**
 * Updates that keep the size of their rows always leave at least this fraction of a partition live.
 */
const minLiveShare = 1 / 3;
/** The partitions that start before this key hold the records. */
const { before: endOfRecords } = recordRows;

/** An immutable stack of SSTables. Its keys range from `low` to the next partition's `low`. */
export class Partition {
  readonly low: string;
  /** `low` in a form that `<` orders as the stored keys are. */
  readonly order: string;
  /** The newest first. */
  readonly sstables: readonly Sstable[];
  readonly bytes: number;
  /** `sortable` of its last key, or "" if it is empty. */
  readonly lastOrder: string;
  /** The size of its live rows, once they have been measured. */
  liveBytes: number | undefined;
  /** With fewer live bytes than this, a merge is worthwhile. */
  readonly #minLiveBytes: number;
  /** The rows and tombstones that may each replace an older row. */
  readonly #overlappingRows: number;
  readonly #hasMuchGarbage: boolean;
  /** The newest SSTables, if enough of them have a similar size. */
  readonly #tier: { readonly count: number; readonly bytes: number };

  constructor(low: string, sstables: readonly Sstable[]) {
    this.low = low;
    this.order = sortable(low);
    this.sstables = sstables;
    const layers = layersOf(sstables);
    const { base, overlapping } = layers;
    this.lastOrder = layers.lastOrder;
    this.bytes = base.bytes + overlapping.bytes;
    this.#hasMuchGarbage = hasManyOldVersions(sstables, layers) || hasManyDeletions(layers);
    this.#tier = newestTier(sstables);
    // Ordinary updates leave about the base alive. Much less means that large rows have gone.
    const expectedBytes = Math.max(shrunkShare * base.bytes, minLiveShare * this.bytes);
    this.#minLiveBytes = Math.min(expectedBytes, this.bytes - minGarbageBytes);
    this.#overlappingRows = overlapping.rows;
  }

  /**
   * True if so little of the partition may be live that a merge pays. Until `liveBytes` is
   * measured, it assumes the worst: that each overlapping row has replaced one of the largest.
   */
  get mayBeSparse(): boolean {
    if (this.liveBytes !== undefined) return this.liveBytes < this.#minLiveBytes;
    const largest = Math.max(
      0,
      ...this.sstables.map((it) => it.largestRowBytes ?? it.summary.bytes),
    );
    const leastLiveBytes = Math.max(0, this.bytes - this.#overlappingRows * largest);
    return leastLiveBytes < this.#minLiveBytes;
  }

  /**
   * Returns how many of the newest SSTables should be merged now, or 0 if no merge is due.
   * @param isReadByKey true if the shard's records are seldom scanned.
   */
  dueMerge(isReadByKey: boolean): number {
    const all = this.sstables.length;
    // Only records are read by key. The partitions of other rows are scanned in any shard.
    const use = isReadByKey && this.order < endOfRecords ? "readByKey" : "scanned";
    if (this.#hasMuchGarbage || all >= maxSstables[use]) return all;
    const { count, bytes } = this.#tier;
    // A large tier would soon be written again by the merge of all, and reads by key can wait for
    // that.
    const isLargeTier = count < all && bytes > maxTierShare * this.bytes;
    return use === "readByKey" && isLargeTier ? 0 : count;
  }

  /** True if merges have fallen so far behind that writes must wait for them. */
  get isOverfull(): boolean {
    return this.sstables.length >= maxSstables.readByKey + tierWidth;
  }
}

/** A merge of the newest `count` SSTables of a partition. */
export interface Merge {
  readonly partition: Partition;
  readonly count: number;
}

/** Returns the SSTables that a merge replaces. */
export function inputOf({ partition, count }: Merge): Sstable[] {
  return partition.sstables.slice(0, count);
}

/**
 * Returns the merges that are most due, with about one partition's size of input. A flush of a
 * large shard adds a few rows to each of a thousand partitions, so single merges would fall behind.
 */
export function urgentMerges(partitions: readonly Partition[], isReadByKey: boolean): Merge[] {
  const due = partitions.filter((it) => it.dueMerge(isReadByKey) > 0);
  const merges: Merge[] = [];
  let bytes = 0;
  for (const partition of due.sort((a, b) => b.sstables.length - a.sstables.length)) {
    const merge = { partition, count: partition.dueMerge(isReadByKey) };
    for (const { summary } of inputOf(merge)) bytes += summary.bytes;
    if (merges.length > 0 && bytes > partitionBytes) break;
    merges.push(merge);
  }
  return merges;
}

/** A partition's SSTables, added up by whether they may replace older rows. */
interface Layers {
  readonly base: { bytes: number; rows: number };
  readonly overlapping: { bytes: number; rows: number };
  deletions: number;
  lastOrder: string;
}

/** From the oldest on, SSTables with the keys a-f, g-k and c-h are base, base and overlapping. */
function layersOf(sstables: readonly Sstable[]): Layers {
  const layers: Layers = {
    base: { bytes: 0, rows: 0 },
    overlapping: { bytes: 0, rows: 0 },
    deletions: 0,
    lastOrder: "",
  };
  for (const { summary } of sstables.toReversed()) {
    const followsAllOlder = sortable(summary.first) > layers.lastOrder;
    const layer = followsAllOlder ? layers.base : layers.overlapping;
    layer.bytes += summary.bytes;
    layer.rows += summary.rows;
    layers.deletions += summary.deletions;
    if (sortable(summary.last) > layers.lastOrder) layers.lastOrder = sortable(summary.last);
  }
  return layers;
}

/** True if the base has been written over once or twice, or replaced by much smaller rows. */
function hasManyOldVersions(sstables: readonly Sstable[], { base, overlapping }: Layers): boolean {
  if (base.bytes + overlapping.bytes < 2 * minGarbageBytes) return false;
  const isRewritten = overlapping.bytes >= mergeRatioOf(sstables) * base.bytes;
  return isRewritten || hasShrunk(sstables, base.rows);
}

/** True if there are tombstones for a quarter of the base's rows, or `maxDeletions` of them. */
function hasManyDeletions({ deletions, base }: Layers): boolean {
  return deletions > 0 && deletions >= Math.min(maxDeletions, base.rows / 4);
}

/**
 * Returns the ratio of overlapping to base bytes at which a partition is merged. It is a
 * pseudo-random number from 1 to 2, or uniform updates would make all partitions due at the same
 * moment.
 */
function mergeRatioOf(sstables: readonly Sstable[]): number {
  return 1 + score(sstables.at(-1)?.id ?? 0, 0) / 2 ** 32;
}

/** True if the latest `baseRows` rows are on average much smaller than the older ones. */
function hasShrunk(sstables: readonly Sstable[], baseRows: number): boolean {
  const newer = { bytes: 0, rows: 0 };
  const older = { bytes: 0, rows: 0 };
  for (const { summary } of sstables) {
    const total = newer.rows < baseRows ? newer : older;
    total.bytes += summary.bytes;
    total.rows += summary.rows;
  }
  return older.rows > 0 && newer.bytes / newer.rows < shrunkShare * older.bytes / older.rows;
}

/** Measures the newest SSTables up to the first much larger one, if they are enough for a merge. */
function newestTier(sstables: readonly Sstable[]): { count: number; bytes: number } {
  let count = 0;
  let bytes = 0;
  for (const { summary } of sstables) {
    const isMuchLarger = count > 0 && summary.bytes > 3 * bytes / count;
    if (isMuchLarger) break;
    count++;
    bytes += summary.bytes;
  }
  return count >= tierWidth ? { count, bytes } : { count: 0, bytes: 0 };
}
