/**
 * Maps a message to the columns of the delivery database, encrypted if a key is configured.
 *
 * The body, the metadata and the affinity key are encrypted together. The body column holds as many
 * bytes of ciphertext as the body had, and `seal` holds the rest, so size limits work without the
 * key. The node, the message name and the time stay in plaintext, because queries use them.
 *
 * A node that starts with a new key re-encrypts all rows in one transaction, if the disk has room.
 * It then has SQLite rewrite the file, because deleted rows leave their bytes behind. The `unclean`
 * marker stays set until the rewrite is done, so the next start finishes it after a crash.
 */
import { joinBytes } from "@mycnet/protocols/bytes";
import { decode, encode } from "@mycnet/protocols/codec";
import {
  type Databases,
  type DeliveredFields,
  type OpenedDatabase,
  type Sealer,
  type SqlDatabase,
  type SqlRow,
  type SqlValue,
  textOf,
} from "../../../../core/mod.ts";
import {
  hasOldMessageData,
  keysInNote,
  messageKeyNote,
  noteWithKey,
} from "../../../shared/storage/database_keys.ts";
import { checkRewriteRoom, eraseOldData } from "../../../shared/storage/erase_old_data.ts";
import { configuredKeys, keyMissing, openerFor } from "../../../shared/storage/sealing.ts";
import { readText, selectText } from "./text_columns.ts";

/** The stored part of a message. */
export interface Contents {
  readonly type: number;
  readonly fields: DeliveredFields;
  readonly body: Uint8Array;
}

/** The columns, in the order of {@linkcode MessageColumns.of}. */
export const contentColumns = "type, route, fencing, body, metadata, affinity, seal";
/** The same columns, as {@linkcode MessageColumns.read} needs them selected. */
export const selectedContents: string = contentColumns.replace(/route|affinity/g, selectText);

/** Converts between a message and its columns. */
export class MessageColumns {
  readonly #sealer: Sealer | undefined;
  readonly #opener: Pick<Sealer, "open"> | undefined;
  readonly #path: string;

  /** @param path The database's path, for error messages. */
  constructor(sealer: Sealer | undefined, path: string) {
    this.#sealer = sealer;
    this.#opener = sealer ?? openerFor("databases");
    this.#path = path;
  }

  /** Returns the column values for a message from or to `node`. */
  of(node: string, { type, fields, body }: Contents): SqlValue[] {
    const { route = null, fencingEpoch = null, metadata = null, affinityKey = null } = fields;
    const clear = [type, route, fencingEpoch];
    if (this.#sealer === undefined) return [...clear, body, metadata, affinityKey, null];
    const isBare = metadata === null && affinityKey === null;
    const rest = isBare ? new Uint8Array(0) : encode([metadata, affinityKey]);
    const sealed = this.#sealer.seal(nameOf(node, type, route), joinBytes([body, rest]));
    return [...clear, sealed.subarray(0, body.length), null, null, sealed.subarray(body.length)];
  }

  /** Returns the message in a row. @throws `state_key_missing`, `corrupted`. */
  read(node: string, row: SqlRow): Contents {
    const type = row.type as number;
    const route = readText(row.route);
    let body = row.body as Uint8Array;
    let { metadata } = row;
    let affinity = readText(row.affinity);
    if (row.seal !== null) {
      if (this.#opener === undefined) throw keyMissing(this.#path);
      const sealed = joinBytes([body, row.seal as Uint8Array]);
      const plain = this.#opener.open(nameOf(node, type, route), sealed, this.#path);
      const rest = plain.subarray(body.length);
      body = plain.subarray(0, body.length);
      if (rest.length > 0) {
        [metadata, affinity] = decode(rest) as [Uint8Array | null, string | null];
      }
    }
    const fields = {
      route: route ?? undefined,
      metadata: metadata as Uint8Array | null ?? undefined,
      affinityKey: affinity ?? undefined,
      fencingEpoch: row.fencing as number | null ?? undefined,
    };
    return { type, fields, body };
  }
}

/** The associated data of the ciphertext. It binds the message to its node, type and route. */
function nameOf(node: string, type: number, route: string | null): string {
  return `message ${node} ${type} ${route ?? ""}`;
}

/**
 * Brings all messages in a database under the current key, or into plaintext if there is none.
 * @returns why the rewrite is unfinished, if it is. The database can be used all the same.
 * @throws `state_key_missing` if the database uses a key that is not configured. Nothing is changed
 * in that case.
 */
export function encryptContents(opened: OpenedDatabase, databases: Databases): string | undefined {
  const { database, path } = opened;
  const keyId = databases.sealer?.keyId ?? "";
  const note = messageKeyNote(database);
  const unfinished = (error: unknown): string =>
    `${path} is not fully rewritten for the state key, and may hold plaintext or data under a ` +
    `former key: ${textOf(error)}; restart the node when that is fixed`;
  if (note !== keyId) {
    if (keyId === "" && configuredKeys().keys.length === 0) throw keyMissing(path);
    try {
      checkRewriteRoom(database, databases);
    } catch (error) {
      checkKeysPresent(note, path);
      setKeyNote(database, noteWithKey(note, keyId));
      return unfinished(error);
    }
    rewriteRows(opened, databases.sealer);
  }
  if (!hasOldMessageData(database)) return undefined;
  try {
    if (keyId !== "") eraseOldData(database, databases);
    database.exec("DELETE FROM meta WHERE key = 'unclean'");
    return undefined;
  } catch (error) {
    return unfinished(error);
  }
}

function checkKeysPresent(note: string, path: string): void {
  const present = ["", ...configuredKeys().keys.map((it) => it.id)];
  if (!keysInNote(note).every((it) => present.includes(it))) throw keyMissing(path);
}

function setKeyNote(database: SqlDatabase, note: string): void {
  if (note === "") return database.exec("DELETE FROM meta WHERE key = 'sealed'");
  database.prepare(
    "INSERT INTO meta VALUES ('sealed', ?), ('unclean', 1) " +
      "ON CONFLICT DO UPDATE SET value = excluded.value",
  ).run(note);
}

function rewriteRows({ database, path }: OpenedDatabase, sealer: Sealer | undefined): void {
  const columns = new MessageColumns(sealer, path);
  database.exec("BEGIN IMMEDIATE");
  try {
    for (const table of ["outbox", "dead"]) encryptRows(database, table, columns);
    setKeyNote(database, sealer?.keyId ?? "");
    database.exec("COMMIT");
  } catch (error) {
    if (database.isTransaction) database.exec("ROLLBACK");
    throw error;
  }
}

function encryptRows(
  database: OpenedDatabase["database"],
  table: string,
  columns: MessageColumns,
): void {
  // Read one row at a time: the table may be larger than memory.
  const next = database.prepare(
    `SELECT rowid AS row, node, ${selectedContents} FROM ${table} WHERE rowid > ? ORDER BY rowid LIMIT 1`,
  );
  const places = contentColumns.split(", ").map((it) => `${it} = ?`).join(", ");
  const update = database.prepare(`UPDATE ${table} SET ${places} WHERE rowid = ?`);
  for (let row = next.get(-1); row !== undefined; row = next.get(row.row!)) {
    const node = row.node as string;
    update.run(...columns.of(node, columns.read(node, row)), row.row!);
  }
}
