/**
 * Owns the databases that hold a node's copies of shards, and opens those copies.
 *
 * Durable types share the file `sessions.db`. On a node without a state folder, an in-memory
 * database takes its place. Each memory-only type has an in-memory database of its own. Before a
 * copy opens, the file is converted from an older format, and _rewritten_ if the state key has
 * changed. A damaged database is replaced, so users get it from a function.
 *
 * A _shrinker_ calls back some time after changes, to merge away deleted rows and return their
 * space. Its `isIdle` argument says that the changes have stopped, so that the work may be
 * thorough.
 */
import type { Databases, Host } from "../../../../core/mod.ts";
import { isNearReserve } from "../../../shared/storage/disk_reserve.ts";
import { configuredKeys } from "../../../shared/storage/sealing.ts";
import { ShardCopy } from "./copy/shard_copy.ts";
import { fileName, openInMemory, type ShardDatabase } from "./database/database.ts";
import { compact } from "./files/compaction.ts";
import { DiskFile } from "./files/disk_file.ts";
import { KeyRewrite } from "./files/encryption.ts";
import { MemoryFile } from "./files/memory_file.ts";
import { Shrinker } from "./files/shrinker.ts";
import { RowBudget } from "./memory/row_budget.ts";
import { DecryptedRows } from "./stored/decrypted_rows.ts";
import { StoredRows } from "./stored/stored_rows.ts";

/** The dependencies of {@linkcode ShardDatabases}. */
export interface DatabaseDependencies {
  readonly host: Host;
  readonly databases: Databases;
  /** See `Settings.memoryLimitBytes`. */
  readonly memoryLimitBytes?: number | undefined;
}

/** A type whose shards are in a database. */
export interface StoredType {
  readonly isInMemory: boolean;
  /** True if its rows are mostly read by their keys, and not scanned. */
  readonly isReadByKey: boolean;
  /** Aborts when it begins to stop, after which its copies wait for no conversion. */
  readonly stopping: AbortSignal;
  /** As `ShardCopy.flushDeletions`, for each of its copies. */
  flushDeletions(): Promise<void>;
  /** Closes its copies, and opens them again as after a restart. */
  reopen(): Promise<void>;
}

/** Opens the copies of one type. Dispose of it once they are closed. */
export interface CopySource extends AsyncDisposable {
  /** Waits until the file is converted. @throws `unavailable` while there is no database. */
  open(name: string, shard: number): Promise<ShardCopy>;
  /**
   * Deletes the closed copies of a name if they are in memory. The log's sweeper erases those on
   * disk.
   */
  release(name: string): Promise<void>;
}

/** Opens no database until the first type is added, and frees the space of deleted rows. */
export class ShardDatabases implements AsyncDisposable {
  readonly #dependencies: DatabaseDependencies;
  readonly #budget: RowBudget;
  readonly #diskShrinker: Shrinker;
  /** A separate shrinker, so that changes in memory do not keep the disk from counting as idle. */
  readonly #memoryShrinker: Shrinker;
  readonly #durableTypes = new Set<StoredType>();
  /** The database of each memory-only type. */
  readonly #memoryFiles = new Map<StoredType, MemoryFile>();
  /** The database of durable types, once it is open. */
  #file: DiskFile | undefined;
  /** Takes the place of `#file` on a node that has no folder. At most one of the two is set. */
  #fallback: { readonly database: ShardDatabase; readonly reason: string } | undefined;
  #rewrite: KeyRewrite | undefined;
  readonly #stopping = new AbortController();

  constructor(dependencies: DatabaseDependencies) {
    const { host, memoryLimitBytes } = dependencies;
    this.#dependencies = dependencies;
    this.#budget = RowBudget.within(memoryLimitBytes);
    this.#diskShrinker = new Shrinker(host, (isIdle) => this.#shrinkDisk(isIdle));
    this.#memoryShrinker = new Shrinker(host, (isIdle) => this.#shrinkMemory(isIdle));
  }

  /** The size of `sessions.db` and its write-ahead log in bytes, or 0 if it is not open. */
  get diskBytes(): number {
    return this.#file?.bytes ?? 0;
  }

  /** The size of the rows in in-memory databases, in bytes. */
  get memoryBytes(): number {
    return this.#memoryDatabases.reduce((sum, it) => sum + it.liveBytes, 0);
  }

  /** The number of shards that the conversion of `sessions.db` has still to do. */
  get shardsToConvert(): number {
    return this.#file?.conversion?.shardsLeft ?? 0;
  }

  /** The progress of a conversion to this release's format, or to the current state key. */
  get conversionProgress(): string | undefined {
    return this.#file?.conversion?.progress ?? this.#rewrite?.progress;
  }

  /** Why the re-encryption has failed, if it has. */
  get unfinishedRewrite(): string | undefined {
    return this.#rewrite?.problem;
  }

  /** Why the file cannot be used or converted, if it cannot. */
  get problem(): string | undefined {
    return this.#file?.problem ?? this.#file?.conversion?.problem;
  }

  /** Why durable types are kept in memory, if they are. */
  get whyNoDisk(): string | undefined {
    return this.#fallback?.reason;
  }

  /** Registers a type, and returns the source of its copies. */
  add(type: StoredType): CopySource {
    const { host } = this.#dependencies;
    const memoryFile = type.isInMemory
      ? new MemoryFile(this.#budget.bytes, () => type.reopen())
      : undefined;
    const current = memoryFile ? () => memoryFile.current() : this.#openDurable();
    // Undefined if the rows are in memory: in the type's own database, or in the fallback.
    const diskFile = memoryFile ? undefined : this.#file;
    const { changed } = diskFile ? this.#diskShrinker : this.#memoryShrinker;
    if (memoryFile === undefined) this.#durableTypes.add(type);
    else this.#memoryFiles.set(type, memoryFile);
    return {
      open: async (name, shard) => {
        const database = await diskFile?.whenConverted(type.stopping) ?? current();
        if (diskFile !== undefined) await this.#whenRewritten(database);
        const stored = new DecryptedRows(database, name, shard);
        if (type.isReadByKey) stored.expectReadsByKey();
        return new ShardCopy(stored, await stored.open(), host, this.#budget, changed);
      },
      release: async (name) => {
        if (diskFile === undefined) await eraseIn(current(), (it) => it === name, changed);
      },
      [Symbol.asyncDispose]: async () => {
        this.#durableTypes.delete(type);
        this.#memoryFiles.delete(type);
        await memoryFile?.[Symbol.asyncDispose]();
      },
    };
  }

  /** Brings the file under the current state key, also if the program hosts none of its types. */
  async rewrite(): Promise<void> {
    if (configuredKeys().keys.length === 0 || !this.#dependencies.databases.exists(fileName)) {
      return;
    }
    this.#openDurable();
    await this.#whenRewritten(await this.#file!.whenConverted(this.#stopping.signal));
  }

  /** Deletes the durable copies that are stored under some names. */
  async erase(isErased: (name: string) => boolean): Promise<void> {
    const { databases } = this.#dependencies;
    const isOpen = this.#file !== undefined || this.#fallback !== undefined;
    if (!isOpen && !databases.exists(fileName)) return;
    const current = this.#openDurable();
    // A conversion may be stuck for lack of space. It then erases the shards itself, to make room.
    const conversion = this.#file?.problem === undefined ? this.#file?.conversion : undefined;
    await conversion?.attempted;
    if (conversion?.isDone === false) return await conversion.erase(isErased);
    const database = current();
    if (this.#file) await this.#whenRewritten(database); // A rewrite would write the rows back.
    await eraseIn(database, isErased, this.#diskShrinker.changed);
  }

  /** Ends the work in the background, before the types close their copies. */
  stopShrinking(): void {
    this.#stopping.abort();
    this.#diskShrinker[Symbol.dispose]();
    this.#memoryShrinker[Symbol.dispose]();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.stopShrinking();
    await using _database = this.#file ?? this.#fallback?.database;
  }

  /**
   * Opens the file or its fallback, if necessary. Returns a function that gets the current
   * database.
   */
  #openDurable(): () => ShardDatabase {
    const { host, databases } = this.#dependencies;
    // The first choice between the two is final.
    const reason = this.#file ? undefined : this.whyNoDisk ?? databases.unavailable;
    if (reason !== undefined) {
      this.#fallback ??= { database: openInMemory(this.#budget.bytes), reason };
      const { database } = this.#fallback;
      return () => database;
    }
    this.#file ??= new DiskFile({
      host,
      databases,
      cacheBytes: this.#budget.cacheBytes,
      converted: this.#diskShrinker.changed,
      release: () => Promise.allSettled([...this.#durableTypes].map((it) => it.reopen())),
    });
    const file = this.#file;
    this.#diskShrinker.changed(); // An earlier process may have left free space.
    return () => file.current();
  }

  /**
   * Starts the rewrite of the file for the state key, once for each file, and waits for its end.
   */
  #whenRewritten(database: ShardDatabase): Promise<void> {
    if (this.#rewrite?.database !== database) {
      this.#rewrite = new KeyRewrite(
        database,
        this.#dependencies.host.log,
        this.#dependencies.databases,
      );
    }
    return this.#rewrite.ended;
  }

  async #shrinkDisk(isIdle: boolean): Promise<void> {
    // A repair writes a compact file anyway.
    if (this.#file?.problem !== undefined || !this.#file?.conversion?.isDone) return;
    const database = this.#file.current();
    await this.#whenRewritten(database); // The rewrite needs the file to itself.
    for (const type of this.#durableTypes) await type.flushDeletions();
    try {
      const isThorough = isIdle || isNearReserve(this.#dependencies.databases);
      const hasMore = await compact(database, this.#dependencies.host, isThorough);
      if (hasMore && isIdle) this.#diskShrinker.changed();
    } finally {
      await database.file.shrink?.(isIdle); // On a full disk, this may make room for the merges.
    }
  }

  async #shrinkMemory(isIdle: boolean): Promise<void> {
    if (this.#fallback !== undefined) {
      await this.#freeDeletedRows(this.#fallback.database, this.#durableTypes, isIdle);
    }
    for (const [type, file] of this.#memoryFiles) {
      await this.#freeDeletedRows(file.current(), [type], isIdle);
    }
  }

  /** Frees the memory of deleted rows. */
  async #freeDeletedRows(
    database: ShardDatabase,
    types: Iterable<StoredType>,
    isIdle: boolean,
  ): Promise<void> {
    for (const type of types) await type.flushDeletions();
    const hasMore = await compact(database, this.#dependencies.host, isIdle);
    if (hasMore && isIdle) this.#memoryShrinker.changed();
    while (this.#memoryDatabases.includes(database) && database.releasePages()) {
      await this.#dependencies.host.sleep(1);
    }
  }

  /** The open in-memory databases. */
  get #memoryDatabases(): ShardDatabase[] {
    if (this.#stopping.signal.aborted) return [];
    const databases = Array.from(this.#memoryFiles.values(), (it) => it.current());
    return this.#fallback === undefined ? databases : [...databases, this.#fallback.database];
  }
}

async function eraseIn(
  database: ShardDatabase,
  isErased: (name: string) => boolean,
  changed: () => void,
): Promise<void> {
  for (const rows of StoredRows.allOf(database)) {
    if (!isErased(rows.name.type)) continue;
    await rows.erase();
    changed();
  }
}
