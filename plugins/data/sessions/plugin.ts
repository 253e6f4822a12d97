/** The `sessions` plugin: hosts and calls keyed state that has one owner at a time. */
import {
  Deadlines,
  definePlugin,
  emptyConfig,
  type Plugin,
  sessionBranches,
  type Sessions,
  sessions,
} from "../../../core/mod.ts";
import { sessionShards } from "../shards/requests/requests.ts";
import { deferOnClient } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import { QueryAdmission } from "../shards/queries/query_admission.ts";
import { engineHosts } from "../shards/engines/engine.ts";
import { bulkOf } from "./bulk/client.ts";
import { checkHandlers } from "./handlers/check_handlers.ts";
import { sessionClients } from "../shards/requests/key_client.ts";
import { collectionOf } from "./requests/collection.ts";
import { type OpenClient, shardOpener } from "../shards/requests/client.ts";
import { startHistoryClient } from "./history/client.ts";
import type { AnyHandlers } from "./handlers/session_type.ts";
import { IndexClient } from "./indexes/client.ts";
import { needs } from "./needs.ts";
import { transactionalSessions } from "../shards/transactions/branches.ts";

const serverModule = lazyModule(() => import("./server.ts"));

/** Hosts and calls sessions: keyed, replicated state with one owner at a time. */
const plugin: Plugin<Sessions> = definePlugin({
  name: "sessions",
  summary: "Keyed, replicated state with one owner at a time (virtual actors).",
  provides: sessions,
  needs,
  config: emptyConfig,
  async setup(scope): Promise<Sessions> {
    const { needs, host, signal, own, contribute } = scope;
    const { services, log, identity, policy } = needs;
    const answerLocally = async (body: Uint8Array, ended: AbortSignal): Promise<Uint8Array> =>
      await (server.current ?? await server.get()).answer(body, ended);
    const admission = new QueryAdmission(host);
    const deadlines = own(new Deadlines(host));
    const open: OpenClient = shardOpener({ ...needs, host, deadlines, signal, answerLocally });
    contribute(sessionBranches, transactionalSessions({ host, services, log }));
    const server = await deferOnClient(
      scope,
      identity.self,
      serverModule,
      (it) => it.startServer(scope, open),
    );
    const indexes = new IndexClient({ host, log, open, admission, signal });
    contribute(sessionShards, open);
    contribute(
      engineHosts,
      (type, engine, options) =>
        server.register(({ hosting }) => hosting.hostEngine(type, engine, options)),
    );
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
      bulkOf: (definition) => Promise.resolve(bulkOf({ host, log, open }, definition)),
      ...startHistoryClient(scope, open),
      session: sessionClients(services),
      collection: (definition, partition) => collectionOf(open, admission, definition, partition),
      query: (...args) => indexes.query(...args),
    };
  },
});

export default plugin;
