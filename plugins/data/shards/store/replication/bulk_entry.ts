/**
 * _Bulk entries_: the log entries with which a restore or a resharding loads a shard. The first
 * byte tells their kind:
 * - 3: rows in the form of an SSTable's block, which each copy stores without decoding them.
 * - 4: a chunk of saved call results.
 */
import { joinBytes } from "@mycnet/protocols/bytes";
import type { Row } from "@mycnet/protocols/sessions";
import { inKeyOrder, sortable } from "../../rows/row_order.ts";
import { encodeRows } from "../lsm/block.ts";

const entryVersion = 3;
const receiptsVersion = 4;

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

/** Encodes a chunk from `ReceiptTable.save`. */
export function encodeReceipts(chunk: Uint8Array): Uint8Array {
  return joinBytes([Uint8Array.of(receiptsVersion), chunk]);
}

/** True for either kind of these entries. */
export function isBulkEntry(entry: Uint8Array): boolean {
  return entry[0] === entryVersion || entry[0] === receiptsVersion;
}

/** Returns a view of what such an entry holds. */
export function bulkContentOf(entry: Uint8Array): { block: Uint8Array } | { receipts: Uint8Array } {
  const content = entry.subarray(1);
  return entry[0] === entryVersion ? { block: content } : { receipts: content };
}
