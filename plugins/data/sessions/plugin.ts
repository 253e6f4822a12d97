/**
 * The `sessions` plugin: hosts and calls keyed state that has one owner at a time.
 *
 * This file wires up the calling side, which every node has. The hosting side, the _server_, is in
 * server.ts. A client node loads that on first use, and other nodes during the setup.
 */
import {
  type AnyTable,
  checkSessionType,
  checkTable,
  definePlugin,
  emptyConfig,
  type HostSessionOptions,
  type KeyedClient,
  type Plugin,
  type ServiceDefinition,
  type SessionDefinition,
  type Sessions,
  sessions,
  sessionsOf,
  type TableOf,
  tableOf,
  type Transactions,
  validateOptions,
} from "../../../core/mod.ts";
import * as rules from "../../../core/node/option_rules.ts";
import { guardOnceUsed, guardOwner } from "../../shared/node/owner_guard.ts";
import { deferOnClient } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import { type BulkDependencies, bulkOf } from "./bulk/client.ts";
import { checkHandlers } from "./handlers/check_handlers.ts";
import type { AnyHandlers } from "./handlers/session_type.ts";
import { startHistoryClient } from "./history/client.ts";
import { IndexClient } from "./indexes/client.ts";
import { declaredFilter } from "./indexes/filter.ts";
import { collectionOf } from "./requests/collection.ts";
import { QueryAdmission } from "../shards/queries/query_admission.ts";
import { needs, type SessionsScope } from "./needs.ts";
import { missingPlugin } from "../../shared/node/missing_plugin.ts";
import type { ProgramClientOptions } from "../../../core/node/program.ts";

const serverModule = lazyModule(() => import("./server.ts"));

/** Hosts and calls sessions: keyed, replicated state with one owner at a time. */
const plugin: Plugin<Sessions> = definePlugin({
  name: "sessions",
  summary: "Keyed, replicated state with one owner at a time (virtual actors).",
  provides: sessions,
  needs,
  config: emptyConfig,
  async setup(scope): Promise<Sessions> {
    const { needs, host, signal } = scope;
    const { shards: { open: openShards, hosting, keyClient }, log, identity, policy } = needs;
    // `hosting` is the part of the shard runtime that hosts types, and may be deferred too. As the
    // last argument it is started first, so `hosting.current` is set when the server starts.
    const server = await deferOnClient(
      scope,
      identity.self,
      serverModule,
      (module) => module.startServer(scope, hosting.current!),
      hosting,
    );
    const admission = scope.own(new QueryAdmission(host));
    const indexes = new IndexClient({ host, log, open: openShards, admission, signal });
    const bulk: BulkDependencies = { host, open: openShards, filterOf: declaredFilter };
    const history = startHistoryClient(scope, openShards);
    const noteQuery = guardOnceUsed(scope, "session queries");
    /**
     * Returns `result`, and guards the plugin against reloads from now on. A query's handle is
     * never closed, and its calls would fail during a restart.
     */
    const guardingReload = <T>(result: T): T => {
      noteQuery();
      return result;
    };
    const tables = new WeakMap<AnyTable, unknown>();
    const provided: Sessions = {
      host(definition: SessionDefinition, handlers?: unknown, options?: HostSessionOptions) {
        validateOptions("host", options, rules.host);
        // The server makes these checks itself. But while it is still loading, its errors would
        // only be logged, so they are made here too, where `host` can throw them.
        if (server.current === undefined) {
          checkHandlers(definition, handlers);
          policy.demand(identity.self, "host", definition.name);
        }
        const hosted = server.register((it) =>
          it.host(definition, (handlers ?? {}) as AnyHandlers, options)
        );
        return guardOwner(hosted, () => `the sessions of "${definition.name}"`);
      },
      table: (definition) =>
        tables.getOrInsertComputed(
          definition,
          () => tableClient(scope, provided, definition),
        ) as never,
      all(definition) {
        checkSessionType("sessions.all", definition);
        return sessionsOf(() => provided, definition);
      },
      bulkOf: (definition) => guardingReload(Promise.resolve(bulkOf(bulk, definition))),
      historyOf: (definition) => guardingReload(history.historyOf(definition)),
      follow: (...args) => guardingReload(history.follow(...args)),
      reshard: async (type, options) => await (await server.get()).reshard(type, options),
      session: keyClient,
      collection: (definition, partition) =>
        guardingReload(collectionOf(openShards, admission, definition, partition)),
      query: (...args) => guardingReload(indexes.query(...args)),
    };
    return provided;
  },
});

export default plugin;

/** Implements `Sessions.table`. */
function tableClient(
  { host, needs }: SessionsScope,
  provided: Sessions,
  definition: AnyTable,
): TableOf<AnyTable> {
  checkTable("sessions.table", definition);
  const options: ProgramClientOptions = { keyed: true };
  const clientOf = (it: ServiceDefinition) => needs.services.client(it, options) as KeyedClient;
  const client = clientOf(definition);
  const transaction: Transactions["run"] = (body, options) => {
    const [transactions] = needs.transactions;
    if (transactions !== undefined) return transactions.run(body, options);
    throw missingPlugin("transactions", "an update with a function needs the transactions plugin");
  };
  return tableOf({ host, client, clientOf, transaction, plugin: () => provided }, definition);
}
