/** The method of `Node` that returns the client of a table. */
import { hash } from "node:crypto";
import {
  type AnyTable,
  CallError,
  checkTable,
  defaultTimeoutMs,
  parseDuration,
  type SessionCallOptions,
  type TableOf,
  type TableRecords,
  tableRecords,
  type Transactions,
} from "../../mod.ts";
import type { MethodContext } from "./context.ts";
import { sessionCollection, sessionTypeClient } from "./sessions.ts";

/** The longest pause between two attempts to update a record in memory, in ms. */
const maxPauseMs = 200;

/** Implements `node.table`. */
export function tableClient<D extends AnyTable>(
  context: MethodContext,
  definition: D,
  transaction: Transactions["run"],
): TableOf<D> {
  checkTable("node.table", definition);
  const client = sessionTypeClient(context, definition);
  // A type in memory takes part in no transaction.
  const isOptimistic = definition.session.durability === "memory";
  const records: TableRecords = tableRecords(definition.name, {
    isOptimistic,
    call: (method, key, input, options, batch) => client[method](input, options, { key, batch }),
    atomically(key, work, options) {
      if (isOptimistic) return untilUnchanged(context, (it) => work(records, it), options);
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

/** Repeats a read and its conditional write. Each repeat means that another write has succeeded. */
async function untilUnchanged<T>(
  { host }: MethodContext,
  attempt: (options: SessionCallOptions) => Promise<T>,
  options: SessionCallOptions | undefined,
): Promise<T> {
  const untilMs = host.now() + parseDuration(options?.timeout ?? defaultTimeoutMs, "timeout");
  for (let attempts = 1;; attempts++) {
    try {
      return await attempt({ ...options, timeout: Math.max(1, Math.ceil(untilMs - host.now())) });
    } catch (error) {
      if (!(error instanceof CallError) || !Object(error.details).recordChanged) throw error;
      const pauseMs = host.random() * Math.min(2 ** attempts, maxPauseMs);
      if (host.now() + pauseMs >= untilMs) throw error;
      await host.sleep(pauseMs);
    }
  }
}

/** A call's idempotency key belongs to one record, but a transaction's to the whole cluster. */
function keyOfTransaction(table: string, key: string, given?: string): string | undefined {
  // The transaction refuses an invalid one.
  if (typeof given !== "string" || given === "") return given;
  return hash("sha256", JSON.stringify([table, key, given]), "base64url");
}
