/**
 * The `mycnet.workflows` plugin: durable workflows on the shards of sessions.
 *
 * run/ executes one run, and host/ stores and schedules the runs of a shard on its primary.
 * client.ts starts and manages runs from any node.
 */
import {
  coordination,
  definePlugin,
  emptyConfig,
  identity,
  invalidOption,
  live,
  maybe,
  option,
  peers,
  type Plugin,
  policy,
  queues,
  reloadGuards,
  replicationLog,
  type RunClient,
  type RunCollection,
  type Scope,
  services,
  sessions,
  settings,
  tracer,
  transactions,
  validateStrictly,
  type Workflows,
  workflows,
} from "../../../core/mod.ts";
import { auditLogs } from "../../shared/node/audit.ts";
import { deferMethods, type MethodKinds } from "../../shared/node/deferred_methods.ts";
import { commitParts, deferOnClient, startAll } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import { engineHosts } from "../../shared/shards/engine.ts";
import { suspects } from "../../shared/calls/suspects.ts";
import { upgrade } from "../../shared/node/cluster_format.ts";
import { watchedJobs } from "../../shared/shards/watched_jobs.ts";

const needs = {
  identity,
  peers,
  policy,
  services,
  suspects,
  sessions: maybe(sessions),
  settings: maybe(settings),
  engineHosts: live(engineHosts),
  transactions: live(transactions),
  queues: live(queues),
  watchedJobs: live(watchedJobs),
  upgrades: live(upgrade),
  logs: live(replicationLog),
  engines: live(coordination),
  tracers: live(tracer),
  commitParts: live(commitParts),
  audits: live(auditLogs),
};

/** The scope of this plugin, for its parts. */
export type WorkflowsScope = Scope<unknown, typeof needs>;

const runMethods: MethodKinds<Omit<RunClient, "id">> = {
  start: "promise",
  result: "promise",
  execute: "promise",
  signal: "promise",
  request: "promise",
  getStatus: "promise",
  get: "promise",
  cancel: "promise",
  retry: "promise",
  skip: "promise",
  delete: "promise",
  subscribe: "iterator",
};

const collectionMethods: MethodKinds<RunCollection> = {
  status: "promise",
  retryMany: "promise",
  cancelMany: "promise",
  deleteMany: "promise",
  list: "iterator",
};

const callerModule = lazyModule(() => import("./caller.ts"));
const serverModule = lazyModule(() => import("./server.ts"));

/** Hosts and starts durable workflows. */
const plugin: Plugin<Workflows> = definePlugin({
  name: "mycnet.workflows",
  summary: "Durable workflows, written as async functions.",
  provides: workflows,
  needs,
  config: emptyConfig,
  async setup(scope): Promise<Workflows> {
    const { needs, contribute } = scope;
    const caller = await deferOnClient(
      scope,
      needs.identity.self,
      callerModule,
      (it) => it.startCaller(scope),
    );
    const server = await deferOnClient(
      scope,
      needs.identity.self,
      serverModule,
      (it, { connection, tracing }) => it.startServer(scope, connection, tracing),
      () => startAll(needs.commitParts).then(() => caller.get()),
    );
    contribute(commitParts, () => caller.get());
    contribute(reloadGuards, { uses: [transactions, queues, upgrade] });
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
          needs.policy.demand(needs.identity.self, "serve", definition.name);
        }
        return server.register((it) => it.host(definition, body, options));
      },
      run(definition, id) {
        const methods = deferMethods(caller, runMethods, (it) => it.run(definition, id));
        return Object.assign(methods, { id }) as never;
      },
      runs: ({ name }) => deferMethods(caller, collectionMethods, (it) => it.runs(name)),
    };
  },
});
export default plugin;
