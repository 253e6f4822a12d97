/**
 * The `replication-log` plugin: sharded primary-backup logs, on which sessions are built.
 *
 * replication/ is the data path of a log, and placement/ decides which nodes hold each shard.
 * `@mycnet/protocols/replication` has the rules that make both safe.
 */
import {
  definePlugin,
  healthSources,
  type HostedLog,
  liveConfig,
  metricFamilies,
  type Plugin,
  type ReplicationLog,
  replicationLog,
} from "../../../core/mod.ts";
import { dataHosting } from "../../shared/network/data_hosting.ts";
import { deferOnClient } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import type { SurveyedLog } from "../../shared/shards/copy_survey.ts";
import type { LogWithLayouts } from "../../shared/shards/layout.ts";
import { FollowedLogs } from "./routing/followed_logs.ts";
import { config, isPersistent } from "./settings/config.ts";
import { needs } from "./needs.ts";

/** The most unreachable logs that a health report names. */
const maxReasons = 8;

/** The capability, with a view of the hosted logs for the checks of simulations. */
interface InspectableLog extends LogWithLayouts, SurveyedLog {
  readonly hosted: ReadonlyMap<string, Pick<HostedLog, "primary">>;
}

const serverModule = lazyModule(() => import("./server.ts"));

/** Provides sharded primary-backup logs. */
const plugin: Plugin<ReplicationLog> = definePlugin({
  name: "replication-log",
  summary: "Replicates sharded logs to backups, which take over if a primary fails.",
  provides: replicationLog,
  needs,
  config,
  async setup(scope): Promise<InspectableLog> {
    const { host, needs, own, contribute } = scope;
    const { identity, policy } = needs;
    const config = liveConfig(scope);
    const isHosted = (name: string): boolean => logs.current?.hosts(name) ?? false;
    const followed = own(new FollowedLogs({ ...needs, host, isHosted }));
    const logs = await deferOnClient(
      scope,
      identity.self,
      serverModule,
      (it) => it.startServer(scope, config, followed),
    );
    contribute(dataHosting, () => (logs.current?.serving.size ?? 0) > 0);
    contribute(metricFamilies, followed.metric);
    contribute(healthSources, () => {
      const reason = followed.problems.slice(0, maxReasons).join("; ");
      return reason === "" ? { status: "healthy" } : { status: "degraded", reason };
    });
    return {
      host(definition, open) {
        if (logs.current !== undefined) return logs.current.host(definition, open);
        policy.demand(identity.self, "host", definition.name);
        let hosted: HostedLog | undefined;
        const registration = logs.register((it) => hosted = it.host(definition, open));
        return {
          ...registration,
          notReady: () => registration.notReady?.(),
          primary: (shard) => hosted?.primary(shard),
          hostingProblem: () => hosted?.hostingProblem(),
        };
      },
      get isPersistent() {
        return isPersistent(config, identity.self);
      },
      get hosted() {
        return logs.current?.serving ?? new Map();
      },
      get layouts() {
        return logs.current?.layouts;
      },
      hosts: isHosted,
      routes: (name) => followed.routes(name),
      status: async () => await (await logs.get()).status(),
      acceptLoss: async (name, shard) => await (await logs.get()).acceptLoss(name, shard),
      surveyCopies: async (name, lost) => await (await logs.get()).surveyCopies(name, lost),
      expectsBack: async (name, node) => (await logs.get()).expectsBack(name, node),
      async continueFromSurvivors(name, shards) {
        await (await logs.get()).continueFromSurvivors(name, shards);
      },
      drop: async (name) => await (await logs.get()).drop(name),
      onDropped(erase) {
        const registration = logs.register((it) => it.onDropped(erase));
        return { [Symbol.dispose]: () => void registration[Symbol.asyncDispose]() };
      },
    };
  },
});
export default plugin;
