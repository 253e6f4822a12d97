/** A full node's part of the `raft` plugin: it can be a member of the group. */
import {
  adminRoutes,
  healthSources,
  holders,
  metricFamilies,
  metricsSources,
  type ReloadGuard,
  reloadGuards,
  shardsTable,
  type Store,
} from "../../../../core/mod.ts";
import { sweepExpiredKeys } from "../expiry_sweeper.ts";
import { KeptLease } from "../../../shared/coordination/kept_lease.ts";
import { ClusterClock } from "../../../shared/node/cluster_clock.ts";
import type { RaftScope } from "./needs.ts";
import { RecordCipher } from "../../../shared/storage/record_cipher.ts";
import {
  clusterPaths,
  publicMode,
  readTextIfExists,
  writeFileAtomic,
} from "../../../shared/storage/state_files.ts";
import { raftBackups } from "../../../shared/backup/raft_backups.ts";
import { packParts } from "./backup.ts";
import { GroupClient } from "./client.ts";
import { checkRaftFormats } from "./disk_formats.ts";
import { electionWon } from "./election_observer.ts";
import { untilFirstContact } from "./first_contact.ts";
import { raftParticipants } from "./formation.ts";
import { QuorumMonitor } from "./quorum_monitor.ts";
import { wasMember } from "./repair.ts";
import { StallMonitor } from "./stall_monitor.ts";
import { stateRoutes } from "./state_routes.ts";
import { RaftSupervisor } from "./supervisor.ts";
import { voteHolder } from "./vote_holder.ts";

interface FullNodeParts {
  /** Follows reloads. */
  readonly config: RaftScope["config"];
  readonly client: GroupClient;
  readonly store: Store;
  readonly hears: (node: string) => boolean;
}

/** Starts the supervisor of this node's member, and the reports on it. */
export async function startFullNode(
  scope: RaftScope,
  { config, client, store, hears }: FullNodeParts,
): Promise<void> {
  const { needs, host, own, contribute } = scope;
  const { identity, messenger, peers, services, settings } = needs;
  const node = identity.self.id;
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
  const clock = new ClusterClock(host, needs.clocks);
  const supervisor = own(
    new RaftSupervisor({
      host,
      identity,
      policy: needs.policy,
      clock,
      lastNames: needs.lastNames,
      peers,
      messenger,
      services,
      store,
      client,
      hears,
      get bootstraps() {
        return config.bootstrap || isMarked;
      },
      untilFirstContact: () => untilFirstContact(host, needs),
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
  contribute(adminRoutes, stateRoutes(host, supervisor, cipher));
  contribute(raftBackups, async function* () {
    yield* packParts(await supervisor.backup(), cipher);
  });
  for (const guard of guardsOf(supervisor)) contribute(reloadGuards, guard);
  contribute(metricFamilies, {
    name: "mycnet_raft_leader",
    help: "1 on the Raft leader, and 0 on the other full nodes.",
    type: "gauge",
    read: () => [{ labels: { node_id: node }, value: Number(supervisor.isLeader) }],
  });
  contribute(raftParticipants, supervisor);
  const missing = () => supervisor.voters.filter((it) => !hears(it));
  const quorum = own(new QuorumMonitor(host, missing));
  const quorumProblem = () => quorum.health().reason;
  contribute(holders, voteHolder({ node, supervisor, peers, quorumProblem }));
  own(new KeptLease(host, client, (isHeld) => quorum.changed(isHeld)));
  own(sweepExpiredKeys({ host, engine: client, owner: node }, clock));
  contribute(healthSources, () => quorum.markOutage(supervisor.health()));
  contribute(healthSources, () => quorum.health());
  const stalls = new StallMonitor(host);
  contribute(healthSources, () => stalls.health(supervisor.member));
  contribute(healthSources, () => supervisor.presence.health());
}

/** A reload may not interrupt the application's data, nor take a vote from the other members. */
function guardsOf(supervisor: RaftSupervisor): ReloadGuard[] {
  const hasData = () => supervisor.tables.some(isApplicationTable);
  const isNeeded = () => supervisor.votes && supervisor.membership().members.length > 1;
  return [
    { holds: () => isNeeded() ? "a Raft vote" : undefined, allowsRestart: true },
    { holds: () => hasData() ? "the application's data" : undefined },
  ];
}

/** True for the tables of stores, locks, elections, cron jobs, shards and regions. */
function isApplicationTable(table: string): boolean {
  return table === shardsTable || !/(^|\/)mycnet\.|^(election\/)?spores\b/.test(table);
}
