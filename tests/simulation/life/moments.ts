/** The moments at which a fault strikes. Each waits for its moment, and returns the host to hit. */
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { isUp } from "../liveness.ts";
import type { Member } from "./cluster.ts";
import type { Life } from "./life.ts";

/** A moment may never come, for lack of a workload or through another fault. */
const patienceMs = 1000;

/** Finds a primary whose last entry all copies have stored, though it does not know that yet. */
function committingHost({ cluster }: Life): Member | undefined {
  const hosts = cluster.hosts.filter(isUp);
  const logs = new Map(hosts.map((it) => [it.name, it.value.get(replicationLog).hosted]));
  return hosts.find((host) =>
    logs.get(host.name).entries().some(([log, { replicator }]) =>
      replicator.shards.some(({ primary, copy, record, number }) => {
        if (primary === undefined || copy.commit === copy.log.last) return false;
        const copyOn = (node: string) => logs.get(node)?.get(log)?.replicator.shards[number]?.copy;
        return record.members.slice(1).every((it) => copyOn(it.node)?.durable >= copy.log.last);
      })
    )
  );
}

/** At any time in a burst of requests. */
export async function burst(life: Life): Promise<Member> {
  await life.load.rush();
  return life.cluster.anyHost();
}

/** Between a shard's commit and its answer, so that the caller must retry what has taken effect. */
export async function commit(life: Life): Promise<Member> {
  await life.load.rush();
  await life.sim.until(() => committingHost(life) !== undefined, patienceMs).catch(() => {});
  return committingHost(life) ?? life.cluster.anyHost();
}

/** As a caller learns of its write. Disks lag until then, so that an answer could overtake them. */
export async function answer(life: Life): Promise<Member> {
  const { sim, cluster, ledgers } = life;
  const lagMs = 10;
  const disks = cluster.hosts.map((it) => it.disk);
  for (const disk of disks) disk.delayMs += lagMs;
  await life.load.rush();
  const before = ledgers.writeCount;
  await sim.until(() => ledgers.writeCount > before, patienceMs).catch(() => {});
  for (const disk of disks) disk.delayMs -= lagMs;
  return cluster.anyHost();
}

/** Right after a node has passed a mark, by default any. */
export async function mark(life: Life, name?: string): Promise<Member> {
  const { cluster, load, marks } = life;
  load.burst();
  const bursts = setInterval(() => load.burst(), 1000);
  const pass = await marks.next(name);
  clearInterval(bursts);
  if (pass === undefined && name !== undefined) {
    throw new Error(`no node has passed ${name}; choose workloads and events that reach it`);
  }
  life.note(pass ? `${pass.node.name} passes ${pass.name}` : "no node passes a mark");
  // The worker must run for the whole life, so a host is hit in its place.
  return cluster.hosts.find((it) => it === pass?.node) ?? cluster.anyHost();
}
