/** The method of `Node` that returns the client of a table. */
import { hash } from "node:crypto";
import {
  type AnyTable,
  checkTable,
  type TableOf,
  tableRecords,
  type Transactions,
} from "../../mod.ts";
import type { MethodContext } from "./context.ts";
import { sessionCollection, sessionTypeClient } from "./sessions.ts";

/** Implements `node.table`. */
export function tableClient<D extends AnyTable>(
  context: MethodContext,
  definition: D,
  transaction: Transactions["run"],
): TableOf<D> {
  checkTable("node.table", definition);
  const client = sessionTypeClient(context, definition);
  const records = tableRecords(definition.name, {
    call: (method, key, input, options, batch) => client[method](input, options, { key, batch }),
    atomically(key, work, options) {
      const { timeout, signal, idempotencyKey, ...ofCalls } = options ?? {};
      return transaction((tx) => work(tx.table(definition), ofCalls), {
        timeout,
        signal,
        idempotencyKey: keyOfTransaction(definition.name, key, idempotencyKey),
      });
    },
  });
  return { ...sessionCollection(context, definition), ...records } as TableOf<D>;
}

/** A call's idempotency key belongs to one record, but a transaction's to the whole cluster. */
function keyOfTransaction(table: string, key: string, given?: string): string | undefined {
  // The transaction refuses an invalid one.
  if (typeof given !== "string" || given === "") return given;
  return hash("sha256", JSON.stringify([table, key, given]), "base64url");
}
