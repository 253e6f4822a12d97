/**
 * The encryption layer over a shard's stored rows (stored_rows.ts): it encrypts writes and decrypts
 * reads. Without a state key, values pass through unchanged. The keys of rows are never encrypted.
 * To _seal_ is to encrypt.
 *
 * After a key rotation, rows are under several keys. So the shard's checkpoint has a _key note_
 * that lists them all. `open` adds the current key before any row uses it, and `rewrite` removes
 * the others.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import type { Row } from "@mycnet/protocols/sessions";
import { copyOf, MycnetError } from "../../../../../core/mod.ts";
import { noteWithKey } from "../../../../shared/storage/database_keys.ts";
import type { RowCursor } from "../lsm/block.ts";
import type { DueRow } from "../lsm/due_rows.ts";
import type { LiveRow, RowRange } from "../../rows/row_order.ts";
import type { StoredRow, StoredWrite } from "../database/checksums.ts";
import type { ShardDatabase } from "../database/database.ts";
import { StoredRows } from "./stored_rows.ts";

/** The data that a checkpoint stores besides the rows. */
export interface Checkpoint {
  /** The last log entry that the rows reflect. 0 while a snapshot is being loaded. */
  readonly sequence: number;
  /** The saved table of call results. */
  readonly receipts: readonly Uint8Array[];
}

/** The stored rows and checkpoint of one shard. */
export class DecryptedRows {
  readonly #database: ShardDatabase;
  readonly #rows: StoredRows;
  /** The ids of the state keys under which rows may be stored. */
  #keyNote: string;

  constructor(database: ShardDatabase, type: string, shard: number) {
    this.#database = database;
    this.#keyNote = database.keyId;
    this.#rows = StoredRows.of(database, type, shard);
  }

  /**
   * Returns the last checkpoint, if any, and notes that rows may now be under the current key.
   * @throws `state_key_missing`, `corrupted`, `unavailable`.
   */
  async open(): Promise<Checkpoint | undefined> {
    await this.#rows.open();
    const found = this.#rows.checkpoint.read();
    if (found === undefined) return undefined;
    const receipts = decode(this.#unseal(found)) as Uint8Array[];
    const checkpoint = { sequence: found.due, receipts }; // It is stored in the shape of a row.
    // `key_id` is the key note. It is empty if nothing is encrypted.
    if (found.key_id !== "" && this.#database.opener === undefined) throw this.#keyMissing();
    this.#keyNote = noteWithKey(`${found.key_id}`, this.#database.keyId);
    if (this.#keyNote !== found.key_id) await this.write([], checkpoint, false);
    return checkpoint;
  }

  /**
   * Brings all rows under the current key. Nothing else may use the shard meanwhile.
   * @param beforePage gets the size of each page in bytes, and throws to end the rewrite.
   * @throws as {@linkcode open}.
   */
  async rewrite(beforePage: (bytes: number) => void): Promise<void> {
    const checkpoint = await this.open();
    if (checkpoint === undefined || this.#keyNote === this.#database.keyId) return;
    for (let page = await this.page(""); page !== undefined; page = await this.page(page.last)) {
      beforePage(page.rows.reduce((sum, it) => sum + it.key.length + it.value.length, 0));
      await this.#rows.write(page.rows.map((it) => this.#writeOf(it)));
      await this.#rows.purge(); // At once, so that the disk never holds the shard twice.
    }
    await this.#rows.purge();
    this.#keyNote = this.#database.keyId;
    await this.write([], checkpoint, false);
  }

  /** As {@linkcode StoredRows.expectReadsByKey}. */
  expectReadsByKey(): void {
    this.#rows.expectReadsByKey();
  }

  /** Returns the value of a row. */
  get(key: string): Uint8Array | undefined {
    const found = this.#rows.row(key);
    return found && this.#unseal(found);
  }

  /**
   * Reads a row in the background. Returns no promise if `get` would need no read.
   * @param take gets a view of the row that is valid only during the call. It gets undefined if the
   * read has failed, in which case `get` reports the error.
   */
  fetch(key: string, take: (row: Row | undefined) => void): Promise<void> | undefined {
    return this.#rows.tree.version.fetch(key, (found) => {
      if (found === undefined) take({ key, value: undefined, due: 0 });
      else take(found === "unknown" ? undefined : this.#tryUnseal(found));
    });
  }

  /** As `LsmTree.prefetch`. */
  async prefetch(range: RowRange, rows: number): Promise<void> {
    await this.#rows.tree.version.prefetch(range, rows);
  }

  /** As `LsmTree.prefetchGroup`. */
  prefetchGroup(range: RowRange, isBackward: boolean): Promise<unknown> | undefined {
    return this.#rows.tree.version.prefetchGroup(range, isBackward);
  }

  /**
   * Marks the shard as diverged from its log, so that it is rebuilt. Returns the error to throw.
   */
  diverged(why: string): Error {
    const { type, shard, label } = this.#rows.name;
    this.#database.diverged.add(`${type}/${shard}`);
    return this.#database.damaged(`${why} (${label})`);
  }

  /** As {@linkcode StoredRows.page}. */
  async page(after: string): Promise<{ rows: LiveRow[]; last: string } | undefined> {
    const page = await this.#rows.page(after);
    return page && { rows: page.rows.map(this.#liveRowOf), last: page.last };
  }

  /** As {@linkcode StoredRows.scan}. */
  scan(range: RowRange): Iterable<LiveRow> {
    return this.#rows.scan(range).map(this.#liveRowOf);
  }

  /** As {@linkcode StoredRows.scanBackward}. */
  scanBackward(range: RowRange): Iterable<LiveRow> {
    return this.#rows.scanBackward(range).map(this.#liveRowOf);
  }

  /** As `StoredTree.cursors`. */
  cursors(range: RowRange, isBackward: boolean): Iterable<RowCursor> {
    return this.#rows.tree.cursors(range, isBackward);
  }

  /** Returns the row of a cursor that is not at a tombstone. */
  rowAt(cursor: RowCursor): LiveRow {
    return this.#liveRowOf(cursor.row()!);
  }

  /** As {@linkcode StoredRows.totals}. */
  totals(of: "count" | "size", range: RowRange): AsyncIterable<number> {
    return this.#rows.totals(of, range);
  }

  /** As `LsmTree.estimateBytes`. */
  estimateBytes(range: RowRange): number {
    return this.#rows.tree.version.estimateBytes(range);
  }

  /** As {@linkcode StoredRows.earliest}. */
  earliest(limit: number): readonly DueRow[] {
    return this.#rows.earliest(limit);
  }

  /** True if `write` can store blocks as they are. With encryption, it needs single rows. */
  get takesBlocks(): boolean {
    return this.#database.sealer === undefined;
  }

  /**
   * Stores rows and a checkpoint atomically. With `replace`, it first deletes all other rows.
   * The rows and blocks are as in {@linkcode StoredRows.write}.
   */
  write(
    rows: Iterable<Row>,
    { sequence, receipts }: Checkpoint,
    replace: boolean,
    blocks?: readonly Uint8Array[],
  ): Promise<void> {
    const checkpoint = this.#seal("", sequence, encode(receipts));
    return this.#rows.write(
      Iterator.from(rows).map((it) => this.#writeOf(it)),
      this.#rows.checkpoint.put(checkpoint, this.#keyNote),
      replace,
      blocks,
    );
  }

  readonly #liveRowOf = (row: StoredRow): LiveRow => ({
    key: row.key,
    value: this.#unseal(row),
    due: row.due,
  });

  #writeOf({ key, value, due }: Row): StoredWrite {
    return value === undefined ? { key, due: 0, sealed: 0, value } : this.#seal(key, due, value);
  }

  #seal(key: string, due: number, plain: Uint8Array): StoredRow {
    const { sealer } = this.#database;
    const value = sealer?.seal(this.#labelOf(key), plain) ?? plain;
    return { key, due, sealed: sealer ? 1 : 0, value };
  }

  #unseal({ key, value, sealed }: StoredRow): Uint8Array {
    const { opener, file } = this.#database;
    if (!sealed) return value;
    if (opener !== undefined) return opener.open(this.#labelOf(key), value, file.path);
    throw this.#keyMissing();
  }

  #keyMissing(): MycnetError {
    const { path } = this.#database.file;
    return new MycnetError("state_key_missing", `${path} is encrypted, but no state key is set`);
  }

  #tryUnseal(row: StoredRow): Row | undefined {
    if (!row.sealed) return row;
    try {
      // The value may be in shared memory, which a cipher does not take.
      return this.#liveRowOf({ ...row, value: copyOf(row.value) });
    } catch {
      return undefined; // `get` reports the error.
    }
  }

  /**
   * Returns the label that a value is sealed under, so that it cannot be opened as another row's.
   * The checkpoint has the empty key.
   */
  #labelOf(key: string): string {
    return `session ${this.#rows.name.type}/${this.#rows.name.shard} ${key || "receipts"}`;
  }
}
