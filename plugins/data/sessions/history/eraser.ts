/**
 * Erases the past of sessions that were deleted with `eraseHistory`.
 *
 * A session may have more changes than fit one log entry. So the deletion only stores an erasure
 * row, and this works it off in steps: it deletes the session's earlier changes, blanks the stored
 * results of its calls, and then deletes the erasure row.
 */
import { decodeViews } from "@mycnet/protocols/codec";
import { recordRow, type Row } from "@mycnet/protocols/sessions";
import { CallError } from "../../../../core/mod.ts";
import {
  encodeKeyedResult,
  endOfKeyedResult,
  keyedResultOf,
} from "../../shards/rows/keyed_results.ts";
import { deletionOf, type RowRange } from "../../shards/rows/row_order.ts";
import { type StepLimits, takeStep } from "../../shards/term/scan.ts";
import { idempotencyMs } from "../calls/calls.ts";
import { encodeError } from "../calls/stored_outcomes.ts";
import { changesOf } from "./chains.ts";
import {
  changeRow,
  erasedKeyOf,
  erasureRows,
  headRow,
  positionOf,
  previousOf,
  viewChange,
  writeHead,
} from "./rows.ts";
import type { ShardHistory } from "./shard_history.ts";

/** The limits of one step of deleting from a history. */
export const trimLimits: StepLimits = { rows: 512, bytes: 1024 * 1024 };

/**
 * Where an erasure continues: the key of its row, and of the last result row that it has handled.
 */
interface Cursor {
  readonly erasure: string;
  readonly result: string;
}

/** The writes that erase one row, and the bytes that were read for them. */
interface Removal {
  readonly writes: readonly Row[];
  readonly readBytes?: number;
  readonly cursor?: Cursor;
}

/**
 * Returns the range of a session's stored results. Their keys are `i"<session>""<idempotency
 * key>"`, and `#` is the character after the quote.
 */
function resultRowsOf(key: string): RowRange {
  const prefix = `i${recordRow(key)}`;
  return { after: prefix, before: `${prefix}#` };
}

/** The eraser of one shard, on its primary. Each step must be committed before the next. */
export class Eraser {
  readonly #history: ShardHistory;
  #cursor: Cursor | undefined;

  constructor(history: ShardHistory) {
    this.#history = history;
  }

  /** Returns false if no erasure is left. @throws as `Term.append`. */
  eraseSome(): boolean {
    const removals = takeStep(this.#removals(), trimLimits, (it) => it.readBytes ?? 0).items;
    this.#history.term.write(removals.flatMap((it) => it.writes));
    this.#cursor = removals.at(-1)?.cursor;
    return removals.length > 0;
  }

  *#removals(): Generator<Removal> {
    const { copy } = this.#history.term;
    for (const erasure of copy.scan(erasureRows)) {
      const key = erasedKeyOf(erasure);
      yield* this.#changeRemovals(key, erasure);
      yield* this.#resultRemovals(key, erasure);
      yield { writes: [deletionOf(erasure.key)] };
    }
  }

  /**
   * A session's changes form a linked list, the newest first. A step may end at any removal, so
   * each leaves a head row, which points to the rest of the list.
   */
  *#changeRemovals(key: string, erasure: Row): Generator<Removal> {
    for (const row of changesOf(this.#history, key, positionOf(erasure))) {
      const [position, value] = row;
      const writes = [changeRow(position), headRow(key, position)].map(deletionOf);
      // An earlier erasure has removed the rest, possibly in this step.
      if (viewChange(row).erases) {
        yield { writes };
        return;
      }
      const previous = previousOf(row);
      if (this.#history.changeAt(previous) !== undefined) writes.push(writeHead(key, previous));
      yield { writes, readBytes: value.length };
    }
  }

  /**
   * Replaces the results of earlier calls with an error. Their idempotency keys stay, because a
   * repeated call would otherwise run again and bring the erased data back.
   */
  *#resultRemovals(key: string, erasure: Row): Generator<Removal> {
    const { type, term } = this.#history;
    const change = this.#history.changeAt(positionOf(erasure));
    // If the erasing change has expired, its time is unknown, and all results are erased.
    const erasedAt = change === undefined ? Infinity : viewChange(change).time;
    const { after: start, before } = resultRowsOf(key);
    const after = this.#cursor?.erasure === erasure.key ? this.#cursor.result : start;
    for (const row of term.copy.scan({ after, before })) {
      const latest = term.peek(row.key);
      if (latest === undefined) continue;
      const keyed = keyedResultOf(decodeViews(latest));
      const writes: Row[] = [];
      // The short life of a result ends `idempotencyMs` after its call.
      const isFromBeforeErasure = keyed.expires < erasedAt + idempotencyMs;
      if (isFromBeforeErasure) {
        const gone = new CallError("answer_gone", "this call has run, and its result was erased");
        const value = encodeKeyedResult({ ...keyed, result: encodeError(type.name, gone)! });
        writes.push({ key: row.key, value, due: endOfKeyedResult(keyed) });
      }
      yield { writes, readBytes: latest.length, cursor: { erasure: erasure.key, result: row.key } };
    }
  }
}
