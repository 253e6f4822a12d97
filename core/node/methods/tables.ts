/** The method of `Node` that returns the client of a table. */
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
    atomically(work, { timeout, signal, idempotencyKey, ...ofCalls } = {}) {
      return transaction((tx) => work(tx.table(definition), ofCalls), {
        timeout,
        signal,
        idempotencyKey,
      });
    },
  });
  return { ...sessionCollection(context, definition), ...records } as TableOf<D>;
}
