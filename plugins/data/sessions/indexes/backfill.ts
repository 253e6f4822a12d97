/** The steps that fill an index from the sessions, and that delete one. Each is safe to repeat. */
import { type Row, sessionOfRow } from "@mycnet/protocols/sessions";
import { recordRows } from "../../shards/rows/row_order.ts";
import { levelOf, type ShardIndex } from "./catalog.ts";
import { isExclusive } from "./entries.ts";
import {
  indexRows,
  projectionMarks,
  projectionOfMark,
  rowsOfKind,
  rowsOfSameIndex,
  writeOf,
} from "./rows.ts";
import type { ShardIndexes } from "./shard_indexes.ts";

/** One step reads or writes about this many rows, or this many bytes. */
export const stepRows = 256;
export const stepBytes: number = 256 * 1024;

/** What one step of a backfill has appended. */
export interface BackfillStep {
  /** The unique terms of its sessions, which have to be claimed. */
  readonly terms: readonly string[];
  /** The change that records the step as done. */
  readonly progress: Partial<ShardIndex>;
}

/** Appends the entries of the next sessions. */
export function backfillSome(indexes: ShardIndexes, index: ShardIndex): BackfillStep {
  const { type, term: own } = indexes;
  const rows: Row[] = [];
  const terms: string[] = [];
  let position: string | undefined;
  let sessions = 0;
  let bytes = 0;
  for (const { key, value } of own.scan([index.position!, recordRows[1]], stepRows)) {
    const firstRow = rows.length;
    const entries = indexes.entriesOfRow(index, value);
    const found = indexes.addFound(index, sessionOfRow(key)!, entries, rows);
    if (index.spec.unique) terms.push(...found.filter(isExclusive));
    sessions++;
    bytes += rows.slice(firstRow).reduce((sum, it) => sum + it.key.length, value.length);
    if (sessions < stepRows && bytes < stepBytes) continue;
    position = key;
    break;
  }
  if (rows.length > 0) own.append({ time: type.host.wallTime(), rows });
  const sessionsRead = index.sessionsRead + sessions;
  const filled = position === undefined ? levelOf(index.spec) : index.filled;
  return { terms, progress: { position, sessionsRead, filled } };
}

/**
 * Deletes the next rows of an index that was dropped or given up.
 * @returns the last of them, or undefined if none follows `from`.
 */
export function deleteSomeGarbage(
  { type, term, catalog }: ShardIndexes,
  from: string,
): string | undefined {
  for (let after = from;;) {
    const [row] = term.copy.scan([after, indexRows[1]], 1);
    if (row === undefined) return undefined;
    const { id, range } = rowsOfSameIndex(row.key);
    if (catalog.active.some((it) => it.id === id)) {
      after = range[1];
      continue;
    }
    const keys = term.copy.scan([after, range[1]], stepRows).take(stepRows)
      .map((it) => it.key).toArray();
    term.append({ time: type.host.wallTime(), rows: keys.map((it) => writeOf(it, undefined)) });
    return keys.at(-1);
  }
}

/** Deletes some marks of format 5, or of a former projection. Returns false if there are none. */
export function deleteSomeMarks({ type, term }: ShardIndexes, index: ShardIndex): boolean {
  const time = type.host.wallTime();
  for (const kind of ["outdated", "lacksDefault"] as const) {
    if (term.deleteSome(rowsOfKind(index, kind), time)) return true;
  }
  for (const kind of ["changed", "failed"] as const) {
    const [start, end] = rowsOfKind(index, kind);
    let [mark] = term.copy.scan([start, end], 1);
    while (mark !== undefined) {
      const id = projectionOfMark(mark.key);
      const marks = projectionMarks(index, kind, id);
      if (!index.projections!.some((it) => it.id === id)) return term.deleteSome(marks, time);
      [mark] = term.copy.scan([marks[1], end], 1);
    }
  }
  return false;
}
