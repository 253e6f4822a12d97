/** Where the rows of sessions are among a shard's keys. */
import { type RowRange, sortable } from "./row_order.ts";

/** The rows of sessions' events, and of their idempotency keys. */
export const eventRows: RowRange = ['e"', "e#"];
export const resultRows: RowRange = ['i"', "i#"];

/** Returns the start of a session's row, with which the rows of all longer keys start too. */
export function rowPrefix(key: string): string {
  return JSON.stringify(key).slice(0, -1);
}

/** Returns the string by which listings order a session's key. */
export function keyOrder(key: string): string {
  return sortable(rowPrefix(key));
}

/**
 * The value of an idempotency key's row. A repeat matches either fingerprint. That of the parsed
 * input changes with the schema, but is the only one that older rows have.
 */
export type KeyedResult = [
  fingerprint: Uint8Array,
  result: Uint8Array,
  expires: number,
  sentFingerprint?: Uint8Array | null,
  claimsDigest?: string | undefined,
  nestedClientDigest?: string,
];
