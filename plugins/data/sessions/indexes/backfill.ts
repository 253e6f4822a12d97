/** The background work on an index that needs only its own shard. Each step is safe to repeat. */
import { encode } from "@mycnet/protocols/codec";
import {
  decodeRecord,
  recordRow,
  type Row,
  sessionOfRow,
  type SessionRecord,
  viewRecord,
} from "@mycnet/protocols/sessions";
import { sessionLimits } from "../../../../core/contracts/sessions.ts";
import { inCleanContext } from "../../../../core/kernel/async_context.ts";
import { decodeState } from "../../../shared/shards/stored_state.ts";
import { checkLimit } from "../host/draft.ts";
import { recordRows } from "../host/row_order.ts";
import type { SessionType } from "../host/session_type.ts";
import { fillDefaults } from "../host/state_defaults.ts";
import type { ShardIndex } from "./catalog.ts";
import { type Entries, entriesOf, haveSamePlaces, noEntries } from "./entries.ts";
import { indexRows, markRow, rowsOfSameIndex, writeOf } from "./rows.ts";
import type { ShardIndexes } from "./shard_indexes.ts";
import { covers, specsOf } from "./spec.ts";

/** One step reads or writes about this many rows, or this many bytes. */
export const stepRows = 256;
export const stepBytes: number = 256 * 1024;

/** True if this host's code has the defaults that an index expects. */
export function hasDefaultsOf({ definition }: SessionType, { spec }: ShardIndex): boolean {
  return specsOf(definition).some((it) => it.signature === spec.signature && covers(it, spec));
}

/** True if this host's code can migrate sessions for an index. */
export function canMigrateFor(type: SessionType, { spec }: ShardIndex): boolean {
  return type.stateVersion >= spec.stateVersion;
}

/** Appends the entries of the next sessions, together with the new position. */
export function backfillSome(indexes: ShardIndexes, index: ShardIndex): void {
  const rows: Row[] = [];
  const findsDefaults = hasDefaultsOf(indexes.type, index);
  let position: string | undefined;
  let sessions = 0;
  let bytes = 0;
  for (const { key, value } of indexes.term.scan([index.position!, recordRows[1]], stepRows)) {
    const stored = indexes.entriesOfRow(index, value);
    const lacksDefault = stored.lacksDefault ||
      (findsDefaults && changesWithDefaults(indexes.type, index, value, stored));
    const firstRow = rows.length;
    indexes.addWrites(index, sessionOfRow(key)!, noEntries, { ...stored, lacksDefault }, rows);
    sessions++;
    bytes += rows.slice(firstRow).reduce((sum, it) => sum + it.key.length, value.length);
    if (sessions < stepRows && bytes < stepBytes) continue;
    position = key;
    break;
  }
  const sessionsRead = index.sessionsRead + sessions;
  const ended = position === undefined && { hasEntries: true, isCurrent: true };
  indexes.catalog.update(index, { position, sessionsRead, ...ended }, rows);
}

/** Finds the defaults that a spec does not show, such as those within a union. */
function changesWithDefaults(
  type: SessionType,
  { spec }: ShardIndex,
  value: Uint8Array,
  stored: Entries,
): boolean {
  const record = viewRecord(value);
  if (record.stateVersion !== type.stateVersion) return false;
  try {
    const state = decodeState(record.state);
    if (!fillDefaults(type.definition.session.state, state)) return false;
    return !haveSamePlaces(stored, entriesOf(spec, state, record.stateVersion));
  } catch {
    return false; // It has no entries, with or without defaults.
  }
}

/**
 * Stores a marked session as this host's code sees it, and removes the mark.
 * @returns false if the session is in use, and has to be tried again.
 * @throws what `migrate` throws.
 */
export async function refreshSession(
  indexes: ShardIndexes,
  index: ShardIndex,
  mark: "outdated" | "lacksDefault",
  key: string,
): Promise<boolean> {
  const { type, term } = indexes;
  const row = recordRow(key);
  await term.prefetch(key);
  const stored = term.read(row);
  const record = stored && decodeRecord(stored);
  if (record !== undefined && type.isNewer(record) && mark === "lacksDefault") return false;
  const current = record && await currentRecord(type, key, record);
  // A handler that is running would store its own view of the session afterwards.
  if (!indexes.isWritable || term.locks.isHeld(key) || term.read(row) !== stored) return false;
  const rows = [writeOf(markRow(index, mark, key), undefined)];
  if (current !== undefined && current !== record) rows.push(type.write(key, current));
  term.append({ time: type.host.wallTime(), rows });
  return true;
}

async function currentRecord(
  type: SessionType,
  key: string,
  record: SessionRecord,
): Promise<SessionRecord> {
  if (type.isOlder(record)) return await inCleanContext(() => type.migrate(key, record));
  const decoded = decodeState(record.state);
  if (type.isNewer(record) || !fillDefaults(type.definition.session.state, decoded)) return record;
  const state = encode(decoded, "state");
  checkLimit("the session's state", state.length, sessionLimits.stateBytes, "bytes");
  return { ...record, state };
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
