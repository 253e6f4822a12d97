/** Tells apart the requests to the Raft group, so that a flood of store writes holds up no others. */
import { isLockTable, type Transaction } from "@mycnet/protocols/coordination";
import { storeTable } from "../../../shared/stores/tables.ts";

/** What a request is about. Elections count as locks, and `runtime` is all other records. */
export type WorkKind = "lock" | "store" | "runtime";

const storePrefix = storeTable("");

/** Returns the kind of the requests about a table. */
export function kindOfTable(table: string | undefined): WorkKind {
  if (table === undefined) return "runtime";
  if (table.startsWith(storePrefix)) return "store";
  return isLockTable(table) ? "lock" : "runtime";
}

/** Returns the table that a transaction is mainly about: that of its first write. */
export function mainTable(transaction: Transaction): string | undefined {
  return transaction.then[0]?.table;
}
