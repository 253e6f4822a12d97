/** The whole client of a table, for programs and plugins. */
import type { ServiceDefinition } from "../contracts/services.ts";
import type { Sessions } from "../contracts/session_provider.ts";
import type { SessionCallOptions } from "../contracts/sessions.ts";
import type { AnyTable, RecordWatches, TableOf, TableRecords } from "../contracts/tables.ts";
import type { Transactions } from "../contracts/transactions.ts";
import { parseDuration } from "../kernel/config.ts";
import type { Host } from "../kernel/host.ts";
import { CallError } from "../kit/failure.ts";
import type { KeyedClient } from "../kit/session_call.ts";
import { sessionsOf } from "../kit/sessions_of.ts";
import { defaultTimeoutMs } from "../kit/time.ts";
import { asWatcher, changeNotices, latestValues, recordChanges } from "../kit/watch.ts";
import { tableRecords } from "./table_client.ts";

/** The longest pause between two attempts to update a record in memory, in ms. */
const maxPauseMs = 200;

/** How a table's client reaches the cluster. */
export interface TableAccess {
  readonly host: Host;
  /** The client of the table's session type. */
  readonly client: KeyedClient;
  /** Returns a client of another definition of the same type. */
  readonly clientOf: (definition: ServiceDefinition) => KeyedClient;
  readonly transaction: Transactions["run"];
  /** Returns the running sessions plugin. */
  readonly plugin: () => Sessions;
}

/** Returns the client of a table. */
export function tableOf<D extends AnyTable>(
  { host, client, clientOf, transaction, plugin }: TableAccess,
  definition: D,
): TableOf<D> {
  // A type in memory takes part in no transaction.
  const isOptimistic = definition.session.durability === "memory";
  const records: TableRecords = tableRecords(definition.name, {
    isOptimistic,
    call: (method, key, input, options, batch) => client[method](input, options, { key, batch }),
    atomically(key, work, options) {
      if (isOptimistic) return untilUnchanged(host, (it) => work(records, it), options);
      const { timeout, signal, idempotencyKey, ...ofCalls } = options ?? {};
      return transaction((tx) => work(tx.table(definition), ofCalls), {
        timeout,
        signal,
        idempotencyKey: keyOfTransaction(definition.name, key, idempotencyKey),
      });
    },
  });
  let changes: KeyedClient | undefined;
  const watch: RecordWatches["watch"] = (key, options) =>
    latestValues({
      host,
      read: (signal) => records.get(key, asWatcher({ ...options, signal })),
      notices(signal) {
        changes ??= clientOf(recordChanges(definition.name));
        return changeNotices(changes, key, signal);
      },
    }, options?.signal);
  return { ...sessionsOf(plugin, definition), ...records, watch } as TableOf<D>;
}

/** Repeats a read and its conditional write. Each repeat means that another write has succeeded. */
async function untilUnchanged<T>(
  host: Host,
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
  const { hash } = globalThis.process.getBuiltinModule("node:crypto"); // It is slow to load.
  return hash("sha256", JSON.stringify([table, key, given]), "base64url");
}
