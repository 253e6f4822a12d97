/** The `mycnet.workflows` plugin: durable workflows, stored in shards. README.md lists its folders. */
import {
  definePlugin,
  emptyConfig,
  invalidOption,
  option,
  type Plugin,
  queues,
  reloadGuards,
  transactions,
  validateStrictly,
  type Workflows,
  workflows,
} from "../../../core/mod.ts";
import { guardOnceUsed, guardOwner } from "../../shared/node/owner_guard.ts";
import { Tracing } from "../../shared/calls/tracing.ts";
import { ClusterClock } from "../../shared/node/cluster_clock.ts";
import { deferOnClient } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import { outboxReceivers } from "../shards/outbox/receiver.ts";
import { runClient, runCollection } from "./client/client.ts";
import { Connection } from "./requests/connection.ts";
import { needs } from "./needs.ts";
import { runReceiver } from "./client/receiver.ts";

const serverModule = lazyModule(() => import("./server.ts"));

/** Hosts and starts durable workflows. */
const plugin: Plugin<Workflows> = definePlugin({
  name: "mycnet.workflows",
  summary: "Durable workflows, written as async functions.",
  provides: workflows,
  needs,
  config: emptyConfig,
  async setup(scope): Promise<Workflows> {
    const { host, needs, signal, own, contribute } = scope;
    const connection = new Connection(host, needs, signal);
    const tracing = new Tracing();
    own(tracing.follow(needs.tracers));
    const clock = new ClusterClock(host, needs.clocks);
    contribute(outboxReceivers, runReceiver(connection, tracing, clock));
    const server = await deferOnClient(
      scope,
      needs.identity.self,
      serverModule,
      (it) => it.startServer(scope, connection, tracing),
    );
    contribute(reloadGuards, { uses: [transactions, queues] });
    const noteUse = guardOnceUsed(scope, "workflows");
    return {
      host(definition, body, options = {}) {
        validateStrictly("node.host", options, {
          allow: option.delegated,
          authorize: option.function,
        });
        if (typeof body !== "function") {
          throw invalidOption("node.host", "a workflow's body must be a function");
        }
        if (server.current === undefined) {
          needs.policy.demand(needs.identity.self, "host", definition.name);
        }
        noteUse();
        const hosted = server.register((it) => it.host(definition, body, options));
        return guardOwner(hosted, () => `the runs of "${definition.name}"`);
      },
      run(definition, id) {
        noteUse();
        return runClient(connection, definition, id) as never;
      },
      runs({ name }) {
        noteUse();
        return runCollection(connection, name);
      },
    };
  },
});
export default plugin;
