/**
 * The steps of the background work on a shard's indexes. Each is small, and safe to repeat.
 *
 * A backfill gives the existing sessions their entries in a new index. The other steps delete
 * garbage: the rows of a dropped index, and the marks of a former projection (see rows.ts).
 */
import { type Row, sessionOfRow } from "@mycnet/protocols/sessions";
import { deletionOf, type LiveRow, recordRows } from "../../shards/rows/row_order.ts";
import { readStep, type StepLimits, takeStep } from "../../shards/term/scan.ts";
import { levelOf, type ShardIndex } from "./catalog.ts";
import { isExclusive } from "./entries.ts";
import { legacyMarks } from "./legacy.ts";
import {
  indexRows,
  projectionMarks,
  projectionOfMark,
  rowsOfKind,
  rowsOfSameIndex,
} from "./rows.ts";
import { entriesOfRow, type ShardIndexes } from "./shard_indexes.ts";

/** What one step of the work on an index reads or writes. */
export const stepLimits: StepLimits = { rows: 256, bytes: 256 * 1024 };

/** What one step of a backfill has appended. */
export interface BackfillStep {
  /** Its sessions' values in a unique index. They have to be claimed (unique_terms.ts). */
  readonly terms: readonly string[];
  /** The change that records the step as done. */
  readonly progress: Partial<ShardIndex>;
}

/** True during the second backfill of an older index, which adds the sessions without `orderBy`. */
export function isCompleting({ hasUnordered, filled, position }: ShardIndex): boolean {
  return hasUnordered === true && filled !== undefined && position !== undefined;
}

/** Appends the entries of the next sessions. */
export function backfillSome(indexes: ShardIndexes, index: ShardIndex): BackfillStep {
  const rows: Row[] = [];
  const terms: string[] = [];
  /** Adds a session's writes, and returns the bytes that count against the step's limit. */
  const addSession = ({ key, value }: LiveRow): number => {
    const firstRow = rows.length;
    const entries = entriesOfRow(index, value);
    if (isCompleting(index)) indexes.addUnordered(index, sessionOfRow(key)!, entries, rows);
    else {
      const found = indexes.addFound(index, sessionOfRow(key)!, entries, rows);
      if (index.spec.unique) terms.push(...found.filter(isExclusive));
    }
    return rows.slice(firstRow).reduce((bytes, it) => bytes + it.key.length, value.length);
  };
  const { before: recordsEnd } = recordRows;
  const records = indexes.term.scan({ after: index.position!, before: recordsEnd });
  const { items, last } = takeStep(records, stepLimits, addSession);
  indexes.term.write(rows);
  const sessionsRead = index.sessionsRead + items.length;
  const filled = last === undefined ? levelOf(index.spec) : index.filled;
  return { terms, progress: { position: last?.key, sessionsRead, filled } };
}

/**
 * Deletes the next rows of an index that was dropped or given up.
 * @returns the last of them, or undefined if none follows `from`.
 */
export function deleteSomeGarbage(
  { term, catalog }: ShardIndexes,
  from: string,
): string | undefined {
  const { before: indexesEnd } = indexRows;
  let after = from;
  while (true) {
    const [row] = term.copy.scan({ after, before: indexesEnd });
    if (row === undefined) return undefined;
    const { id, range: { before: indexEnd } } = rowsOfSameIndex(row.key);
    if (catalog.active.some((it) => it.id === id)) {
      after = indexEnd;
      continue;
    }
    const { rows } = readStep(term.copy, { after, before: indexEnd }, stepLimits);
    term.write(rows.map((it) => deletionOf(it.key)));
    return rows.at(-1)?.key;
  }
}

/** Deletes some marks that no projection needs. Returns false if there are none. */
export function deleteSomeMarks({ term }: ShardIndexes, index: ShardIndex): boolean {
  for (const marks of legacyMarks(index.id)) {
    if (term.deleteSome(marks)) return true;
  }
  for (const kind of ["changed", "failed"] as const) {
    const { after: start, before: end } = rowsOfKind(index, kind);
    let [mark] = term.copy.scan({ after: start, before: end });
    while (mark !== undefined) {
      const id = projectionOfMark(mark.key);
      const marks = projectionMarks(index, kind, id);
      if (!index.projections.some((it) => it.id === id)) return term.deleteSome(marks);
      const { before: marksEnd } = marks;
      [mark] = term.copy.scan({ after: marksEnd, before: end });
    }
  }
  return false;
}
