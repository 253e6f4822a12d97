/**
 * Wraps a SQLite database of the store, on disk or in memory.
 *
 * It also detects damage. An error that shows a corrupt file aborts the `damage` signal, upon which
 * the database's owner (files/disk_file.ts or files/memory_file.ts) replaces it.
 */
import { DatabaseSync } from "node:sqlite";
import {
  type BackgroundDatabase,
  type BlobVisitor,
  type Databases,
  MycnetError,
  notOwner,
  type OpenedDatabase,
  type Sealer,
  type SqlBatch,
  type SqlDatabase,
  type SqlRow,
  type SqlStatement,
  type SqlValue,
  textOf,
} from "../../../../../core/mod.ts";
import { checkFormat } from "../../../../shared/storage/formats.ts";
import { openerFor } from "../../../../shared/storage/sealing.ts";
import type { Shrinkable } from "../../../../shared/storage/shrinkable.ts";
import { remedyFor, showsDamage } from "../../../../shared/storage/sqlite_errors.ts";
import { isSchemaIntact, schema, versionOf } from "./schema.ts";

/** The name of the database on disk. */
export const fileName = "sessions.db";

/** The memory budget of a host without a memory limit, in bytes. */
export const defaultBudgetBytes: number = 24 * 1024 * 1024;

/** The pages that one step of `releasePages` frees, which blocks the event loop. */
const releasedPages = 1024;

/** The errors of {@linkcode ShardDatabase.damaged}. */
const damageErrors = new WeakSet<object>();

/** True for an error that a damaged database causes. */
export function isDamage(error: unknown): boolean {
  return damageErrors.has(error as object) || showsDamage(error);
}

/** Returns what `read` gives, or undefined if it finds damage. */
export function unlessDamaged<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch (error) {
    if (isDamage(error)) return undefined;
    throw error;
  }
}

/** An open database with the tables of the store. */
export class ShardDatabase implements AsyncDisposable {
  readonly file: BackgroundDatabase & Partial<Shrinkable>;
  /** Encrypts new rows. Undefined if they are stored as they are. */
  readonly sealer: Sealer | undefined;
  /** Decrypts rows, also while encryption is being turned off. */
  readonly opener: Pick<Sealer, "open"> | undefined;
  /** The id of the key that encrypts new rows, or "". */
  readonly keyId: string;
  /** The shards whose rows are intact but do not fit their log, as `type/shard`. */
  readonly diverged: Set<string> = new Set();
  /** The base size for the caches of its blocks, in bytes. */
  readonly cacheBytes: number;
  /** True once it is disposed. */
  isClosed = false;
  readonly #statements = new Map<string, SqlStatement>();
  readonly #damage = new AbortController();
  /** Aborts with the first damage that is found. */
  readonly damage: AbortSignal = this.#damage.signal;

  /** Creates the tables of a new file. @throws `format_too_new`. */
  constructor(file: BackgroundDatabase, sealer?: Sealer, cacheBytes: number = defaultBudgetBytes) {
    this.file = file;
    this.cacheBytes = cacheBytes;
    this.sealer = sealer;
    this.opener = sealer ?? openerFor("databases");
    this.keyId = sealer?.keyId ?? "";
    const version = versionOf(file.database);
    checkFormat(fileName, file.path, version);
    // Version 0 is a new, empty file.
    if (version === 0) this.changeSchema(schema.base + schema.checksums + schema.trees);
  }

  /** The size of the pages that hold data, in bytes. */
  get liveBytes(): number {
    return this.#pragma("page_count") * this.#pragma("page_size") - this.unusedBytes;
  }

  /** The size of the free pages, which are used before the file grows, in bytes. */
  get unusedBytes(): number {
    return this.#pragma("freelist_count") * this.#pragma("page_size");
  }

  #pragma(name: string): number {
    return Number(this.all(`PRAGMA ${name}`)[0][name]);
  }

  /** Releases some free pages of an in-memory database. Returns true if more are left. */
  releasePages(): boolean {
    this.all(`PRAGMA incremental_vacuum(${releasedPages})`);
    return this.all("PRAGMA freelist_count")[0].freelist_count !== 0;
  }

  /** Runs statements in one transaction on the event loop, while nothing else writes. */
  changeSchema(statements: string): void {
    const { database } = this.file;
    try {
      database.exec(`BEGIN IMMEDIATE; ${statements} COMMIT`);
    } catch (error) {
      rollBack(database);
      throw this.#translateError(error);
    }
  }

  /** Notes damage, and returns an error that makes the caller retry on another host. */
  damaged(why: string): Error {
    const error = notOwner(`${this.file.path} is damaged: ${why}`, false);
    damageErrors.add(error);
    this.#damage.abort(error);
    return error;
  }

  /** As `BackgroundDatabase.write`. */
  write(batches: readonly SqlBatch[]): Promise<void> {
    return this.file.write(batches).catch((error) => Promise.reject(this.#translateError(error)));
  }

  /** Returns the result of a query, which runs on the event loop. */
  all(sql: string, ...values: SqlValue[]): SqlRow[] {
    try {
      return this.statement(sql).all(...values);
    } catch (error) {
      throw this.#translateError(error);
    }
  }

  /** Like `all`, but in the background if the database can do that. */
  async read(sql: string, values: readonly SqlValue[]): Promise<SqlRow[]> {
    if (this.file.read === undefined) return this.all(sql, ...values);
    return await this.file.read(sql, values).catch((error) =>
      Promise.reject(this.#translateError(error))
    );
  }

  /** As `BackgroundDatabase.lookUp`. */
  async lookUp(sql: string, keys: readonly number[], visitor: BlobVisitor): Promise<void> {
    if (this.file.lookUp !== undefined) {
      const visited = this.file.lookUp(sql, keys, visitor);
      return await visited.catch((error) => Promise.reject(this.#translateError(error)));
    }
    await Promise.all(keys.map(async (key) => {
      const [row] = await this.read(sql, [key]);
      visitor(key, row?.data instanceof Uint8Array ? row.data : undefined);
    }));
  }

  /** Returns a cached prepared statement. */
  statement(sql: string): SqlStatement {
    return this.#statements.getOrInsertComputed(sql, () => this.file.database.prepare(sql));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.isClosed = true;
    await this.file[Symbol.asyncDispose]();
  }

  /** Returns the error to throw, after noting any damage that it shows. */
  #translateError(error: unknown): unknown {
    return isDamage(error) ? this.damaged(textOf(error)) : error;
  }
}

function rollBack(database: SqlDatabase): void {
  try {
    database.exec("ROLLBACK");
  } catch {
    // The transaction has not begun, or SQLite has rolled it back already.
  }
}

/** Opens a database on disk. @throws `unavailable`, `format_too_new`. */
export function openOnDisk(
  databases: Databases,
  name: string = fileName,
  cacheBytes?: number,
): ShardDatabase {
  const file = databases.openInBackground?.(name) ?? withInlineWrites(databases.open(name));
  try {
    const database = new ShardDatabase(file, databases.sealer, cacheBytes);
    if (isSchemaIntact(file.database)) return database;
    throw database.damaged("its tables are not those of sessions");
  } catch (error) {
    void file[Symbol.asyncDispose]();
    throw error;
  }
}

/** Opens an empty database that touches no disk. */
export function openInMemory(cacheBytes?: number): ShardDatabase {
  const database = new DatabaseSync(":memory:");
  database.exec("PRAGMA temp_store=MEMORY; PRAGMA auto_vacuum=INCREMENTAL");
  const close = (): void => database.close();
  const file = withInlineWrites({ database, path: ":memory:", [Symbol.dispose]: close });
  return new ShardDatabase(file, undefined, cacheBytes);
}

/** Adapts a database that has no worker thread. Its writes block the event loop. */
function withInlineWrites(opened: OpenedDatabase): BackgroundDatabase {
  const { database, path } = opened;
  const run = ({ sql, width, values }: SqlBatch): void => {
    if (values.length === 0) return;
    const statement = database.prepare(sql);
    for (let at = 0; at < values.length; at += width) {
      statement.run(...values.slice(at, at + width));
    }
  };
  return {
    database,
    path,
    // deno-lint-ignore require-await -- failures must reject
    async write(batches) {
      try {
        database.exec("BEGIN");
        batches.forEach(run);
        database.exec("COMMIT");
      } catch (cause) {
        if (database.isTransaction) database.exec("ROLLBACK");
        const why = textOf(cause);
        const options = { cause, remedy: remedyFor(cause) };
        throw new MycnetError("unavailable", `${path} cannot be written: ${why}`, options);
      }
    },
    [Symbol.asyncDispose]: () => Promise.resolve(opened[Symbol.dispose]()),
  };
}
