/** Test doubles for the engines that run on shards. */
import type { RowWrite, ShardRows } from "./engine.ts";

/** The rows of a shard, in memory. */
export class FakeShardRows implements ShardRows {
  readonly #rows = new Map<string, Uint8Array>();

  /** All keys, in order. */
  get keys(): string[] {
    return [...this.#rows.keys()].sort();
  }

  get(key: string): Uint8Array | undefined {
    return this.#rows.get(key);
  }

  scan(prefix: string, after: string): Iterable<readonly [string, Uint8Array]> {
    const keys = this.keys.filter((key) => key.startsWith(prefix) && key > after);
    return keys.map((key) => [key, this.#rows.get(key)!] as const);
  }

  write(rows: Iterable<RowWrite>): void {
    for (const { key, value } of rows) {
      if (value === undefined) this.#rows.delete(key);
      else this.#rows.set(key, value);
    }
  }
}
