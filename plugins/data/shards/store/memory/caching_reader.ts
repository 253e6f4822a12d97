/**
 * One shard's view of the host's row cache (row_cache.ts). It caches only stored rows. Newer
 * versions are in the memtables, which the caller checks first.
 */
import { ChurnMap } from "@mycnet/protocols/churn-map";
import type { Row } from "@mycnet/protocols/sessions";
import type { DecryptedRows } from "../stored/decrypted_rows.ts";
import { archivedRowsMark } from "../../rows/row_order.ts";
import type { RowCache } from "./row_cache.ts";

/** Reads a shard's stored rows through the cache. */
export class CachingReader {
  readonly #cache: RowCache;
  readonly #stored: DecryptedRows;
  /** This shard's id in the cache. Undefined while nothing is cached, as on most backups. */
  #owner: number | undefined;
  /**
   * The background reads in flight, by key. A flush removes those whose results it has outdated.
   */
  #reads = new ChurnMap<string, Promise<void>>();

  constructor(cache: RowCache, stored: DecryptedRows) {
    this.#cache = cache;
    this.#stored = stored;
  }

  /** The number of cached records. */
  get records(): number {
    return this.#owner === undefined ? 0 : this.#cache.countRecords(this.#owner);
  }

  /** True if a row is cached and exists. */
  hasValue(key: string): boolean {
    return this.#owner !== undefined && this.#cache.hasValue(this.#owner, key);
  }

  /** Returns the value of a row, and caches it. */
  get(key: string): Uint8Array | undefined {
    const cached = this.#find(key);
    if (cached !== undefined) return cached.value;
    const value = this.#stored.get(key);
    this.#add({ key, value, due: 0 });
    return value;
  }

  /** Like `get`, but does not cache the row. */
  peek(key: string): Uint8Array | undefined {
    const cached = this.#find(key);
    return cached === undefined ? this.#stored.get(key) : cached.value;
  }

  /** Caches a row in the background. Returns no promise if there is nothing to read. */
  prefetch(key: string): Promise<void> | undefined {
    if (this.#owner !== undefined && this.#cache.touch(this.#owner, key)) return undefined;
    const running = this.#reads.size > 0 ? this.#reads.get(key) : undefined;
    if (running !== undefined) return running;
    const started = this.#stored.fetch(key, (row) => {
      const isOutdated = this.#reads.get(key) !== started;
      if (isOutdated) return;
      this.#reads.delete(key);
      if (row !== undefined) this.#add(row);
    });
    if (started !== undefined) this.#reads.set(key, started);
    return started;
  }

  /**
   * Call this when a flush has stored rows.
   * @param keeps true to cache the rows, and false to only evict their earlier versions.
   */
  update(rows: Iterable<Row>, keeps: boolean): void {
    if (!keeps && this.#owner === undefined && this.#reads.size === 0) return;
    for (const row of rows) {
      if (this.#reads.size > 0) this.#reads.delete(row.key);
      const isWanted = keeps && row.key[0] !== archivedRowsMark;
      if (isWanted && row.value !== undefined) this.#add(row);
      else if (this.#owner !== undefined) this.#cache.delete(this.#owner, row.key);
    }
  }

  /** Forgets all rows, by giving up the id under which they are cached. */
  clear(): void {
    this.#owner = undefined;
    this.#reads = new ChurnMap();
  }

  #find(key: string): Row | undefined {
    return this.#owner === undefined ? undefined : this.#cache.get(this.#owner, key);
  }

  #add(row: Row): void {
    this.#owner ??= this.#cache.newOwner();
    this.#cache.set(this.#owner, row);
  }
}
