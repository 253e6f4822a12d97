/** The procedures of the operations manual, from which events are built. */
import { type Maintenance, maintenance } from "../../../core/contracts/node.ts";
import type { Node } from "../../../mod.ts";
import type { Member } from "./cluster.ts";
import type { Life } from "./life.ts";
import { type Change, describeChanges } from "./settings.ts";

/** The methods behind `mycnet leave`, which are not in the public contract. */
interface Leaves extends Maintenance {
  leave(id: string, force: boolean): Promise<void>;
  cancelLeave(id: string): Promise<void>;
}

export function leavesOf(node: Node): Leaves {
  return node.get(maintenance) as Leaves;
}

/** Restarts nodes in turn with the cluster's release, and waits for health after each. */
export async function restart(life: Life, hosts: readonly Member[]): Promise<void> {
  const { sim, cluster } = life;
  for (const host of hosts) {
    await life.load.rush();
    await cluster.stop(host);
    await sim.run(200 + sim.random.below(2000));
    await cluster.start(host);
    await life.health.untilGood();
  }
}

/** Adds full nodes on new machines, and waits for health. */
export async function grow(life: Life, count: number): Promise<void> {
  await life.load.rush();
  for (let added = 0; added < count; added++) await life.cluster.addHost();
  await life.health.untilGood();
}

async function followLeave(life: Life, node: Node): Promise<void> {
  await leavesOf(node).leave(node.id, false);
  while (life.cluster.isServing(node)) {
    const { leaveRefusal } = await node.get(maintenance).report(node.id);
    if (leaveRefusal !== undefined) throw new Error(leaveRefusal);
    await life.sim.run(500);
  }
  await node.closed;
}

/** Does what `mycnet leave` does, and then deletes the node. Returns the reason if it stays. */
export async function tryLeave(life: Life, host: Member): Promise<string | undefined> {
  const { cluster } = life;
  const node = await cluster.whenRunning(host);
  life.note(`${host.name} is asked to leave`);
  try {
    const hasLeft = await cluster.whileAlive(node, followLeave(life, node).then(() => true));
    if (!hasLeft) return "it has crashed";
  } catch (error) {
    life.note(`${host.name} stays: ${error}`);
    return `${error}`;
  }
  await cluster.stop(host);
  cluster.discard(host);
  life.departed.add(host.name);
}

/** Has a node leave, and asks again if a fault prevents that. */
export async function retire(life: Life, host: Member): Promise<void> {
  await life.eventually(`${host.name} cannot leave`, 300_000, async () => {
    await life.load.rush();
    const refusal = await tryLeave(life, host);
    if (refusal === undefined) return [];
    life.failUnlessDisturbed(`${host.name} cannot leave: ${refusal}`);
    await life.health.untilGood();
    return [refusal];
  });
}

/** Edits the configuration file, and has the nodes reload it, at once or in turn. */
export async function reconfigure(
  life: Life,
  changes: readonly Change[],
  gapMs = life.sim.random.pick([0, 0, 700]),
): Promise<void> {
  const { sim, cluster } = life;
  await life.load.rush(sim.random.pick(cluster.serving).value);
  life.note(`nodes reload ${gapMs} ms apart: ${describeChanges(changes)}`);
  cluster.changes.push(...changes);
  await Promise.all(cluster.members.map(async (member, index) => {
    await sim.run(index * gapMs);
    const node = await cluster.whenRunning(member);
    await cluster.whileAlive(node, node.reconfigure(cluster.configOf(node)));
  }));
}

/** Acts on every full node, each at a random moment within a time. */
export async function staggered(
  { sim, cluster }: Life,
  withinMs: number,
  act: (host: Member) => Promise<unknown>,
): Promise<void> {
  await Promise.all(cluster.hosts.map(async (host) => {
    await sim.run(sim.random.below(withinMs));
    await act(host);
  }));
}
