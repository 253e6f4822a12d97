/** The `mycnet.shards` plugin: stores and serves the shards of all replicated types. */
import {
  Deadlines,
  definePlugin,
  emptyConfig,
  type Plugin,
  sessionBranches,
} from "../../../core/mod.ts";
import { deferOnClient } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import { shardOpener } from "./requests/client.ts";
import { sessionClients } from "./requests/key_client.ts";
import type { ReadDirectly } from "./requests/wire.ts";
import { transactionalSessions } from "./transactions/branches.ts";
import { type Shards, shards } from "./contract.ts";
import { needs } from "./needs.ts";

const serverModule = lazyModule(() => import("./server.ts"));

/** The runtime beneath all sharded data. */
const plugin: Plugin<Shards> = definePlugin({
  name: "mycnet.shards",
  summary: "Stores and serves the shards of all replicated types.",
  provides: shards,
  needs,
  config: emptyConfig,
  async setup(scope): Promise<Shards> {
    const { needs, host, signal, own, contribute } = scope;
    const { services, log, identity } = needs;
    const readDirectly: ReadDirectly = async (request, ended) =>
      await (hosting.current ?? await hosting.get()).readDirectly(request, ended);
    const deadlines = own(new Deadlines(host));
    const open = shardOpener({ ...needs, host, deadlines, signal, readDirectly });
    contribute(sessionBranches, transactionalSessions({ host, services, log }));
    const hosting: Shards["hosting"] = await deferOnClient(
      scope,
      identity.self,
      serverModule,
      (it) => it.startServer(scope, open),
    );
    return {
      open,
      hosting,
      keyClient: sessionClients(services),
      hostEngine: (type, engine, options) =>
        hosting.register((it) => it.hostEngine(type, engine, options)),
    };
  },
});

export default plugin;
