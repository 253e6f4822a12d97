/**
 * The cut of a backup that writes nothing, for a cluster whose disks are full.
 *
 * The cut is the shard's committed state, so it has every acknowledged change. If a row changes
 * later, its old value is kept in memory. Unlike the cut of cut_rows.ts, it ends with the term.
 */
import type { Row } from "@mycnet/protocols/sessions";
import { MycnetError } from "../../../../../core/mod.ts";
import type { Cut } from "./cut.ts";
import { type LiveRow, overlay, type RowRange, sortedKeys } from "../../rows/row_order.ts";
import type { PrimaryTerm } from "./primary_term.ts";

/** The most memory that the old rows of one shard may take, in bytes. */
const maxSavedBytes = 4 * 1024 * 1024;
/** What a row takes besides its key and value, in bytes. */
const overheadBytes = 100;

/** A shard as it was committed at one moment. */
export class MemoryCut {
  /** The last entry in the cut. */
  readonly sequence: number;
  readonly #id: Cut;
  readonly #term: PrimaryTerm;
  readonly #saved = new Map<string, Row>();
  #savedBytes = 0;

  constructor(id: Cut, term: PrimaryTerm) {
    this.#id = id;
    this.#term = term;
    this.sequence = term.copy.applied;
    for (const key of term.uncommittedKeys) this.save(key);
  }

  /** True if this is the cut of that attempt. */
  is({ run, attempt }: Cut): boolean {
    return run === this.#id.run && attempt === this.#id.attempt;
  }

  /** @throws `conflict` if the old rows no longer fit. */
  check(): void {
    if (this.#savedBytes <= maxSavedBytes) return;
    const message = `shard ${this.#term.primary.shard} has changed too much during a backup ` +
      "that could not write to the disks";
    throw new MycnetError("conflict", message, { remedy: "Take the backup again." });
  }

  /** Keeps a row that is about to change. */
  save(key: string): void {
    if (this.#savedBytes > maxSavedBytes || this.#saved.has(key)) return;
    const value = this.#term.copy.get(key)?.slice();
    this.set(key, value);
    this.#savedBytes += overheadBytes + key.length + (value?.length ?? 0);
    if (this.#savedBytes > maxSavedBytes) this.#saved.clear();
  }

  /** Sets the value that a row has in the cut. */
  set(key: string, value: Uint8Array | undefined): void {
    this.#saved.set(key, { key, value, due: 0 });
  }

  /** Like `ShardCopy.scan`, as of the cut. */
  scan(range: RowRange): Generator<LiveRow> {
    const saved = sortedKeys(this.#saved.keys(), range).map((it) => this.#saved.get(it)!);
    return overlay(this.#term.copy.scan(range), saved);
  }
}
