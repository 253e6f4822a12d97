/**
 * Maps a message to the columns of the delivery database, encrypted if a key is configured.
 *
 * The body, the metadata and the affinity key are encrypted together. The body column holds as many
 * bytes of ciphertext as the body had, and `seal` holds the rest, so size limits work without the
 * key. The node, the message name and the time stay in plaintext, because queries use them.
 *
 * A database has one key at a time. A node that starts with a new key re-encrypts all rows in one
 * transaction. It then has SQLite rewrite the file, because deleted rows leave their bytes behind.
 * The `unclean` marker stays set until the rewrite is done, so the next start finishes it after a
 * crash.
 */
import { joinBytes } from "@mycnet/protocols/bytes";
import { decode, encode } from "@mycnet/protocols/codec";
import {
  type DeliveredFields,
  type Host,
  type OpenedDatabase,
  type Sealer,
  type SqlRow,
  type SqlValue,
  textOf,
} from "../../../../core/mod.ts";
import { eraseOldData } from "../../../shared/storage/erase_old_data.ts";
import { keyMissing } from "../../../shared/storage/sealing.ts";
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
  readonly #path: string;

  /** @param path The database's path, for error messages. */
  constructor(sealer: Sealer | undefined, path: string) {
    this.#sealer = sealer;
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
      if (this.#sealer === undefined) throw keyMissing(this.#path);
      const sealed = joinBytes([body, row.seal as Uint8Array]);
      const plain = this.#sealer.open(nameOf(node, type, route), sealed, this.#path);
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
 * Encrypts all messages in a database with the current key.
 * @throws `state_key_missing` if the database uses a key that is not configured. Nothing is changed
 * in that case.
 */
export function encryptContents(
  { database, path }: OpenedDatabase,
  sealer: Sealer | undefined,
  host: Pick<Host, "log">,
): void {
  const noted = (key: string) =>
    database.prepare("SELECT value FROM meta WHERE key = ?").get(key)?.value;
  const present = noted("sealed");
  if (sealer === undefined) {
    if (present === undefined) return;
    throw keyMissing(path);
  }
  if (present !== sealer.keyId) {
    const columns = new MessageColumns(sealer, path);
    database.exec("BEGIN IMMEDIATE");
    try {
      for (const table of ["outbox", "dead"]) encryptRows(database, table, columns);
      database.prepare(
        "INSERT INTO meta VALUES ('sealed', ?), ('unclean', 1) " +
          "ON CONFLICT DO UPDATE SET value = excluded.value",
      ).run(sealer.keyId);
      database.exec("COMMIT");
    } catch (error) {
      if (database.isTransaction) database.exec("ROLLBACK");
      throw error;
    }
  }
  if (noted("unclean") === undefined) return;
  try {
    eraseOldData(database);
    database.exec("DELETE FROM meta WHERE key = 'unclean'");
  } catch (error) {
    host.log.error(
      "Plaintext of messages stored before encryption was enabled may remain in the database",
      {
        path,
        error: textOf(error),
        remedy:
          "Free enough disk space for three copies of the file. The cleanup is retried at the next start.",
      },
    );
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
