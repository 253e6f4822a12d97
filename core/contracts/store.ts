/**
 * Durable storage: a store of small files, and databases.
 *
 * The store holds state that must survive a restart, such as an incarnation number, a Raft vote or
 * an event log. Use a database for data that needs transactions.
 */
import { type Capability, capability } from "../kernel/plugin.ts";

/** The limits of a file store. */
export const storeLimits = {
  /** Valid file names: no folders, and no characters with special meaning to a file system. */
  name: /^[a-z0-9][a-z0-9._-]{0,127}$/,
  /** The maximum file size in bytes. */
  maxFileBytes: 1024 * 1024 * 1024,
} as const;

/** A byte range of a file. */
export interface FilePart {
  /** The start offset in bytes. */
  readonly offset: number;
  /** The length in bytes. */
  readonly length: number;
}

/**
 * A preallocated file, whose writes wait only for the disk. The reservation is exclusive until it
 * is disposed of.
 */
export interface ReservedFile extends AsyncDisposable {
  /** The file size in bytes. */
  readonly size: number;
  /**
   * Overwrites the file at `offset`, one write at a time. Do not modify `bytes` until it resolves;
   * they are then durable. After an earlier crash, each 512-byte sector may be old or new.
   * @throws `unavailable` if the disk fails. The contents are then unknown, whatever a read
   * returns, and further writes fail: reserve the file again and rewrite the data.
   */
  write(offset: number, bytes: Uint8Array): Promise<void>;
}

/**
 * Durable file storage. Operations take effect in call order.
 *
 * All reject with `invalid_argument` for a name that {@linkcode storeLimits} does not allow, and
 * with `closed` once the plugin has stopped. Modifying operations reject with `unavailable` while
 * the disk is not writable.
 */
export interface Store {
  /** The instance id of the plugin. */
  readonly id: string;
  /** True if it is configured to keep its files in memory, so that nothing survives a restart. */
  readonly isInMemory?: boolean | undefined;
  /** Returns a file's location for use in messages, whether or not the file exists. */
  locate(name: string): string;
  /** Returns a copy of the file or of the existing part of a range. Undefined if it is missing. */
  read(name: string, part?: FilePart): Promise<Uint8Array | undefined>;
  /**
   * Atomically replaces a file, which is durable once this resolves. After an earlier crash, the
   * file has either the old or the new contents.
   * @throws `too_large`.
   */
  write(name: string, bytes: Uint8Array): Promise<void>;
  /**
   * Appends to a file, creating it if needed. The data is not durable until `sync`: after a crash,
   * only a prefix of the unsynced data may remain.
   * @throws `too_large`.
   */
  append(name: string, bytes: Uint8Array): Promise<void>;
  /** Makes all data appended to the file durable. A no-op if the file does not exist. */
  sync(name: string): Promise<void>;
  /**
   * Preallocates a file for in-place writes, creating it or durably extending it with zeros to
   * `size`. Writes to it do not wait for other operations.
   * @throws `already_exists` if it is already reserved; `too_large`; `unavailable` if the disk is
   * full, in which case nothing changes.
   */
  reserve(name: string, size: number): Promise<ReservedFile>;
  /** Durably removes a file. A no-op if it does not exist. */
  remove(name: string): Promise<void>;
  /** The names of all files, sorted. */
  list(): Promise<readonly string[]>;
}

/** The capability token of {@linkcode Store}. */
export const store: Capability<Store> = capability("store");

// Databases: SQLite files local to this node. All operations are synchronous, and a commit waits
// for the disk.

/** A value that SQLite can store. */
export type SqlValue = null | number | bigint | string | Uint8Array;
/** A result row, by column name. */
export type SqlRow = Record<string, SqlValue>;

/** A prepared statement: the supported subset of `StatementSync` from node:sqlite. */
export interface SqlStatement {
  /** Runs the statement. */
  run(...values: SqlValue[]): {
    readonly changes: number | bigint;
    readonly lastInsertRowid: number | bigint;
  };
  /** Returns the first result row, if any. */
  get(...values: SqlValue[]): SqlRow | undefined;
  /** Returns all result rows. */
  all(...values: SqlValue[]): SqlRow[];
}

/** A database: the supported subset of `DatabaseSync` from node:sqlite. */
export interface SqlDatabase {
  /** Runs statements that return no rows. They must not begin or end a caller's transaction. */
  exec(sql: string): void;
  /** Prepares a statement. */
  prepare(sql: string): SqlStatement;
}

/** An open database. Disposing of it closes the file. */
export interface OpenedDatabase extends Disposable {
  /** The connection, with WAL journaling, `synchronous=FULL` and exclusive access. */
  readonly database: SqlDatabase & {
    /** True within a transaction. */
    readonly isTransaction: boolean;
  };
  /** The database's location, for use in messages. */
  readonly path: string;
}

/** A statement that runs once for each group of `width` values. */
export interface SqlBatch {
  /** The statement. */
  readonly sql: string;
  /** The number of its parameters, at least 1. */
  readonly width: number;
  /** The parameters of all runs, concatenated. */
  readonly values: readonly SqlValue[];
  /**
   * Gives the database the whole buffers of the byte arrays in `values`, so that it need not copy
   * them. They may be detached afterwards. Default false.
   */
  readonly isGiven?: boolean;
}

/** An open database that is written off the event loop. Disposal waits for pending writes. */
export interface BackgroundDatabase extends AsyncDisposable {
  /** A connection for reads and schema changes. Reads do not wait for writes. */
  readonly database: SqlDatabase;
  /** The database's location, for use in messages. */
  readonly path: string;
  /**
   * Runs the batches atomically, after all earlier writes. They are durable once this resolves.
   * @throws `unavailable` if the disk is full or fails.
   */
  write(batches: readonly SqlBatch[]): Promise<void>;
  /**
   * Runs a query on another thread. It sees all writes that have resolved, and waits for no other.
   * @throws `unavailable` if the disk fails.
   */
  read?(sql: string, values: readonly SqlValue[]): Promise<SqlRow[]>;
  /**
   * Like `read`, for a query that takes a key and selects a blob as `data`. It runs the query for
   * each key, and costs less than a `read` for all.
   */
  lookUp?(sql: string, keys: readonly number[], visitor: BlobVisitor): Promise<void>;
}

/** Gets the blob of a key, if it has one. The bytes are valid only during the call. */
export type BlobVisitor = (key: number, blob: Uint8Array | undefined) => void;

/**
 * Encrypts data at rest with the operator's state key. Sealed data is the ciphertext, which is as
 * long as the plaintext, followed by a 53-byte trailer.
 */
export interface Sealer {
  /** The id of the current key. Data sealed with another key should be sealed again. */
  readonly keyId: string;
  /** Encrypts data. @param what a label for the data; `open` needs the same one. */
  seal(what: string, plain: Uint8Array): Uint8Array<ArrayBuffer>;
  /**
   * Decrypts data.
   * @param place the data's location, for error messages. Default: `what`.
   * @throws `state_key_missing` if its key is not configured; `corrupted` if authentication fails.
   */
  open(what: string, sealed: Uint8Array, place?: string): Uint8Array;
}

/** The databases of a node. */
export interface Databases {
  /** Encrypts sensitive values at rest. Undefined if no state key is configured. */
  readonly sealer?: Sealer | undefined;
  /** Why databases are unavailable and how to fix that, or undefined if they are available. */
  readonly unavailable: string | undefined;
  /**
   * Opens a database, creating it if needed.
   * @param name a file name without a folder, e.g. `delivery.db`.
   * @throws `unavailable` if databases are unavailable or the file is unusable.
   */
  open(name: string): OpenedDatabase;
  /** Like `open`, but a worker thread, started at the first write, does the writing. */
  openInBackground?(name: string): BackgroundDatabase;
  /** Returns the free space of the databases' disk in bytes, or undefined if that is unknown. */
  freeBytes?(): number | undefined;
  /** Returns how much of the free space is kept from growing data, in bytes. Default 0. */
  reserveBytes?(): number;
  /** True if an existing folder is on the databases' disk, so that the reserve applies to it. */
  sharesDisk?(folder: string): boolean;
  /** True if the database file exists. */
  exists(name: string): boolean;
  /** Renames a closed database, and replaces any that has the new name. */
  rename?(name: string, newName: string): void;
  /** Deletes a closed database, if it exists. */
  remove?(name: string): void;
}

/** The capability token of {@linkcode Databases}. */
export const databases: Capability<Databases> = capability("databases");
