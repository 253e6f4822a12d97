// The checks that every fault simulation of shards shares: health tells the truth, and all heals.
import { replicationLog } from "../../core/contracts/replication_log.ts";
import { transactions } from "../../core/contracts/transactions.ts";
import type { Node } from "../../mod.ts";
import type { SimNode, Simulation } from "../../simulation.ts";

/** Whether a node's plugins run. A node that leaves stops them by itself. */
export function isUp(node: SimNode<Node>): boolean {
  return node.state === "running" && (node.value.ready || node.value.draining);
}

/** False for a drained node in the middle of a reload, which still counts as up. */
function hasReplicationLog({ value }: SimNode<Node>): boolean {
  try {
    value.get(replicationLog);
    return true;
  } catch {
    return false;
  }
}

const running = (nodes: readonly SimNode<Node>[]) => nodes.filter(isUp).filter(hasReplicationLog);

/**
 * Returns what is wrong with each shard, by `log/shard`. It looks into all hosts at once.
 * @param onMembers gets the nodes in each shard's latest record.
 */
function shardFaults(
  nodes: readonly SimNode<Node>[],
  copies: number,
  onMembers?: (id: string, members: Set<string>) => void,
): Map<string, string> {
  const views = running(nodes).flatMap(({ name, value }) =>
    [...value.get(replicationLog).hosted].flatMap(([log, { replicator }]) =>
      replicator.shards.map((shard) => ({ node: name, id: `${log}/${shard.number}`, shard }))
    )
  );
  const faults = new Map<string, string>();
  for (const [id, hosts] of Map.groupBy(views, (it) => it.id)) {
    const [record] = hosts.flatMap((it) => it.shard.record ?? [])
      .sort((a, b) => b.version - a.version);
    onMembers?.(id, new Set(record?.members.map((it) => it.node)));
    const members = (record?.members ?? [])
      .map(({ node, copy }) => hosts.find((it) => it.node === node && it.shard.copy.id === copy));
    if (members.includes(undefined) || !members[0]?.shard.primary) faults.set(id, "unavailable");
    else if (members.length < copies) faults.set(id, `at ${members.length} copies`);
  }
  return faults;
}

function names(reason: string, id: string): boolean {
  const [log, shard] = id.split("/");
  const lists = reason.matchAll(new RegExp(`"${log}" has \\d+ shards? [a-z ]+ \\(([^)]*)\\)`, "g"));
  // Health describes only the first few logs, and counts the rest.
  if (/^replication-log: .*; and \d+ more$/.test(reason)) return true;
  return new RegExp(`any shard of "${log}"|"${log}" has all shards`).test(reason) ||
    lists.some(([, list]) => list.split(", ").includes(shard));
}

/**
 * True if a held-down host explains a missing copy. Such a host leaves just after the shard has
 * regained all its copies, which may be for too short a time to be sampled here.
 */
function explainsLack(reason: string, id: string): boolean {
  return reason.includes(`leaves "${id.split("/")[0]}" to the other hosts`);
}

/** Fails the run if a shard is unavailable or short of copies for 30 s, and no node's health names it. */
export function watchHealth(sim: Simulation, nodes: readonly SimNode<Node>[], copies = 3) {
  const since = new Map<string, number>();
  const upSince = new Map<string, number>();
  const namedAt = new Map<string, number>();
  let isOver = false;
  const watch = { checks: 0, [Symbol.dispose]: () => void (isOver = true) };
  const lastMembers = new Map<string, Set<string>>();
  // Between two samples, a shard may regain its last copy and lose another to the next restart.
  const noteRepair = (id: string, members: Set<string>) => {
    const before = lastMembers.get(id) ?? members;
    if (before.size < copies && before.union(members).size >= copies) since.delete(id);
    lastMembers.set(id, members);
  };
  const check = () => {
    const faults = shardFaults(nodes, copies, noteRepair);
    for (const id of since.keys()) if (!faults.has(id)) since.delete(id);
    const hosts = running(nodes).filter((it) => it.value.get(replicationLog).hosted.size > 0);
    // A process knows nothing of the time before its start.
    const watchedSince = Math.min(
      ...hosts.map((it) => upSince.getOrInsert(`${it.name}#${it.incarnation}`, sim.now)),
    );
    for (const [id, fault] of faults) {
      const forMs = sim.now - Math.max(watchedSince, since.getOrInsert(id, sim.now));
      if (forMs < 27_000) continue;
      const reasons = running(nodes).flatMap((it) => it.value.health().reasons);
      const isExplained = fault !== "unavailable" && reasons.some((it) => explainsLack(it, id));
      if (isExplained || reasons.some((it) => names(it, id))) namedAt.set(id, sim.now);
      if (forMs < 30_000) continue;
      watch.checks++;
      // Health recovers when a host is back, a moment before the shard does.
      if (sim.now - (namedAt.get(id) ?? 0) <= 3000) continue;
      sim.fail(`${id} has been ${fault} for 30 s, but health says: ${reasons.join(" | ")}`);
    }
  };
  void (async () => {
    for (; !isOver; await sim.run(500)) check();
  })();
  return watch;
}

/**
 * Call this once the faults and the callers have stopped. Every shard must get all its copies, every
 * transaction must end, and every node must be healthy.
 * @param limitMs two minutes, unless a documented backoff applies.
 */
export async function assertHeals(
  sim: Simulation,
  nodes: readonly SimNode<Node>[],
  { copies = 3, limitMs = 120_000 } = {},
): Promise<void> {
  const problems = async () => {
    const found = [
      ...shardFaults(nodes, copies).entries().map(([id, fault]) => `${id} is ${fault}`),
      ...running(nodes).flatMap(({ name, value }) =>
        value.health().reasons.map((it) => `${name}: ${it}`)
      ),
    ];
    if (found.length > 0) return found;
    const open = await running(nodes)[0].value.get(transactions).pending().catch((it) => [`${it}`]);
    return open.map((it) => `open transaction: ${JSON.stringify(it)}`);
  };
  // A fault may show only a moment after a restart, so the cluster has to stay well.
  for (let endMs = sim.now + limitMs, wellFor = 0; wellFor < 3;) {
    await sim.run(1000);
    const found = await problems();
    wellFor = found.length === 0 ? wellFor + 1 : 0;
    if (found.length > 0 && sim.now > endMs) {
      throw new Error(`not healed after ${limitMs / 1000} s: ${found.join("\n")}`);
    }
  }
}
