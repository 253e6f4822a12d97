/** The steps that fill an index from the sessions, and that delete one. Each is safe to repeat. */
import { type Row, sessionOfRow } from "@mycnet/protocols/sessions";
import { recordRows } from "../host/row_order.ts";
import { levelOf, type ShardIndex } from "./catalog.ts";
import { isExclusive, noEntries } from "./entries.ts";
import { indexRows, rowsOfSameIndex, writeOf } from "./rows.ts";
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
    indexes.addWrites(index, sessionOfRow(key)!, noEntries, entries, rows);
    if (index.spec.unique) terms.push(...entries.terms.filter(isExclusive));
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
