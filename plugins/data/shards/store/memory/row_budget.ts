/**
 * The memory that all shards of a host share for unwritten and cached rows.
 *
 * A busy shard may use what idle ones leave. When the budget is exceeded, the largest buffers are
 * released first, since one large write costs less than several small ones. The row cache and the
 * key cache have limits of their own.
 */
import { defaultBudgetBytes } from "../database/database.ts";
import { ExpandedRows } from "./expanded_rows.ts";
import { KeyCacheBudget } from "./key_cache.ts";
import { RowCache } from "./row_cache.ts";

/** Rows in memory that can be given up. */
export interface RowBuffer {
  /** The estimated memory that `release` would free, in bytes. */
  size(): number;
  release(): void;
}

/** The size of the row cache if the memory limit is unknown, and its largest. */
const defaultCacheBytes = 60 * 1024 * 1024;
const maxCacheBytes = 512 * 1024 * 1024;
/** The fraction of a memory limit that the buffers get. The row cache gets the same again. */
const limitShare = 1 / 32;
/** The size of the key cache, relative to that of the row cache. */
const keyCacheShare = 1 / 2;
/**
 * Rows that are rebuilt from patches in the log get less, since reading, rebuilding and storing
 * each makes several copies.
 */
const expandedShare = 1 / 128;
/** The buffers are measured whenever they have grown by this fraction of the budget. */
const slack = 1 / 64;
/**
 * Measuring thousands of buffers is costly, so each buffer adds this many bytes, up to `maxSlack`.
 */
const slackPerBuffer = 256;
const maxSlack = 1 / 8;

/** Keeps the total size of row buffers near a limit. */
export class RowBudget {
  readonly bytes: number;
  /** The size of the row cache, from which those of the other caches are derived. */
  readonly cacheBytes: number;
  readonly cache: RowCache;
  readonly keys: KeyCacheBudget;
  readonly expanded: ExpandedRows;
  readonly #buffers = new Set<RowBuffer>();
  #grownBytes = 0;
  #isReleasing = false;

  constructor(
    bytes: number = defaultBudgetBytes,
    cacheBytes: number = defaultCacheBytes,
    expandedBytes: number = bytes,
  ) {
    this.bytes = bytes;
    this.cacheBytes = cacheBytes;
    this.cache = new RowCache(cacheBytes);
    this.keys = new KeyCacheBudget(cacheBytes * keyCacheShare);
    this.expanded = new ExpandedRows(expandedBytes);
  }

  /** Returns the budget of a node with this memory limit. */
  static within(memoryLimitBytes: number = Infinity): RowBudget {
    const bytes = Math.floor(memoryLimitBytes * limitShare);
    return new RowBudget(
      Math.min(defaultBudgetBytes, bytes),
      bytes === Infinity ? defaultCacheBytes : Math.min(maxCacheBytes, bytes),
      Math.min(defaultBudgetBytes, memoryLimitBytes * expandedShare),
    );
  }

  /** Counts a buffer until it is deleted. */
  add(buffer: RowBuffer): void {
    this.#buffers.add(buffer);
  }

  delete(buffer: RowBuffer): void {
    this.#buffers.delete(buffer);
  }

  /** How much the buffers may grow between two measurements. */
  get #slackBytes(): number {
    const wanted = Math.max(this.bytes * slack, this.#buffers.size * slackPerBuffer);
    return Math.min(wanted, this.bytes * maxSlack);
  }

  /** Notes that a buffer has grown. This may release any buffer. */
  grew(bytes: number): void {
    this.#grownBytes += bytes;
    if (this.#grownBytes < this.#slackBytes || this.#isReleasing) return;
    this.#grownBytes = 0;
    const sizes = Array.from(this.#buffers, (buffer) => ({ buffer, size: buffer.size() }));
    let excess = sizes.reduce((sum, it) => sum + it.size, 0) - this.bytes;
    if (excess <= 0) return;
    this.#isReleasing = true; // Releasing one buffer may move its rows into another.
    try {
      for (const { buffer, size } of sizes.sort((a, b) => b.size - a.size)) {
        buffer.release();
        excess -= size;
        if (excess <= 0) return;
      }
    } finally {
      this.#isReleasing = false;
    }
  }
}
