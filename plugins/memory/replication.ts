/**
 * The `replication` plugin: keeps each memory on two nodes, and provides regions to programs.
 *
 * A node has at most one replica of a memory. The primary finds and fills a backup, and sends it
 * checkpoints through the memory exchange. A backup takes over by itself when it loses its primary.
 * A record in the coordination store assigns the roles; protocols/pages/record.ts explains why that
 * is safe. The files in replication/:
 *
 * - replica_manager.ts manages this node's replicas, and answers control_messages.ts.
 * - local_replica.ts is one replica, and leadership.ts its role as primary, with backup_search.ts.
 * - evacuation.ts moves the replicas away for a stop, a drain or a leave.
 * - suspension.ts saves and resumes those that cannot move, with replica_files.ts.
 * - records.ts reads and writes the records.
 * - regions.ts, region.ts and image.ts implement regions, one kind of memory.
 * - hosting.ts runs a program's standby, and region_files.ts saves and loads, with snapshots.ts.
 * - lost_memories.ts finds the memories that no node holds.
 * - views.ts has the admin routes, health and metrics.
 */
import { messageTypes } from "@mycnet/protocols/frame";
import { z } from "zod";
import {
  adminRoutes,
  coordination,
  definePlugin,
  healthSources,
  holders,
  identity,
  live,
  maybe,
  memberStates,
  memoryExchange,
  messenger,
  metricFamilies,
  nodeControl,
  nodeRemoval,
  peers,
  type Plugin,
  policy,
  policyChanged,
  type RegionHosting,
  reloadGuards,
  type Replication,
  replication,
  settings,
  spores,
  store,
  validateOptions,
} from "../../core/mod.ts";
import * as rules from "../../core/node/option_rules.ts";
import { seemsToRun } from "./replication/departed_holders.ts";
import { auditLogs } from "../shared/node/audit.ts";
import { dataHosting } from "../shared/network/data_hosting.ts";
import type { ReplicationDependencies } from "./replication/dependencies.ts";
import { RegionHosts } from "./replication/hosting.ts";
import { LostMemories } from "./replication/lost_memories.ts";
import { RegionFiles } from "./replication/region_files.ts";
import { ReplicaManager } from "./replication/replica_manager.ts";
import { controlClient, controlHandler } from "./replication/control_messages.ts";
import { Evacuation } from "./replication/evacuation.ts";
import { Records } from "./replication/records.ts";
import { Regions } from "./replication/regions.ts";
import { Suspension } from "./replication/suspension.ts";
import { memoryFamilies, memoryHealth, memoryRoutes } from "./replication/views.ts";
import { RestoreVerifier } from "./replication/restore_verifier.ts";
import { guardOwner } from "../shared/node/owner_guard.ts";

/** The replication plugin. */
const plugin: Plugin<Replication> = definePlugin({
  name: "replication",
  summary: "Replicates memory to a backup node, which takes over if the primary fails.",
  provides: replication,
  needs: {
    identity,
    policy,
    peers,
    messenger,
    coordination,
    nodeRemoval,
    exchange: memoryExchange,
    control: nodeControl,
    store: maybe(store),
    settings: live(settings),
    auditLogs: live(auditLogs),
    memberStates: live(memberStates),
    spores: live(spores),
  },
  config: z.strictObject({
    maxRegionBytes: z.int().min(0).default(2 ** 32)
      .describe("Maximum total size of the regions on this node, including backups, in bytes."),
    tracking: z.enum(["auto", "comparison"]).default("auto")
      .describe(
        "How dirty pages are detected. auto uses kernel tracking if available, otherwise " +
          "comparison.",
      ),
    minDatacenters: z.int().min(1).max(2).default(1)
      .describe(
        "With 2, the backup of a memory must be in another datacenter, and a region's commits " +
          "wait while there is none.",
      ),
  }).meta({ "x-remote": ["maxRegionBytes", "tracking", "minDatacenters"] }),
  async setup(scope): Promise<Replication> {
    const { host, own, contribute, needs } = scope;
    const { identity, policy, peers, messenger, exchange } = needs;
    // Also without a replica: a backup that has restarted needs its links to get one again.
    contribute(dataHosting, () => true);
    const ask = controlClient(messenger);
    const verifier = new RestoreVerifier({ ...scope.needs, ask });
    const records = new Records(host, scope.needs.coordination, verifier);
    const memoryLimitBytes = () => [...scope.needs.settings][0]?.memoryLimitBytes ?? Infinity;
    const config = { ...scope.config, memoryLimitBytes };
    const needsRemoteBackup = () => config.minDatacenters > 1;
    const { self } = identity;
    const dependencies: ReplicationDependencies = {
      host,
      self,
      policy,
      peers,
      exchange,
      records,
      ask,
      needsRemoteBackup,
      hasStore: needs.store !== undefined,
      isRemoved: (node) => scope.needs.nodeRemoval.plan(node).isRemoved,
      seemsToRun: (node) => seemsToRun(scope.needs, node),
    };
    const suspension = own(new Suspension(dependencies, scope.needs.store));
    await suspension.scan();
    const retained = scope.lasting("remains", () => []);
    const replicas = own(new ReplicaManager(dependencies, suspension, retained, scope.closing));
    const regions = new Regions(dependencies, replicas, config, scope.signal);
    const hosts = own(new RegionHosts(host, regions, scope.signal));
    const files = new RegionFiles(dependencies, replicas, regions, needs.auditLogs, scope.signal);
    const lost = own(new LostMemories(dependencies, replicas));
    const police = () => replicas.led().forEach(([, it]) => it.police());
    scope.onReconfigure((next) => {
      Object.assign(config, next);
      police();
      return true;
    });
    const handler = controlHandler((asker, question) =>
      question.do === "hosts" ? hosts.isHosting(question.name) : replicas.answer(asker, question)
    );
    own(peers.handle(messageTypes["memory.control"], handler));
    own(host.on(policyChanged, police));
    contribute(adminRoutes, memoryRoutes(replicas, lost, files));
    const problems = () => [lost, hosts, suspension].flatMap((it) => it.problems());
    contribute(healthSources, () => memoryHealth(replicas, records, problems(), hosts, regions));
    contribute(holders, {
      holdings: (absence) => absence === "short" ? [] : suspension.holdings(),
    });
    const evacuation = own(new Evacuation(dependencies, replicas, regions, needs.control));
    for (const holder of evacuation.holders) contribute(holders, holder);
    contribute(reloadGuards, {
      holds: () =>
        replicas.all().length > 0 || regions.isInUse || hosts.isInUse
          ? "replicated memory"
          : undefined,
    });
    for (const family of memoryFamilies(replicas, lost)) contribute(metricFamilies, family);
    suspension.resume(replicas, scope.signal);
    return {
      keep: (kind, prepare) => replicas.keep(kind, { prepare }),
      create: (spec, replica, backup) => replicas.create(spec, replica, backup),
      failOver: (name) => replicas.failOver(name),
      remove: (name) => replicas.remove(name),
      list: () => lost.list(),
      async region(name, options) {
        validateOptions("node.memory", options, rules.region);
        return await regions.open(name, options);
      },
      hostRegion: (name, options, run) => guardedRegion(name, hosts.add(name, options, run)),
      saveRegion: (name, to, options) => files.save(name, to, options),
      loadRegion: (name, from, options) => files.load(name, from, options),
    };
  },
});
export default plugin;

/** A restart of its owner would move the region, or lose it if it has no backup. */
function guardedRegion(name: string, hosted: RegionHosting): RegionHosting {
  return guardOwner({
    get isPrimary() {
      return hosted.isPrimary;
    },
    notReady: () => hosted.notReady?.(),
    [Symbol.asyncDispose]: () => hosted[Symbol.asyncDispose](),
  }, () => `the region "${name}"`);
}
