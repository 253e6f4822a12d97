/**
 * The note with which a database remembers the state keys of its rows.
 *
 * A rewrite can be interrupted, and called off by going back to the former key. A note of only that
 * key would then hide the rows under the other. So a key is added to the note before the first row
 * is written with it, and the others are dropped only when all rows have been rewritten.
 *
 * A note is key ids joined by "+". The empty id stands for plaintext.
 */
import { hashText } from "@mycnet/protocols/balancing";
import type { SqlDatabase } from "../../../core/mod.ts";

/** Returns the key ids of a note. */
export function keysInNote(note: string): string[] {
  return note.split("+");
}

/** Returns a note that also has this key. */
export function noteWithKey(note: string, keyId: string): string {
  return keysInNote(note).includes(keyId) ? note : `${note}+${keyId}`;
}

/** Returns the note of `delivery.db`. */
export function messageKeyNote(database: SqlDatabase): string {
  return `${database.prepare("SELECT value FROM meta WHERE key = 'sealed'").get()?.value ?? ""}`;
}

/** True if the free space of `delivery.db` may hold data from before its last rewrite. */
export function hasOldMessageData(database: SqlDatabase): boolean {
  return database.prepare("SELECT 1 FROM meta WHERE key = 'unclean'").get() !== undefined;
}

/** Returns the note of each shard in `sessions.db`. */
export function shardKeyNotes(database: SqlDatabase): string[] {
  return database.prepare("SELECT key_id FROM shards").all().map((it) => `${it.key_id}`);
}

/** True if the free space of `sessions.db` may hold data from before this key was in use. */
export function hasOldShardData(database: SqlDatabase, keyId: string): boolean {
  return database.prepare("PRAGMA application_id").get()!.application_id !== erasedMark(keyId);
}

/** Records that the free space of `sessions.db` was erased under a key, or with "" that it was not. */
export function markShardDataErased(database: SqlDatabase, keyId: string): void {
  database.exec(`PRAGMA application_id = ${erasedMark(keyId)}`);
}

function erasedMark(keyId: string): number {
  return keyId === "" ? 0 : hashText(keyId) | 1;
}

/** What the built-in databases offer beyond their contract. */
export interface InspectableDatabases {
  /** Reads from a database, whether or not it is open. Returns undefined if it has no tables. */
  inspect<T>(name: string, read: (database: SqlDatabase) => T): T | undefined;
}
