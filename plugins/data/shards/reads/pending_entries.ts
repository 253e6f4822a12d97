/** Tells which log entries a read must wait for, of those that its copy has yet to apply. */
import type { EntryFilter } from "../../../shared/shards/local_reads.ts";
import { changedKeys, isBulkEntry } from "../store/mod.ts";

/** A read decodes so many bytes of entries that no other has inspected, and waits for the rest. */
const maxDecodedBytes = 32 * 1024;

/** The keys of the rows that an entry changes. Undefined if every read has to wait for it. */
type ChangedRows = readonly string[] | undefined;

/** By the entry's own bytes, and not by its number, which a truncation gives to another. */
const knownEntries = new WeakMap<Uint8Array, ChangedRows>();

/** True for the rows of a repair, a restore and prepared transactions. */
export function isRuntimeRow(key: string): boolean {
  return key[0] === "l" || key[0] === "m" || key[0] === "t";
}

/** Returns the filter of one read. @param matters gets the keys of the rows of an entry. */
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
