/**
 * The view of a shard's rows with which a repair makes them consistent after some were lost. It
 * counts the bytes read, so that the repair can pause in time, and collects the report of the loss.
 */
import { keysInRow, type Row } from "@mycnet/protocols/sessions";
import { deletionOf, type RowRange } from "../rows/row_order.ts";
import { reportRow, unreadablePrefix } from "../store/mod.ts";
import { readStep, type StepLimits } from "../term/scan.ts";
import type { ShardType } from "../term/shard_type.ts";
import type { Term } from "../term/term.ts";

const pageLimits: StepLimits = { rows: 256, bytes: 1024 * 1024 };

/**
 * A repair. It yields after each small piece of work, and starts again from the beginning after a
 * crash, so each piece must be safe to repeat.
 */
export type RepairSteps = Generator<void, void>;

/** Reads and writes rows, and counts the bytes that it reads. */
export class DamagedRows {
  /** The bytes that were read since the repair last paused. */
  readBytes = 0;
  readonly #type: ShardType;
  readonly #term: Term;

  constructor(type: ShardType, term: Term) {
    this.#type = type;
    this.#term = term;
  }

  /** Returns the latest value of a row. */
  readonly read = (key: string): Uint8Array | undefined => {
    const value = this.#term.peek(key);
    this.readBytes += value?.length ?? 0;
    return value;
  };

  /** Appends writes that commit together. */
  write(...rows: Row[]): void {
    this.#term.write(rows);
  }

  /** Returns the keys of a range, page by page. Rows may be written in between. */
  *keys({ after, before }: RowRange): Generator<string> {
    for (;;) {
      const { rows } = readStep(this.#term, { after, before }, pageLimits);
      if (rows.length === 0) return;
      for (const { value } of rows) this.readBytes += value.length;
      yield* rows.map((it) => it.key);
      after = rows.at(-1)!.key;
    }
  }

  /**
   * Returns the keys in a range whose rows were unreadable, and have not been written again since.
   * For each unreadable row, the store has left a note: its key after `unreadablePrefix`.
   */
  lostKeys({ after, before }: RowRange): IteratorObject<string> {
    return this.keys({ after: unreadablePrefix + after, before: unreadablePrefix + before })
      .map((it) => it.slice(unreadablePrefix.length))
      .filter((it) => this.read(it) === undefined);
  }

  /** Deletes the rows of a range. */
  *deleteAll(range: RowRange): RepairSteps {
    for (const key of this.keys(range)) {
      this.write(deletionOf(key));
      yield;
    }
  }

  /** Adds a line to the report and to the node's log, unless the report has it. */
  report(text: string): void {
    const row = reportRow(text);
    if (this.read(row.key) !== undefined) return;
    this.write(row);
    const fields = { type: this.#type.name, shard: this.#term.primary.shard, lost: text };
    this.#type.host.log.warn("A shard has lost data.", fields);
  }
}

/** Returns the JSON strings in a row's key. A damaged key may have none. */
export function namesIn(row: string): string[] {
  try {
    return keysInRow(row);
  } catch {
    return [];
  }
}
