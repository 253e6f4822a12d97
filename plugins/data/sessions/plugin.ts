/** The `sessions` plugin: hosts and calls keyed state that has one owner at a time. */
import {
  coordination,
  databases,
  definePlugin,
  emptyConfig,
  identity,
  live,
  maybe,
  messenger,
  nodeControl,
  peers,
  type Plugin,
  policy,
  replicationLog,
  type Scope,
  services,
  type SessionCollection,
  type Sessions,
  sessions,
  settings,
  store,
  transactions,
} from "../../../core/mod.ts";
import { auditLogs } from "../../shared/node/audit.ts";
import { deferMethods, type MethodKinds } from "../../shared/node/deferred_methods.ts";
import { commitParts, deferOnClient, startAll } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import { sessionShards } from "../../shared/backup/shard_requests.ts";
import { engineHosts } from "../../shared/shards/engine.ts";
import { outboxReceivers } from "../../shared/shards/outbox.ts";
import { suspects } from "../../shared/calls/suspects.ts";
import { QueryAdmission } from "../../shared/queries/query_admission.ts";
import { checkHandlers } from "./check_handlers.ts";
import { sessionClients } from "./client.ts";
import type { OpenClient } from "./data/client.ts";
import type { AnyHandlers } from "./host/session_type.ts";
import { IndexClient } from "./indexes/client.ts";

const needs = {
  services,
  log: replicationLog,
  databases,
  identity,
  policy,
  peers,
  messenger,
  suspects,
  settings: maybe(settings),
  control: maybe(nodeControl),
  engines: live(coordination),
  stores: live(store),
  audits: live(auditLogs),
  commitParts: live(commitParts),
  receivers: live(outboxReceivers),
  transactions: live(transactions),
};

/** The scope of this plugin, for its parts. */
export type SessionsScope = Scope<unknown, typeof needs>;

const collectionMethods: MethodKinds<SessionCollection> = {
  count: "promise",
  bytes: "promise",
  list: "iterator",
};

const callerModule = lazyModule(() => import("./caller.ts"));
const readingModule = lazyModule(() => import("./indexes/reading.ts"));
const serverModule = lazyModule(() => import("./server.ts"));
const bulkModule = lazyModule(() => import("./bulk/client.ts"));
const historyModule = lazyModule(() => import("./history/client.ts"));

/** Hosts and calls sessions: keyed, replicated state with one owner at a time. */
const plugin: Plugin<Sessions> = definePlugin({
  name: "sessions",
  summary: "Keyed, replicated state with one owner at a time (virtual actors).",
  provides: sessions,
  needs,
  config: emptyConfig,
  async setup(scope): Promise<Sessions> {
    const { needs, host, signal, contribute } = scope;
    const { services, log, identity, policy } = needs;
    const answerLocally = async (body: Uint8Array, ended: AbortSignal): Promise<Uint8Array> =>
      await (server.current ?? await server.get()).answer(body, ended);
    const admission = new QueryAdmission(host);
    const caller = await deferOnClient(
      scope,
      identity.self,
      callerModule,
      (it) => it.startCaller(scope, admission, answerLocally),
    );
    const open: OpenClient = (type, options) => caller.use((it) => it.open(type, options));
    const server = await deferOnClient(
      scope,
      identity.self,
      serverModule,
      (it) => it.startServer(scope, open),
      () => startAll(needs.commitParts),
    );
    const reading = await deferOnClient(scope, identity.self, readingModule, (it) => it);
    const indexes = new IndexClient({ reading, host, log, open, admission, signal });
    const histories = await deferOnClient(
      scope,
      identity.self,
      historyModule,
      (it) => it.startHistoryClient(scope, open),
    );
    const bulk = await deferOnClient(scope, identity.self, bulkModule, (it) => it);
    contribute(sessionShards, open);
    contribute(
      engineHosts,
      (type, engine, options) =>
        server.register(({ hosting }) => hosting.hostEngine(type, engine, options)),
    );
    contribute(commitParts, () => caller.get());
    return {
      host(definition, handlers, options) {
        if (server.current === undefined) {
          checkHandlers(definition, handlers);
          policy.demand(identity.self, "serve", definition.name);
        }
        return server.register(({ hosting }) =>
          hosting.host(definition, handlers as AnyHandlers, options)
        );
      },
      bulkOf: async (definition) => (await bulk.get()).bulkOf({ host, log, open }, definition),
      historyOf: async (definition) => await (await histories.get()).historyOf(definition),
      follow: async (...args) => await (await histories.get()).follow(...args),
      session: sessionClients(services),
      collection: (definition, partition) =>
        deferMethods(caller, collectionMethods, (it) => it.collection(definition, partition)),
      query: (...args) => indexes.query(...args),
    };
  },
});

export default plugin;
