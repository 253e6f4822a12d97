/**
 * Keeps a shard readable as of one log entry, the cut of a backup, while it goes on changing.
 *
 * Before a row first changes after the cut, its old value is saved as another row (copy-on-write).
 * A _marker_ row says which cut is active. All these rows are replicated like any other, so they
 * need no memory and survive a failover.
 *
 * For example, row `k` is 1 at the cut, and is then set to 2 and 3. The first write also saves 1 as
 * `<prefix>k`, and the second saves nothing. `scan` lays the saved rows over the present ones, and
 * so gives 1. A cut is named by its backup's `run` and `attempt`.
 */
import { hashText } from "@mycnet/protocols/balancing";
import { decode, encode } from "@mycnet/protocols/codec";
import type { Row } from "@mycnet/protocols/sessions";
import { type Host, MycnetError, withoutCallContext } from "../../../../../core/mod.ts";
import type { Cut } from "./cut.ts";
import { type LiveRow, overlay, type RowRange } from "../../rows/row_order.ts";
import type { MemoryCut } from "./memory_cut.ts";
import type { PrimaryTerm } from "./primary_term.ts";

const markerRow = "b";
const savedRows: RowRange = { after: "b", before: "c" };
/** The rows that a backup reads: records, events, idempotency keys and prepared transactions. */
const rowsOfCut = /^["eit]/;
/** The saved value of a row that did not exist. No encoded row is this one byte. */
const absent = Uint8Array.of(0xc1);
/** How often a shard checks that its backup is still running, in ms. */
const checkMs = 10_000;
const filterBytes = 16 * 1024;

interface Marker extends Cut {
  /** The id of the shard's history. It changes when data is lost, which voids the cut. */
  readonly lineage: number | undefined;
  /** True while the saved rows are being deleted. */
  readonly hasEnded?: true;
}

/** The type that a shard belongs to. */
export interface ShardType {
  readonly name: string;
  readonly host: Host;
}

/** The cut of one shard, if it has one. */
export class CutRows {
  readonly #type: ShardType;
  readonly #term: PrimaryTerm;
  readonly #isRunning: (run: number) => Promise<boolean>;
  #marker: Marker | undefined;
  /** The prefix of the cut's saved rows. */
  #prefix = "";
  /**
   * A Bloom filter of the saved rows, which spares a disk read. Only the cut's first term has one.
   */
  #filter: Uint8Array | undefined;
  #inMemory: MemoryCut | undefined;

  /** Continues the cut of an earlier term. Call it before the term changes anything. */
  constructor(type: ShardType, term: PrimaryTerm, isRunning: (run: number) => Promise<boolean>) {
    this.#type = type;
    this.#term = term;
    this.#isRunning = isRunning;
    const stored = term.read(markerRow);
    if (stored !== undefined) this.#adopt(decode(stored) as Marker);
  }

  /** The cut of a backup that cannot write (memory_cut.ts). It may exist beside the stored one. */
  get inMemory(): MemoryCut | undefined {
    return this.#inMemory;
  }

  set inMemory(cut: MemoryCut | undefined) {
    this.#inMemory = cut;
    this.#updateWriteHook();
  }

  /** Makes the changes so far a cut, which replaces an earlier one. */
  start({ run, attempt }: Cut): void {
    const last = this.#marker;
    const isOutdated = last !== undefined &&
      (last.run === run ? last.attempt >= attempt : last.run > run);
    if (isOutdated && !last.hasEnded) {
      throw new MycnetError("unavailable", "a later backup has started");
    }
    const { lineage } = this.#term.primary;
    this.#writeMarker({ run, attempt, lineage });
    this.#filter = new Uint8Array(filterBytes);
  }

  /** @throws `conflict` unless this cut can be read. */
  check(cut: Cut): void {
    const { lineage, shard } = this.#term.primary;
    const marker = this.#activeMarkerOf(cut);
    if (marker !== undefined && marker.lineage === lineage) return;
    const message =
      `shard ${shard} of "${this.#type.name}" no longer has the backup's point in time`;
    throw new MycnetError("conflict", message, { remedy: "Take the backup again." });
  }

  /** Ends a cut, and deletes its saved rows in the background. */
  end(cut: Cut): void {
    const marker = this.#activeMarkerOf(cut);
    if (marker !== undefined) this.#writeMarker({ ...marker, hasEnded: true });
  }

  /** Sets the value that a row has in the cut. */
  set(key: string, value: Uint8Array | undefined): void {
    if (this.#filter !== undefined) setBit(this.#filter, filterBitOf(key));
    this.#term.write([{ key: this.#prefix + key, value: value ?? absent, due: 0 }]);
  }

  /** Like `ShardCopy.scan`, as of the cut. Saved rows have no due time. */
  scan({ after, before }: RowRange): Generator<LiveRow> {
    const { copy } = this.#term;
    const prefix = this.#prefix;
    const originalOf = ({ key, value }: LiveRow): Row => ({
      key: key.slice(prefix.length),
      value: isAbsent(value) ? undefined : value,
      due: 0,
    });
    const saved = copy.scan({ after: prefix + after, before: prefix + before }).map(originalOf);
    return overlay(copy.scan({ after, before }), saved);
  }

  #activeMarkerOf({ run, attempt }: Cut): Marker | undefined {
    const marker = this.#marker;
    return marker?.run === run && marker.attempt === attempt && !marker.hasEnded
      ? marker
      : undefined;
  }

  #writeMarker(marker: Marker | undefined): void {
    this.#term.write([{ key: markerRow, value: marker && encode(marker), due: 0 }]);
    this.#adopt(marker);
  }

  #adopt(marker: Marker | undefined): void {
    this.#marker = marker;
    this.#filter = undefined;
    this.#updateWriteHook();
    if (marker === undefined) return;
    this.#prefix = `${markerRow}${marker.run.toString(36)}.${marker.attempt}:`;
    void withoutCallContext(() =>
      marker.hasEnded ? this.#deleteSavedRows(marker) : this.#endIfAbandoned(marker)
    );
  }

  get #isSaving(): boolean {
    return this.#marker !== undefined && !this.#marker.hasEnded;
  }

  #updateWriteHook(): void {
    this.#term.hooks.saveForCut = this.#isSaving || this.#inMemory ? this.#saveOld : undefined;
  }

  /** The write hook: saves a row's value, if this is its first change since the cut. */
  readonly #saveOld = (key: string): void => {
    const { read } = this.#term;
    if (!rowsOfCut.test(key)) return;
    this.#inMemory?.save(key);
    if (!this.#isSaving) return;
    const isFirstChange = !this.#mayBeSaved(key) || read(this.#prefix + key) === undefined;
    if (isFirstChange) this.set(key, read(key));
  };

  /** False if the filter shows that a row has not been saved. */
  #mayBeSaved(key: string): boolean {
    return this.#filter === undefined || hasBit(this.#filter, filterBitOf(key));
  }

  /** False once the term has ended or the marker was replaced, which ends that marker's loop. */
  #isCurrent(marker: Marker): boolean {
    return this.#marker === marker && this.#term.isOpen;
  }

  /** Polls whether the backup of an active cut still runs, and ends the cut if not. */
  async #endIfAbandoned(marker: Marker): Promise<void> {
    while (this.#isCurrent(marker)) {
      try {
        await this.#type.host.sleep(checkMs, this.#term.primary.signal);
        if (!this.#isCurrent(marker)) return;
        const isRunning = await this.#isRunning(marker.run);
        if (!isRunning) this.end(marker);
      } catch {
        // Health reports why the shard or the Raft group does not answer.
      }
    }
  }

  /** Deletes the saved rows of an ended cut step by step, and then its marker. */
  async #deleteSavedRows(marker: Marker): Promise<void> {
    const term = this.#term;
    let hasFailed = false;
    while (this.#isCurrent(marker)) {
      try {
        if (hasFailed) await this.#type.host.sleep(checkMs, term.primary.signal);
        await term.pause();
        if (!this.#isCurrent(marker)) return;
        const hadRows = term.deleteSome(savedRows);
        if (!hadRows) this.#writeMarker(undefined);
        hasFailed = false;
      } catch {
        hasFailed = true; // Health reports why the shard takes no changes.
      }
    }
  }
}

function filterBitOf(key: string): number {
  return (hashText(key) >>> 0) % (8 * filterBytes);
}

function hasBit(bits: Uint8Array, bit: number): boolean {
  return (bits[bit >>> 3] & 1 << (bit & 7)) !== 0;
}

function setBit(bits: Uint8Array, bit: number): void {
  bits[bit >>> 3] |= 1 << (bit & 7);
}

function isAbsent(value: Uint8Array): boolean {
  return value.length === 1 && value[0] === absent[0];
}
