/** Migrates a `delivery.db` of an earlier version. */
import type { SqlDatabase } from "../../../../../core/mod.ts";

/** The statements that lead from version 1 to 2, from 2 to 3, and so on. */
const migrations = [
  `
  ALTER TABLE outbox ADD COLUMN at INTEGER NOT NULL DEFAULT 0;
  ALTER TABLE outbox ADD COLUMN ttl INTEGER;
  ALTER TABLE inbox ADD COLUMN failures INTEGER NOT NULL DEFAULT 0;
  CREATE TABLE dead (
    id INTEGER PRIMARY KEY AUTOINCREMENT, node TEXT NOT NULL, incoming INTEGER NOT NULL,
    lane INTEGER NOT NULL, type INTEGER NOT NULL, route TEXT, metadata BLOB, body BLOB NOT NULL,
    sender TEXT, reason TEXT NOT NULL, error TEXT NOT NULL, attempts INTEGER NOT NULL,
    at INTEGER NOT NULL
  ) STRICT;
`,
  `
  ALTER TABLE outbox ADD COLUMN affinity TEXT;
  ALTER TABLE outbox ADD COLUMN fencing INTEGER;
  ALTER TABLE dead ADD COLUMN affinity TEXT;
  ALTER TABLE dead ADD COLUMN fencing INTEGER;
`,
  `
  ALTER TABLE outbox ADD COLUMN epoch BLOB NOT NULL DEFAULT x'';
  UPDATE outbox SET epoch = (SELECT value FROM meta WHERE key = 'epoch');
  DELETE FROM meta WHERE key = 'epoch';
`,
  `
  ALTER TABLE outbox ADD COLUMN seal BLOB;
  ALTER TABLE dead ADD COLUMN seal BLOB;
`,
];

/** Brings the tables to the current version. Call it in a transaction. */
export function migrateTables(database: SqlDatabase, version: number, wallTimeMs: number): void {
  database.exec(migrations.slice(version - 1).join(""));
  // Rows from a schema without timestamps start to age now.
  database.prepare("UPDATE outbox SET at = ? WHERE at = 0").run(Math.floor(wallTimeMs));
}
