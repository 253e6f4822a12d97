/** The `sessions` plugin: hosts and calls keyed state that has one owner at a time. */
import {
  definePlugin,
  emptyConfig,
  type Plugin,
  type Sessions,
  sessions,
} from "../../../core/mod.ts";
import { guardOwner } from "../../shared/node/owner_guard.ts";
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
import { needs } from "./needs.ts";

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
    const { shards: { open, hosting, keyClient }, log, identity, policy } = needs;
    const server = await deferOnClient(
      scope,
      identity.self,
      serverModule,
      (it) => it.startServer(scope, hosting.current!),
      hosting,
    );
    const admission = new QueryAdmission(host);
    const indexes = new IndexClient({ host, log, open, admission, signal });
    const bulk: BulkDependencies = { host, open, filterOf: declaredFilter };
    return {
      host(definition, handlers, options) {
        if (server.current === undefined) {
          checkHandlers(definition, handlers);
          policy.demand(identity.self, "host", definition.name);
        }
        const hosted = server.register((it) =>
          it.host(definition, (handlers ?? {}) as AnyHandlers, options)
        );
        return guardOwner(hosted, () => `the sessions of "${definition.name}"`);
      },
      bulkOf: (definition) => Promise.resolve(bulkOf(bulk, definition)),
      ...startHistoryClient(scope, open),
      reshard: async (type, options) => await (await server.get()).reshard(type, options),
      session: keyClient,
      collection: (definition, partition) => collectionOf(open, admission, definition, partition),
      query: (...args) => indexes.query(...args),
    };
  },
});

export default plugin;
