/**
 * The `mycnet.queues` plugin: durable job queues on the shards of sessions.
 *
 * state/ is a queue's rows and rules, and host/ runs that on the shard's primary. client.ts adds
 * and manages jobs, and worker.ts runs them.
 */
import {
  checkQueue,
  coordination,
  definePlugin,
  emptyConfig,
  holders,
  identity,
  live,
  peers,
  type Plugin,
  policy,
  type QueueClient,
  type QueueDefinition,
  type Queues,
  queues,
  reloadGuards,
  type Scope,
  services,
  sessions,
  tracer,
} from "../../../core/mod.ts";
import { auditLogs } from "../../shared/node/audit.ts";
import { deferMethods, type MethodKinds } from "../../shared/node/deferred_methods.ts";
import { commitParts, deferOnClient } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import { memoryShortages } from "../../shared/node/memory_shortage.ts";
import { upgrade } from "../../shared/node/cluster_format.ts";
import { engineHosts } from "../../shared/shards/engine.ts";
import { runningWork } from "../../shared/shards/running_work.ts";
import { suspects } from "../../shared/calls/suspects.ts";
import { checkWork } from "./check_work.ts";

const needs = {
  identity,
  policy,
  peers,
  services,
  suspects,
  sessions: live(sessions),
  engineHosts: live(engineHosts),
  engines: live(coordination),
  upgrades: live(upgrade),
  tracers: live(tracer),
  audits: live(auditLogs),
  shortages: live(memoryShortages),
};

/** The scope of this plugin, for its parts. */
export type QueuesScope = Scope<unknown, typeof needs>;

const clientMethods: MethodKinds<QueueClient> = {
  add: "promise",
  addMany: "promise",
  result: "promise",
  get: "promise",
  status: "promise",
  retry: "promise",
  cancel: "promise",
  delete: "promise",
  retryMany: "promise",
  cancelMany: "promise",
  deleteMany: "promise",
  destroy: "promise",
  pause: "promise",
  resume: "promise",
  list: "iterator",
};

const callerModule = lazyModule(() => import("./caller.ts"));
const serverModule = lazyModule(() => import("./server.ts"));

/** Stores and runs background jobs. */
const plugin: Plugin<Queues> = definePlugin({
  name: "mycnet.queues",
  summary: "Durable job queues, stored by the full nodes.",
  provides: queues,
  needs,
  config: emptyConfig,
  async setup(scope): Promise<Queues> {
    const { host, needs, own, contribute } = scope;
    const draining = new AbortController();
    const caller = await deferOnClient(
      scope,
      needs.identity.self,
      callerModule,
      (it) => it.startCaller(scope, draining.signal),
    );
    const clients = new WeakMap<QueueDefinition, QueueClient>();
    const newClient = (definition: QueueDefinition): QueueClient => {
      checkQueue("queue", definition);
      return deferMethods(caller, clientMethods, (it) => it.clientOf(definition));
    };
    const server = await deferOnClient(
      scope,
      needs.identity.self,
      serverModule,
      (it, { connection, published }) =>
        it.startServer(scope, connection, published, draining.signal),
      () => caller.get(),
    );
    const drain = async (limitMs: number): Promise<void> => {
      draining.abort();
      const untilMs = host.now() + limitMs;
      await server.current?.drain(limitMs);
      if (caller.hasWaitingCalls) await caller.flushed();
      await caller.current?.connection.drain(Math.max(0, untilMs - host.now()));
    };
    own({ [Symbol.asyncDispose]: () => drain(0) });
    contribute(holders, {
      holdings: () => [],
      handOver: ({ operation, workMs }) => operation === "leave" ? undefined : drain(workMs),
    });
    contribute(
      runningWork,
      () => caller.hasWaitingCalls || caller.current?.connection.isAdding === true,
    );
    contribute(commitParts, () => caller.get());
    contribute(reloadGuards, { uses: [sessions, upgrade] });
    return {
      queue: (definition) =>
        (clients.get(definition) ??
          clients.getOrInsert(definition, newClient(definition))) as never,
      work(definition, handler, options = {}) {
        checkWork(definition, handler, options);
        return server.register((it) => it.work(definition, handler, options));
      },
    };
  },
});
export default plugin;
