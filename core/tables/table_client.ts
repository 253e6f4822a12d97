/** The client of a table, for a node and for a transaction. */
import type { ServiceDefinition } from "../contracts/services.ts";
import type { SessionCallOptions } from "../contracts/sessions.ts";
import type { TableRecords } from "../contracts/tables.ts";
import { isTable, type TableMethodName } from "./define_table.ts";
import { CallError } from "../kit/failure.ts";
import { computeChanges, type RecordEdit, withEdit } from "./record_edit.ts";
import { keyProblem } from "../kit/session_call.ts";

/** How the calls of a table's client are made. */
export interface TableCalls {
  /** @param batch is the same for calls that may share a request. See `SessionAddress.batch`. */
  call(
    method: TableMethodName,
    key: string,
    input: unknown,
    options: SessionCallOptions | undefined,
    batch?: object,
  ): unknown;
  /** Runs `work` so that the key does not change between its reading and its writing. */
  atomically<T>(
    key: string,
    work: (records: TableRecords, options: SessionCallOptions | undefined) => Promise<T>,
    options: SessionCallOptions | undefined,
  ): Promise<T>;
  /** True if `atomically` locks nothing, and runs `work` again when the record has changed. */
  readonly isOptimistic?: boolean;
  /** Has a transaction wait for the result of a method, and notice if its body has not. */
  track?<T>(result: Promise<T>): Promise<T>;
}

/** Returns the client of a table. */
export function tableRecords(table: string, calls: TableCalls): TableRecords {
  const call = async (...args: Parameters<TableCalls["call"]>): Promise<unknown> => {
    const [method, key] = args;
    const problem = keyProblem(key);
    // No record has such a key, which may come straight from a URL.
    if (problem !== undefined && method === "get" && typeof key === "string") return undefined;
    if (problem !== undefined) throw new CallError("invalid_argument", `${table}: ${problem}`);
    return await calls.call(...args);
  };
  const records: Record<keyof TableRecords, (...values: never[]) => Promise<unknown>> = {
    get: (key: string, options?: SessionCallOptions) => call("get", key, undefined, options),
    async getMany(keys: Iterable<string>, options?: SessionCallOptions) {
      if (typeof keys === "string" || !(Symbol.iterator in Object(keys))) {
        throw new CallError("invalid_argument", `${table}: getMany takes a list of keys`);
      }
      const batch = {};
      const reads = new Map<string, unknown>();
      const read = (key: string): unknown => call("get", key, undefined, options, batch);
      return await Promise.all(Array.from(keys, (key) => reads.getOrInsertComputed(key, read)));
    },
    insert: (key: string, state: unknown, options?: SessionCallOptions) =>
      call("insert", key, state, options),
    put: (key: string, state: unknown, options?: SessionCallOptions) =>
      call("put", key, state, options),
    update(key: string, changes: unknown, options?: SessionCallOptions) {
      if (typeof changes !== "function" || keyProblem(key) !== undefined) {
        return call("update", key, changes, options);
      }
      return calls.atomically(key, async (locked, options) => {
        const edit: RecordEdit = { isOptimistic: calls.isOptimistic ?? false };
        const { idempotencyKey: _, ...ofRead } = options ?? {};
        const state = await locked.get(key, withEdit(ofRead, edit));
        if (state === undefined) throw noRecord(table, key);
        const computed = await computeChanges(table, state, changes as never, edit);
        return await locked.update(key, computed as never, withEdit(options, edit));
      }, options);
    },
    delete: (key: string, options?: SessionCallOptions) => call("delete", key, undefined, options),
  };
  const { track } = calls;
  if (track === undefined) return records as TableRecords;
  const tracked = Object.entries(records)
    .map(([name, method]) => [name, (...values: never[]) => track(method(...values))]);
  return Object.fromEntries(tracked);
}

/** Returns the error for a key that must exist. */
export function noRecord(table: string, key: string): CallError {
  return new CallError("not_found", `"${table}" has no record ${JSON.stringify(key)}`);
}

/** @throws `invalid_argument` unless `defineTable` created the definition. */
export function checkTable(method: string, definition: ServiceDefinition): void {
  if (isTable(definition)) return;
  const message = `${method}: ${definition?.name ?? "the first argument"} is not a table; ` +
    "create one with defineTable";
  throw new CallError("invalid_argument", message);
}
