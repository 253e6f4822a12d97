/**
 * The log entries of a restore: the byte 3, followed by rows in the form of an SSTable's block.
 * Each copy stores that block without decoding its rows.
 */
import type { Row } from "@mycnet/protocols/sessions";
import { encodeRows } from "../lsm/block.ts";
import { inKeyOrder, sortable } from "../../rows/row_order.ts";

/** The cluster's format from which there may be such entries. */
export const bulkFormat = 5;

const entryVersion = 3;

/** Encodes rows that exist. Of several with one key, the last counts. */
export function encodeBulk(rows: readonly Row[]): Uint8Array {
  const entry = encodeRows(isAscending(rows) ? rows : latestInOrder(rows), 1);
  entry[0] = entryVersion;
  return entry;
}

/** A backup has its rows in order, so most blocks need no sorting. */
function isAscending(rows: readonly Row[]): boolean {
  let previous = "";
  for (const { key } of rows) {
    const order = sortable(key);
    if (order <= previous) return false;
    previous = order;
  }
  return true;
}

function latestInOrder(rows: readonly Row[]): Row[] {
  const latest = new Map<string, Row>();
  for (const row of rows) latest.set(row.key, row);
  return inKeyOrder([...latest.values()]);
}

/** Returns a view of an entry's block, or undefined for any other kind of entry. */
export function bulkBlockOf(entry: Uint8Array): Uint8Array | undefined {
  return entry[0] === entryVersion ? entry.subarray(1) : undefined;
}
