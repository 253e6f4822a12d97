/**
 * Tells which unapplied log entries a read must wait for.
 *
 * A copy may hold entries that are acknowledged to their writers, but that it has not applied yet.
 * Waiting for all of them would slow every read of a busy shard. So a read decodes them, and waits
 * only for those that change its rows or the runtime's own.
 */
import type { EntryFilter } from "../../../shared/shards/local_reads.ts";
import { changedKeys, isBulkEntry } from "../store/mod.ts";

/** The most bytes of entries that one read decodes. It simply waits for any further entries. */
const maxDecodedBytes = 32 * 1024;

/** The keys of the rows that an entry changes. Undefined if every read has to wait for it. */
type ChangedRows = readonly string[] | undefined;

/** Caches the decoded keys. Entry numbers would be no cache key, since a truncation reuses them. */
const knownEntries = new WeakMap<Uint8Array, ChangedRows>();

/** True for the rows of a repair (`l`), a restore (`m`) and prepared transactions (`t`). */
export function isRuntimeRow(key: string): boolean {
  return key[0] === "l" || key[0] === "m" || key[0] === "t";
}

/**
 * Returns the filter of one read. @param matters tells by an entry's row keys whether to wait for
 * it.
 */
export function entriesWith(matters: (rows: readonly string[]) => boolean): EntryFilter {
  let decodedBytes = 0;
  return (entry) => {
    if (entry.length === 0) return false;
    if (!knownEntries.has(entry)) {
      decodedBytes += entry.length;
      if (decodedBytes > maxDecodedBytes) return true;
      knownEntries.set(entry, changedRows(entry));
    }
    const rows = knownEntries.get(entry);
    return rows === undefined || matters(rows);
  };
}

function changedRows(entry: Uint8Array): ChangedRows {
  if (isBulkEntry(entry)) return undefined;
  const keys = changedKeys(entry);
  return keys.some(isRuntimeRow) ? undefined : keys;
}
