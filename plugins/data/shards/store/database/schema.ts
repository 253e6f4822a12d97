/**
 * The tables of `sessions.db`.
 *
 * The exact text of each definition is part of the format: a release treats a file that lacks one
 * as damaged. That is why the old table `rows` and its triggers are still created, although unused.
 */
import type { SqlDatabase } from "../../../../../core/mod.ts";
import { formatVersions } from "../../../../shared/storage/formats.ts";

/**
 * The checkpoints, and the old table. `key_id` lists a shard's state keys (see `database_keys.ts`).
 */
const baseSchema = `
  CREATE TABLE shards (
    type TEXT, shard INTEGER, sequence INTEGER, key_id TEXT, receipts BLOB, sealed INTEGER,
    PRIMARY KEY (type, shard)
  );
  CREATE TABLE rows (
    type TEXT, shard INTEGER, key TEXT, due REAL, sealed INTEGER, value BLOB,
    PRIMARY KEY (type, shard, key)
  ) WITHOUT ROWID;
  CREATE INDEX due_rows ON rows (type, shard, due) WHERE due > 0;
`;

/** See `checksums.ts`. */
const checksumSchema = `
  CREATE TABLE checksums (
    type TEXT, shard INTEGER, key TEXT, sum INTEGER, PRIMARY KEY (type, shard, key)
  ) WITHOUT ROWID;
  CREATE TRIGGER row_written AFTER INSERT ON rows BEGIN
    INSERT OR REPLACE INTO checksums VALUES (new.type, new.shard, new.key, NULL);
  END;
  CREATE TRIGGER row_deleted AFTER DELETE ON rows BEGIN
    DELETE FROM checksums WHERE type = old.type AND shard = old.shard AND key = old.key;
  END;
  CREATE TRIGGER checkpoint_written AFTER INSERT ON shards BEGIN
    INSERT OR REPLACE INTO checksums VALUES (new.type, new.shard, '', NULL);
  END;
`;

/** The LSM trees of `lsm/`. */
const treeSchema = `
  CREATE TABLE trees (
    type TEXT, shard INTEGER, digest INTEGER, PRIMARY KEY (type, shard)
  ) WITHOUT ROWID;
  CREATE TABLE sstables (
    type TEXT, shard INTEGER, id INTEGER, summary BLOB, sum INTEGER, PRIMARY KEY (type, shard, id)
  ) WITHOUT ROWID;
  CREATE TABLE blocks (id INTEGER PRIMARY KEY, type TEXT, shard INTEGER, data BLOB);
  PRAGMA user_version = ${formatVersions["sessions.db"]};
`;

/** The SQL that creates each part of the schema. */
export const schema = { base: baseSchema, checksums: checksumSchema, trees: treeSchema } as const;

/** Matches one definition. That of a trigger has semicolons of its own, up to its `END`. */
const createStatement = /CREATE (TRIGGER.*?END|.*?);/gs;

/** Returns the version of a file, which is 0 for a new one. */
export function versionOf(database: SqlDatabase): number {
  return Number(database.prepare("PRAGMA user_version").get()!.user_version);
}

/** Returns the parts that a file should have. It has all of them once `legacy/` has converted it. */
export function schemaPartsOf(database: SqlDatabase): (keyof typeof schema)[] {
  if (versionOf(database) === formatVersions["sessions.db"]) return ["base", "checksums", "trees"];
  const hasChecksums = definitionsOf(database).some((it) => it.includes("checksums"));
  return hasChecksums ? ["base", "checksums"] : ["base"];
}

/** True if the file has the expected definitions. SQLite itself accepts many damaged ones. */
export function isSchemaIntact(database: SqlDatabase): boolean {
  const stored = definitionsOf(database).map((it) => `${it};`);
  const expected = schemaPartsOf(database).map((it) => schema[it]).join("");
  return expected.match(createStatement)!.every((it) => stored.includes(it));
}

/** Returns the SQL that defines a database's tables, indexes and triggers. */
function definitionsOf(database: SqlDatabase): string[] {
  return database.prepare("SELECT sql FROM sqlite_master WHERE sql IS NOT NULL").all()
    .map((it) => `${it.sql}`);
}
