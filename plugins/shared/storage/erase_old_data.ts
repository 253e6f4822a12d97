/**
 * Erases deleted and overwritten data from a SQLite file.
 *
 * VACUUM would do that, but it attaches a second database, which Deno allows only with all
 * permissions. With `secure_delete`, SQLite zeroes each page that it frees. So this file has every
 * page freed once: first those that are free already, then those of each table and its indexes.
 */
import type { SqlDatabase } from "../../../core/mod.ts";
import { checkRoom, type Disk } from "./disk_reserve.ts";

const scratch = "mycnet_erase";
/** The most free pages that one row takes up. */
const pagesPerRow = 1024;

/** A file this small may be rewritten within the disk's reserve, so that a new one always is. */
const smallFileBytes = 256 * 1024;

const quoted = (name: unknown): string => `"${String(name).replaceAll('"', '""')}"`;

/**
 * Rewrites a database in one transaction, and empties its write-ahead log. The file does not shrink.
 * @throws if that would use the disk's reserve, or another connection is using the database.
 */
export function eraseOldData(database: SqlDatabase, disk?: Disk): void {
  checkRewriteRoom(database, disk);
  const [secureDelete, foreignKeys] = ["secure_delete", "foreign_keys"]
    .map((name) => pragma(database, name));
  database.exec("PRAGMA secure_delete = 1; PRAGMA foreign_keys = 0");
  try {
    database.exec("BEGIN IMMEDIATE");
    eraseFreePages(database);
    rewriteTables(database);
    database.exec("COMMIT");
  } catch (error) {
    try {
      database.exec("ROLLBACK");
    } catch {
      // After some errors, such as a full disk, SQLite has rolled back already.
    }
    database.exec("PRAGMA wal_checkpoint(TRUNCATE)"); // The attempt may have filled the disk.
    throw error;
  } finally {
    database.exec(`PRAGMA secure_delete = ${secureDelete}; PRAGMA foreign_keys = ${foreignKeys}`);
  }
  if (database.prepare("PRAGMA wal_checkpoint(TRUNCATE)").get()!.busy !== 0) {
    throw new Error("the write-ahead log is locked by another connection");
  }
}

/** Checks that a transaction over all pages fits beside the reserve. @throws `unavailable`. */
export function checkRewriteRoom(database: SqlDatabase, disk: Disk | undefined): void {
  const pageBytes = pragma(database, "page_size");
  const fileBytes = pragma(database, "page_count") * pageBytes;
  if (fileBytes <= smallFileBytes) return;
  const liveBytes = fileBytes - pragma(database, "freelist_count") * pageBytes;
  // The file grows to hold its data twice, and each of its pages goes through the write-ahead log.
  const grownBytes = Math.max(fileBytes, 2 * liveBytes);
  const overhead = 1.05;
  checkRoom(disk, (grownBytes - fileBytes + grownBytes) * overhead);
}

function pragma(database: SqlDatabase, name: string): number {
  return Number(database.prepare(`PRAGMA ${name}`).get()![name]);
}

function eraseFreePages(database: SqlDatabase): void {
  const pageBytes = pragma(database, "page_size");
  database.exec(`CREATE TABLE ${scratch} (filler)`);
  for (let free; (free = pragma(database, "freelist_count")) > 0;) {
    const bytes = Math.min(free, pagesPerRow) * pageBytes;
    database.exec(`INSERT INTO ${scratch} VALUES (zeroblob(${bytes}))`);
  }
  database.exec(`DROP TABLE ${scratch}`);
}

/** Any table's pages may hold old data between their rows, also those of an application's tables. */
function rewriteTables(database: SqlDatabase): void {
  const triggers = database.prepare("SELECT name, sql FROM sqlite_schema WHERE type = 'trigger'")
    .all();
  const tables = database.prepare(
    "SELECT name, wr FROM pragma_table_list " +
      "WHERE schema = 'main' AND type = 'table' AND name NOT GLOB 'sqlite_*'",
  ).all();
  for (const { name } of triggers) database.exec(`DROP TRIGGER ${quoted(name)}`);
  for (const { name, wr: withoutRowId } of tables) {
    const columns = database.prepare("SELECT name FROM pragma_table_info(?)").all(name)
      .map((it) => quoted(it.name));
    if (!withoutRowId) columns.unshift("_rowid_");
    const table = quoted(name);
    database.exec(`
      CREATE TABLE ${scratch} (${columns.map((_, at) => `c${at}`)});
      INSERT INTO ${scratch} SELECT ${columns} FROM ${table};
      DELETE FROM ${table};
      INSERT INTO ${table} (${columns}) SELECT * FROM ${scratch};
      DROP TABLE ${scratch};
    `);
  }
  for (const { sql } of triggers) database.exec(String(sql));
}
