/** Transactions' ids, rows and prepared work for this folder's tests. */
import { encode } from "@mycnet/protocols/codec";
import { recordRow, type Row } from "@mycnet/protocols/sessions";
import { transactionId } from "@mycnet/protocols/transactions";
import type { PreparedWork } from "./prepared_store.ts";

/** Returns the id of a transaction. One that has started earlier has priority. */
export function idOf(startedAtMs: number): string {
  return transactionId(startedAtMs, "0123456789abcdef", 1);
}

/** Returns the write of a session's row. */
export function rowOf(key: string, value: unknown): Row {
  return { key: recordRow(key), value: encode(value), due: 0 };
}

/** Returns prepared work with all its fields, as it is loaded. */
export function workOf(id: string, fields: Partial<PreparedWork> = {}): PreparedWork {
  const absent = { others: undefined, cause: undefined };
  return { id, xid: id, coordinator: "n", keys: [], rows: [], notices: [], ...absent, ...fields };
}
