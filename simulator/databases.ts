/**
 * The databases of a simulated node, which are kept in memory and outlive its processes.
 *
 * They are real SQLite, whose code is synchronous and deterministic. A commit with
 * `synchronous=FULL` survives any crash, so a crash only rolls back the open transaction. Commits
 * take no virtual time.
 */
import { DatabaseSync } from "node:sqlite";
import { type Databases, databases, type Plugin } from "../core/mod.ts";
import { defaultReserveBytes } from "../plugins/shared/storage/disk_reserve.ts";

/** SQLite's default limit on the pages of a database. */
const maxPages = 0xfffffffe;

/** A machine's in-memory SQLite databases. */
export class SimDatabases implements Databases {
  readonly unavailable: string | undefined = undefined;
  /** The databases by name. */
  protected readonly files: Map<string, DatabaseSync> = new Map<string, DatabaseSync>();
  #isFull = false;
  #freeBytes: number | undefined;

  /** Sets the free space that the disk reports. */
  setFreeBytes(bytes: number | undefined): void {
    this.#freeBytes = bytes;
  }

  /** Returns the free space, if the simulation has set it. */
  freeBytes(): number | undefined {
    return this.#freeBytes;
  }

  /** Returns the default reserve of a large disk. */
  reserveBytes(): number {
    return defaultReserveBytes(Infinity);
  }

  /** While the disk is full, a statement that would grow a database fails with SQLITE_FULL. */
  setFull(isFull: boolean): void {
    if (isFull === this.#isFull) return;
    this.#isFull = isFull;
    for (const database of this.files.values()) this.#limitSize(database);
  }

  /** Opens a database, rolling back a transaction that an earlier process left open. */
  open(name: string) {
    let database = this.files.get(name);
    if (database === undefined) this.files.set(name, database = new DatabaseSync(":memory:"));
    if (database.isTransaction) database.exec("ROLLBACK");
    if (this.#isFull) this.#limitSize(database);
    return { database, path: `:memory:/${name}`, [Symbol.dispose]: () => {} };
  }

  /** Whether a database has been created. */
  exists(name: string): boolean {
    return this.files.has(name);
  }

  /** Renames a database, and replaces any that has the new name. */
  rename(name: string, newName: string): void {
    this.remove(newName);
    this.files.set(newName, this.files.get(name)!);
    this.files.delete(name);
  }

  /** Deletes a database, if it exists. */
  remove(name: string): void {
    this.files.get(name)?.close();
    this.files.delete(name);
  }

  /** Closes and discards all databases. */
  [Symbol.dispose](): void {
    for (const database of this.files.values()) database.close();
    this.files.clear();
  }

  #limitSize(database: DatabaseSync): void {
    // SQLite raises a limit that is too low to the current size.
    database.exec(`PRAGMA max_page_count = ${this.#isFull ? 1 : maxPages}`);
  }
}

/** Returns a databases plugin that provides `kept`. */
export function simulatedDatabases(
  kept: SimDatabases,
  original: Plugin<unknown>,
): Plugin<Databases> {
  return {
    ...original,
    provides: databases,
    permissions: () => ({}),
    setup: () => kept,
  };
}
