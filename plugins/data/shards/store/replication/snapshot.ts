/**
 * Sends a shard's rows to a new copy while they keep changing.
 *
 * The stored rows go first, page by page in key order. The _position_ is the last key read so far.
 * A changed row whose key is up to the position is sent again. One with a later key is normally
 * picked up from disk with its page. So the chunks add up to the state at the end of the transfer,
 * and the log need not keep entries for the new copy, however long that takes.
 *
 * For example, the position is `m`, and the rows `c` and `x` change. `c` is kept and sent again.
 * `x` is kept only until it is flushed, since its page will then have it. Only changes such as `c`
 * add work, so only they are throttled.
 */
import { joinBytes } from "@mycnet/protocols/bytes";
import { encodeChange, type Row } from "@mycnet/protocols/sessions";
import { type Host, MycnetError } from "../../../../../core/mod.ts";
import type { DecryptedRows } from "../stored/decrypted_rows.ts";
import { PackedRows } from "../memory/packed_rows.ts";
import { groupRows, sizeOfRow, sortable } from "../../rows/row_order.ts";
import { WriteThrottle } from "./write_throttle.ts";

const chunkBytes = 512 * 1024;
/**
 * Changed rows are resent once they reach this size. Otherwise a hot row would follow every page.
 */
const resendBytes = 8 * 1024 * 1024;
/** With more changed rows than this, the new copy cannot keep up. */
const maxChangedBytes = 128 * 1024 * 1024;

/** The first byte of a snapshot chunk. */
export const chunkKinds = { rows: 1, receipts: 2 } as const;

/** The copy that a {@linkcode Snapshot} reads. */
export interface SnapshotSource {
  /** Undefined if all rows are in memory. */
  readonly stored: DecryptedRows | undefined;
  /** True if the stored version of a row is not the latest. */
  isUnwritten(key: string): boolean;
  /** Returns the saved results of calls, after applying all deferred entries. */
  receipts(): readonly Uint8Array[];
}

/** One transfer. */
export class Snapshot implements Disposable {
  readonly #throttle: WriteThrottle;
  readonly #source: SnapshotSource;
  /** `sortable` of the last key whose page has been read. */
  #position = "";
  /**
   * The latest version of each changed row, until it is sent or a later page is sure to have it.
   */
  #changed = new PackedRows();
  #failure: MycnetError | undefined;

  constructor(source: SnapshotSource, host: Pick<Host, "after">) {
    this.#throttle = new WriteThrottle(host);
    this.#source = source;
  }

  /** True while changes wait for this transfer. */
  get isThrottling(): boolean {
    return this.#throttle.hasWaiters;
  }

  /** Notes a row that is unwritten at the start, or changes later. */
  add(row: Row): void {
    if (this.#failure !== undefined) return;
    if (this.#hasSent(row.key)) this.#throttle.changed(sizeOfRow(row));
    this.#changed.set(row);
    if (this.#changed.bytes <= maxChangedBytes) return;
    this.fail(new MycnetError("overloaded", "the shard changes faster than it can be copied"));
  }

  /** Returns a promise if a change should wait. @param key that of its row, if it is known. */
  untilRoom(key: string | undefined): Promise<void> | undefined {
    return key === undefined || this.#hasSent(key) ? this.#throttle.untilCredit() : undefined;
  }

  [Symbol.dispose](): void {
    this.fail(new MycnetError("closed", "the snapshot has ended"));
  }

  /** Makes the transfer end with an error. */
  fail(error: MycnetError): void {
    this.#failure = error;
    this.#changed = new PackedRows();
    this.#throttle[Symbol.dispose]();
  }

  /**
   * Returns the chunks.
   * @param advance tells the log that they reflect the entries applied so far.
   */
  async *chunks(advance: () => void): AsyncGenerator<Uint8Array> {
    const { stored } = this.#source;
    let after = "";
    while (stored !== undefined) {
      this.#forgetStored();
      const page = await stored.page(after);
      if (page === undefined) break;
      after = page.last;
      this.#position = sortable(after);
      yield* this.#rowChunks(page.rows, advance);
      if (this.#changed.bytes < resendBytes) continue;
      yield* this.#rowChunks(this.#takeResendable(), advance);
    }
    // The last changed rows and the call results are taken in one turn, so that they complete the
    // state as of one entry.
    const receipts = this.#source.receipts();
    const rows = this.#changed.values();
    if (this.#failure !== undefined) throw this.#failure;
    advance();
    this[Symbol.dispose]();
    yield* groupRows(rows, chunkBytes).map(rowsChunk);
    for (const chunk of receipts) {
      yield joinBytes([Uint8Array.of(chunkKinds.receipts), chunk]);
    }
  }

  *#rowChunks(
    rows: readonly Row[],
    advance: () => void,
  ): Generator<Uint8Array> {
    for (const group of groupRows(rows, chunkBytes)) {
      if (this.#failure !== undefined) throw this.#failure;
      advance();
      yield rowsChunk(group);
      this.#throttle.sent(group.reduce((sum, it) => sum + sizeOfRow(it), 0));
    }
  }

  /** True if the row is sent and has not changed since, so that a change adds to the work left. */
  #hasSent(key: string): boolean {
    return !this.#changed.has(key) && sortable(key) <= this.#position;
  }

  /**
   * Forgets the changed rows after the position that are flushed by now. Their pages will have
   * them.
   */
  #forgetStored(): void {
    for (const key of this.#changed.keys()) {
      if (sortable(key) > this.#position && !this.#source.isUnwritten(key)) {
        this.#changed.delete(key);
      }
    }
  }

  /**
   * Takes the changed rows up to the position. Later ones must wait, or their pages would undo
   * them.
   */
  #takeResendable(): Row[] {
    const rows = this.#changed.values().filter((it) => sortable(it.key) <= this.#position);
    for (const { key } of rows) this.#changed.delete(key);
    return rows;
  }
}

function rowsChunk(rows: readonly Row[]): Uint8Array {
  return joinBytes([Uint8Array.of(chunkKinds.rows), encodeChange({ time: 0, rows })]);
}
