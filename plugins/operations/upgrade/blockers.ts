/** Finds the nodes that keep an upgrade from being finalized. */
import { decode } from "@mycnet/protocols/codec";
import type { ShardRecord } from "@mycnet/protocols/replication";
import {
  type Coordination,
  type Identity,
  type Peers,
  type Services,
  shardsTable,
} from "../../../core/mod.ts";
import type { UpgradeBlocker } from "../../shared/node/cluster_format.ts";
import { currentRelease } from "../../shared/node/release.ts";

const dialTimeoutMs = 3000;
/** The blockers that a message names. */
const maxNamed = 10;

/** The dependencies of {@linkcode findBlockers}. */
export interface BlockerDependencies {
  readonly engine: Coordination;
  readonly identity: Identity;
  readonly peers: Peers;
  readonly services: Services;
  readonly signal: AbortSignal;
}

/** Lists each Raft member and shard host that runs an older release, or may come back with one. */
export async function findBlockers(dependencies: BlockerDependencies): Promise<UpgradeBlocker[]> {
  const { identity, peers, signal } = dependencies;
  const [members, { hosts, replicas }] = await Promise.all([
    raftMembers(dependencies),
    shardHosts(dependencies),
  ]);
  const nodes = members.union(hosts).union(replicas);
  nodes.delete(identity.self.id);
  const found = await Promise.all(
    [...nodes].sort().map(async (node): Promise<UpgradeBlocker[]> => {
      // Only a link shows what runs now: the node may have been rolled back since the last one.
      const release = await peers.connect(node, { signal, timeoutMs: dialTimeoutMs })
        .then(() => peers.get(node)?.release, () => undefined);
      const role = members.has(node) ? "raft" : "shards";
      if (release !== undefined) return release < currentRelease ? [{ node, role, release }] : [];
      // A removed node counts until it is dropped from the records, since its id may be in use again.
      const isNeeded = members.has(node) || replicas.has(node);
      return isNeeded ? [{ node, role }] : [];
    }),
  );
  return found.flat();
}

/** Names the first blockers, each with its role and release. */
export function describeBlockers(blockers: readonly UpgradeBlocker[]): string {
  const named = blockers.slice(0, maxNamed).map(({ node, role, release }) => {
    const problem = release === undefined ? "cannot be reached" : `runs release ${release}`;
    return `"${node}" ${role === "raft" ? "is a Raft member" : "hosts shards"} and ${problem}`;
  });
  if (blockers.length > maxNamed) named.push(`and ${blockers.length - maxNamed} more`);
  return named.join("; ");
}

/** The voters and learners. Those of another engine, such as etcd, are not nodes. */
async function raftMembers(
  { engine, services, signal }: BlockerDependencies,
): Promise<Set<string>> {
  const { voters, learners } = await engine.status({ signal });
  const isRaft = services.list().some(({ service }) => service.name === "mycnet.coordination");
  return new Set(isRaft ? [...voters, ...learners] : []);
}

/** The nodes that have registered to host shards, and those that hold a copy of one. */
async function shardHosts(
  { engine, signal }: BlockerDependencies,
): Promise<{ hosts: Set<string>; replicas: Set<string> }> {
  const [hosts, replicas] = [new Set<string>(), new Set<string>()];
  for (const { key, value } of (await engine.read(shardsTable, { signal })).entries) {
    const [, host] = key.split("/@");
    if (host !== undefined) hosts.add(host);
    else if (/\/[\d.]+$/.test(key)) {
      const { members, abandoned } = decode(value) as ShardRecord;
      for (const { node, lost } of members) if (!lost && !abandoned) replicas.add(node);
    }
  }
  return { hosts, replicas };
}
