/** Where the rows of sessions are among a shard's keys. */
import { type RowRange, sortable } from "./row_order.ts";

/** The rows of sessions' events, and of the results stored under idempotency keys. */
export const eventRows: RowRange = { after: 'e"', before: "e#" };
export const resultRows: RowRange = { after: 'i"', before: "i#" };

/** Returns the prefix of the rows of all session keys that start with `key`. */
export function rowPrefix(key: string): string {
  return JSON.stringify(key).slice(0, -1);
}

/** Returns the string by which listings order a session's key. */
export function keyOrder(key: string): string {
  return sortable(rowPrefix(key));
}
