/** The database of a memory-only type, which starts again empty if a copy has diverged. */
import { openInMemory, type ShardDatabase } from "../database/database.ts";

/** An in-memory database that is replaced when it is damaged. */
export class MemoryFile implements AsyncDisposable {
  readonly #release: () => Promise<unknown>;
  readonly #cacheBytes: number;
  #database: ShardDatabase;

  /** @param release resolves once no shard uses the previous database any more. */
  constructor(cacheBytes: number, release: () => Promise<unknown>) {
    this.#cacheBytes = cacheBytes;
    this.#release = release;
    this.#database = this.#open();
  }

  /** Returns the database. */
  current(): ShardDatabase {
    return this.#database;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#database[Symbol.asyncDispose]();
  }

  #open(): ShardDatabase {
    const database = openInMemory(this.#cacheBytes);
    const replace = async (): Promise<void> => {
      await using _previous = database;
      this.#database = this.#open();
      await this.#release();
    };
    // The replacement is deferred, since the shard that has found the damage is still on the stack.
    const replaceSoon = (): void => void Promise.resolve().then(replace).catch(() => {});
    database.damage.addEventListener("abort", replaceSoon, { once: true });
    return database;
  }
}
