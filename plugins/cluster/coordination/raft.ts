/**
 * The `raft` plugin: built-in consensus among the cluster's full nodes.
 *
 * Some full nodes form a Raft group, which keeps a replicated log (protocols/raft) and its state
 * machine (protocols/coordination). Every node, of any type, is a client of the group
 * (raft/client.ts). Locks, elections, cron jobs and stores are built on it. A write commits once a
 * majority of the voters has it on disk, so only the majority side of a partition makes progress.
 */
import { z } from "zod";
import { json } from "../../shared/http/problem.ts";
import { type AdminRoutes, adminRoutes } from "../../../core/contracts/admin.ts";
import {
  type Coordination,
  coordination,
  quorumChanged,
} from "../../../core/contracts/coordination.ts";
import { holders } from "../../../core/contracts/holders.ts";
import { identity, policy } from "../../../core/contracts/identity.ts";
import { messenger } from "../../../core/contracts/messenger.ts";
import { settings } from "../../../core/contracts/node.ts";
import { peerDown, peerHealth, type Peers, peers } from "../../../core/contracts/peers.ts";
import { services } from "../../../core/contracts/services.ts";
import { store } from "../../../core/contracts/store.ts";
import {
  type HealthReport,
  healthSources,
  metricsSources,
} from "../../../core/contracts/telemetry.ts";
import { shardsTable } from "../../../core/contracts/replication_log.ts";
import { duration, liveConfig } from "../../../core/kernel/config.ts";
import { sweepExpiredKeys } from "./expiry_sweeper.ts";
import { KeptLease } from "../../shared/coordination/kept_lease.ts";
import { coordinationRoutes } from "./routes.ts";
import { servedStoreEngines } from "../../shared/stores/served_engines.ts";
import type { Host } from "../../../core/kernel/host.ts";
import { definePlugin, maybe, type Plugin } from "../../../core/kernel/plugin.ts";
import { reloadGuards } from "../../../core/kernel/reload_guard.ts";
import { RecordCipher } from "../../shared/storage/record_cipher.ts";
import {
  clusterPaths,
  publicMode,
  readTextIfExists,
  writeFileAtomic,
} from "../../shared/storage/state_files.ts";
import { packParts, unpackParts } from "./raft/backup.ts";
import { GroupClient } from "./raft/client.ts";
import { checkRaftFormats } from "./raft/disk_formats.ts";
import { electionWon } from "./raft/election_observer.ts";
import { raftParticipants } from "./raft/formation.ts";
import { followOffers } from "./raft/offers.ts";
import { wasMember } from "./raft/repair.ts";
import { RaftSupervisor } from "./raft/supervisor.ts";
import { uploadOf } from "../../shared/http/body.ts";
import { route, routeGroup } from "../../shared/http/router.ts";
import { voteHolder } from "./raft/vote_holder.ts";

/** Provides coordination through the built-in Raft group. */
const plugin: Plugin<Coordination> = definePlugin({
  name: "raft",
  summary: "Raft consensus for locks, leader election, cron jobs and shared stores.",
  provides: coordination,
  needs: { identity, policy, messenger, peers, services, settings, store: maybe(store) },
  config: z.strictObject({
    voters: z.union([z.literal(1), z.literal(3), z.literal(5), z.literal(7)]).optional()
      .describe(
        "Number of Raft voters. Default: 5, or 3 or 1 in a cluster with fewer full nodes.",
      ),
    bootstrap: z.boolean().optional()
      .describe(
        "Bootstrap the Raft group if the cluster has none. Set it on one node only. Default: " +
          "the first node created by `mycnet init` bootstraps.",
      ),
    found: z.boolean().default(false)
      .meta({ description: "Deprecated: use `bootstrap`.", deprecated: true }),
    replaceAfter: duration("10m", { minMs: 1000 })
      .describe("How long a Raft member may be unreachable before another full node replaces it."),
  }).meta({ "x-remote": ["voters", "bootstrap", "found", "replaceAfter"] }),
  async setup(scope) {
    const { id, needs, host, own, contribute } = scope;
    const config = liveConfig(scope);
    const { identity, messenger, peers, services, settings, store } = needs;
    const isLinked = (node: string) => peers.link(node) !== undefined;
    // `link` returns no unhealthy link, so the node answers.
    const hears = (node: string) => node === identity.self.id || isLinked(node);
    const connect: Peers["connect"] = (node, options) => peers.connect(node, options);
    const node = identity.self.id;
    const datacenterOf = (it: string) => (it === node ? identity.self : peers.get(it))?.datacenter;
    const client = own(
      new GroupClient({ id, host, services, node, hears, isLinked, connect, datacenterOf }),
    );
    own(host.on(peerDown, ({ peer }) => {
      if (peer.type === "sclerotia") client.disconnected(peer.id);
    }));
    // The supervisor reports this node's own offer.
    own(followOffers(host, services, (id, offers) => id === node || client.offered(id, offers)));
    own(host.on(peerHealth, ({ peer, vitals }) => {
      if (peer.type === "sclerotia" && vitals.health === "unhealthy") client.lost(peer.id);
    }));
    contribute(adminRoutes, coordinationRoutes(scope, client));
    contribute(servedStoreEngines, { tier: "primary", engine: client, signal: scope.signal });
    if (identity.self.type !== "sclerotia" || store === undefined) return client;
    let elections = 0;
    own(host.on(electionWon, () => void elections++));
    contribute(metricsSources, {
      category: "failover",
      read: () => ({ leader_elections: elections }),
    });
    const cipher = RecordCipher.of(host);
    await checkRaftFormats(store, cipher);
    const mark = identity.dir === undefined ? undefined : clusterPaths(settings.stateDir).founder;
    const isMarked = mark !== undefined && await readTextIfExists(mark) === identity.self.id;
    const supervisor = own(
      new RaftSupervisor({
        host,
        identity,
        policy: needs.policy,
        peers,
        messenger,
        services,
        store,
        client,
        hears,
        get bootstraps() {
          return (config.bootstrap ?? config.found) || isMarked;
        },
        isRestart: await wasMember(store).catch(() => false), // The member reports disk errors.
        onJoined: async () => {
          if (isMarked) await writeFileAtomic(mark, "", publicMode, host.id());
        },
        get voters() {
          return config.voters;
        },
        get replaceAfterMs() {
          return config.replaceAfter;
        },
      }),
    );
    contribute(adminRoutes, stateRoutes(supervisor, cipher));
    contribute(reloadGuards, {
      holds: () =>
        supervisor.tables.some(isApplicationTable) ? "the application's data" : undefined,
    });
    contribute(raftParticipants, supervisor);
    const missing = () => supervisor.voters.filter((it) => !hears(it));
    const quorum = own(new QuorumMonitor(host, missing));
    const quorumProblem = () => quorum.health().reason;
    contribute(holders, voteHolder({ node, supervisor, peers, quorumProblem }));
    own(new KeptLease(host, client, (isHeld) => quorum.changed(isHeld)));
    own(sweepExpiredKeys({ host, engine: client, owner: node }));
    contribute(healthSources, () => supervisor.health());
    contribute(healthSources, () => quorum.health());
    contribute(healthSources, () => supervisor.voterHealth());
    return client;
  },
});
export default plugin;

/** True for the tables of stores, locks, elections, cron jobs, shards and regions. */
function isApplicationTable(table: string): boolean {
  return table === shardsTable || !/(^|\/)mycnet\.|^(election\/)?spores\b/.test(table);
}

/** How long a node waits for a new lease before it checks for unreachable voters, in ms. */
const quorumCheckMs = 2000;
/** How long a node has for its first lease before health names the missing voters, in ms. */
const firstLeaseMs = 10_000;

/**
 * Reports when this node loses and regains contact with a quorum. A lease also ends after a
 * recovery or a process pause, so a partition is reported only if the loss lasts and a voter is
 * unreachable.
 */
class QuorumMonitor implements Disposable {
  readonly #host: Host;
  readonly #missing: () => readonly string[];
  readonly #startedMs: number;
  /** Undefined until the first lease. */
  #isLost: boolean | undefined;
  #isReported = false;
  #checkTimer: Disposable | undefined;

  constructor(host: Host, missing: () => readonly string[]) {
    this.#host = host;
    this.#missing = missing;
    this.#startedMs = host.now();
  }

  changed(isHeld: boolean): void {
    this.#isLost = !isHeld;
    this.#checkTimer?.[Symbol.dispose]();
    if (isHeld) return this.#report([]);
    this.#checkTimer = this.#host.every(quorumCheckMs, () => {
      if (!this.#isReported) this.#report(this.#missing());
    });
  }

  [Symbol.dispose](): void {
    this.#checkTimer?.[Symbol.dispose]();
  }

  #report(missing: readonly string[]): void {
    const isPartitioned = missing.length > 0;
    if (isPartitioned !== this.#isReported) {
      this.#host.emit(quorumChanged, { reached: !isPartitioned, missing });
    }
    this.#isReported = isPartitioned;
  }

  health(): HealthReport {
    const isOverdue = () =>
      this.#host.now() - this.#startedMs >= firstLeaseMs && this.#missing().length > 0;
    if (!(this.#isLost ?? isOverdue())) return { status: "healthy" };
    const who = this.#missing().join(", ");
    const why = who === "" ? "the Raft group has no leader" : `cannot reach the voters ${who}`;
    return { status: "degraded", reason: `consensus is unavailable on this node: ${why}` };
  }
}

/**
 * Creates the routes for backup, bootstrap and recovery from a permanent loss of quorum. After a
 * restore or a recovery this node is the only voter. With `?wait`, both respond once the former
 * group has stepped down.
 */
function stateRoutes(supervisor: RaftSupervisor, cipher: RecordCipher): AdminRoutes {
  const path = "/api/v1/coordination/state";
  const settled = async (wait: string | undefined) =>
    wait === undefined ? {} : { formerMembers: await supervisor.formerMembers() };
  return routeGroup(path, [
    route("GET", path, {
      summary: "Downloads a backup of the Raft state.",
      scope: "operate",
      handler: async () =>
        new Response(ReadableStream.from(packParts(await supervisor.backup(), cipher)), {
          headers: { "content-type": "application/octet-stream" },
        }),
    }),
    route("POST", path, {
      summary: "Restores the Raft state from a backup.",
      async handler({ request, query: { wait } }) {
        const backup = await unpackParts(uploadOf(request), cipher);
        await supervisor.recover(backup);
        const { group: history, revision } = backup;
        return json({ history, revision, ...await settled(wait) }, 202);
      },
    }),
    route("POST", `${path}/recover`, {
      summary: "Recovers the Raft group after a permanent loss of quorum.",
      async handler({ query: { wait } }) {
        await supervisor.recover();
        return json(await settled(wait), 202);
      },
    }),
    route("POST", `${path}/bootstrap`, {
      summary: "Bootstraps the cluster's Raft group.",
      handler: () => supervisor.bootstrap().then(() => json({}, 202)),
    }),
  ], { unboundedBodies: true });
}
