/** The procedures of the operations manual, from which events are built. */
import { coordination } from "../../../core/contracts/coordination.ts";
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

/** Runs a rolling restart on any full node, and waits until that node is back too. */
async function rollingRestart(life: Life, hosts: readonly Member[]): Promise<void> {
  const { sim, cluster, load } = life;
  const runner = cluster.anyHost(cluster.fullNodes.filter((it) => cluster.serving.includes(it)));
  const node = runner.value;
  const only = hosts.map((it) => it.name);
  life.note(`${runner.name} runs a rolling restart of ${only}`);
  load.burst();
  const restarting = node.cluster.rollingRestart({
    only,
    retired: [...life.workloads.values()].flatMap((it) => it.retired ?? []),
    delay: sim.random.below(200), // The next node stops in the middle of a burst.
    timeout: 120_000 + 3000 * life.copySeconds,
    onProgress({ id, waitingFor }) {
      life.note(`${id} ${waitingFor === undefined ? "is back" : `has ${waitingFor}`}`);
      if (waitingFor === undefined) load.burst();
    },
  });
  const result = await cluster.whileAlive(node, restarting);
  if (!result?.restartsSelf) return;
  while (runner.state !== "running" || runner.value === node) await sim.run(100);
}

/** Restarts nodes in turn with the cluster's release, and continues if a fault stops that. */
export async function restart(life: Life, hosts: readonly Member[]): Promise<void> {
  const before = new Map(hosts.map((it) => [it, it.incarnation]));
  const left = () => hosts.filter((it) => it.incarnation === before.get(it));
  await life.eventually("the rolling restart does not end", 300_000, async () => {
    // The remedy for a node that does not respond is to restart only the others.
    const running = left().filter((it) => it.state === "running");
    if (running.length === 0) return left().map((it) => `${it.name} is down`);
    await rollingRestart(life, running).catch((error) => {
      life.note(`the rolling restart has stopped: ${error}`);
      life.failUnlessDisturbed("the rolling restart has stopped", error);
    });
    return left().map((it) => `${it.name} has not restarted`);
  });
  await life.health.untilGood();
}

/** Adds a host on a new machine, by default a full node, and waits for health. */
export async function grow(life: Life, like?: Member): Promise<void> {
  await life.load.rush();
  await life.cluster.addHost(like && life.cluster.typeOf(like));
  await life.health.untilGood();
}

/** Runs `mycnet remove` for a deleted node that still has a vote, as health advises. */
export async function removeIfVoter(life: Life, { name }: Member): Promise<void> {
  const { cluster } = life;
  const remove = async (node: Node) => {
    const { voters } = await node.get(coordination).status();
    if (!voters.includes(name)) return [];
    life.note(`${name} is removed`);
    await node.cluster.remove(name);
  };
  await life.eventually(`${name} cannot be removed`, 120_000, async () => {
    const node = await cluster.whenRunning(cluster.anyFullNode());
    return await cluster.whileAlive(node, remove(node)) ?? ["it still votes"];
  });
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
    await cluster.whileAlive(node, cluster.reload(node, cluster.configOf(node)));
  }));
}

/** Acts on every host, each at a random moment within a time. */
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
