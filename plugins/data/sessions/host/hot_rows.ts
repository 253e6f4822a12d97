/** Remembers the rows of a shard that are in use, so that they stay in memory when the others leave. */
import type { Row } from "@mycnet/protocols/sessions";

/** Further rows leave memory like idle ones. */
const maxKeys = 512;

/** The keys that were asked for while their rows were in memory. */
export class HotRows {
  readonly #maxBytes: number;
  #keys: Set<string> | undefined;

  /** @param maxBytes the most that {@linkcode take} returns. */
  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
  }

  add(key: string): void {
    this.#keys ??= new Set();
    if (this.#keys.size < maxKeys) this.#keys.add(key);
  }

  /** Returns the hot rows that `find` has. Each must be asked for again to be hot the next time. */
  take(find: (key: string) => Row | undefined): Row[] {
    const rows: Row[] = [];
    let bytes = 0;
    for (const key of this.#keys ?? []) {
      const row = find(key);
      if (row === undefined) continue;
      this.#keys!.delete(key);
      const size = key.length + (row.value?.length ?? 0);
      if (bytes + size > this.#maxBytes) continue;
      rows.push(row);
      bytes += size;
    }
    return rows;
  }

  /** Makes room for the rows that are in use from now on. */
  clear(): void {
    this.#keys = undefined;
  }
}
