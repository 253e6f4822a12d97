// One node's Raft files are damaged while some or all nodes restart. No acknowledged write is lost.
import assert from "node:assert/strict";
import { z } from "zod";
import { coordination } from "../../../core/contracts/coordination.ts";
import type { Node } from "../../../mod.ts";
import { type SimNode, simulate, simulatedNode, type Simulation } from "../../../simulation.ts";
import { cluster, once } from "./fixture.ts";
import { damage, type DiskFault, diskFaults, raftFiles, storeOf } from "./damage.ts";
import { extendedScenario, scenario } from "../harness.ts";

const timeout = "60s";
const numbers = (node: SimNode<Node>) => node.value.store("numbers", z.int());
const health = (node: SimNode<Node>) => JSON.stringify(node.value.health());

/** Waits, without any write, until the group has all its voters and every node is healthy. */
async function assertRepaired(sim: Simulation, nodes: readonly SimNode<Node>[]): Promise<void> {
  const untilMs = sim.now + 120_000;
  while (true) {
    await sim.run(2000);
    const { voters, spare } = await nodes[0].value.get(coordination).status({ timeout });
    const isWhole = voters.length === nodes.length && spare === nodes.length >> 1;
    if (isWhole && nodes.every((it) => it.value.health().status === "healthy")) return;
    assert(sim.now < untilMs, `voters ${voters}, ${spare} spare: ${nodes.map(health)}`);
  }
}

/**
 * Leaves acknowledged writes on the leader and one other voter only, damages the files of one of the
 * two, and restarts nodes so that the lagging voter and the damaged one meet first.
 */
async function survive(sim: Simulation, fault: DiskFault, isPlanted = false): Promise<void> {
  const [user, ...nodes] = await cluster(sim);
  const [leader, ...followers] = nodes;
  const lagging = sim.random.pick(followers);
  const victim = sim.random.pick(nodes.filter((it) => it !== lagging));
  const intact = nodes.find((it) => it !== lagging && it !== victim)!;
  await numbers(user).set("before", 1, { timeout });
  await sim.run(100);
  const older = await raftFiles(victim);
  const cut = sim.partition([lagging.name], [victim.name, intact.name, user.name]);
  const count = 1 + sim.random.below(3);
  for (let at = 0; at < count; at++) await numbers(user).set(`${at}`, at, { timeout });

  const restarted = isPlanted || sim.random.chance(0.7) ? [lagging, victim, intact] : [victim];
  for (const node of restarted) node.crash({ connections: "reset" });
  cut[Symbol.dispose]();
  await damage(sim, victim, fault, older);
  sim.note(`${fault} on ${victim.name}; ${leader.name} led, and ${lagging.name} lags`);
  for (const node of restarted) {
    // Beyond the wait for an absent voter, a member that saw no damage carries on with what it has.
    if (node === intact) await sim.run(isPlanted ? 10_000 : sim.random.float() * 1500);
    await node.start();
  }
  await assertRepaired(sim, nodes);
  // The damaged node's copy must be whole again, too.
  intact.crash({ connections: "reset" });
  for (let at = 0; at < count; at++) {
    assert.equal(
      await numbers(victim).get(`${at}`, { timeout }),
      at,
      "an acknowledged write is lost",
    );
  }
  assert.equal(await numbers(lagging).get("before", { timeout }), 1);
}

for (const fault of Object.keys(diskFaults) as DiskFault[]) {
  scenario(
    `no acknowledged write is lost, and the member is repaired: ${fault}`,
    { seeds: 2, runs: 1, maxVirtualMs: 600_000 },
    (sim) => survive(sim, fault),
  );
}

Deno.test("a member that carries on with a shortened log is caught losing a write", async () => {
  await assert.rejects(
    simulate({ seed: 1, runs: 1 }, (sim) => survive(sim, "an older copy of all files", true)),
    /an acknowledged write is lost/,
  );
});

extendedScenario(
  "a damaged member waits for an absent voter, says why, and keeps its files",
  once,
  async (sim) => {
    const [user, a, b, c] = await cluster(sim);
    c.crash();
    await numbers(user).set("x", 1, { timeout });
    for (const node of [a, b]) node.crash();
    await damage(sim, a, "a flipped bit in the last write", new Map());
    const damaged = a.disk.peek("raft-00000001.journal");
    for (const node of [a, c]) await node.start();
    await sim.run(60_000);
    assert.match(health(a), /raft-00000001.journal is corrupted at byte \d+. It is rebuilt once/);
    await assert.rejects(numbers(c).get("x"), { code: "no_quorum" });

    await b.start();
    await sim.until(() => /rebuilding this node's Raft member/.test(health(a)), 60_000);
    await assertRepaired(sim, [a, b, c]);
    assert.equal(await numbers(a).get("x", { timeout }), 1);
    assert.deepEqual(a.disk.peek("damaged-raft-00000001.journal"), damaged);
  },
);

for (const fault of Object.keys(diskFaults) as DiskFault[]) {
  if (/older copy|zeros/.test(fault)) continue; // These leave no trace.
  scenario(`the only member refuses, with a remedy: ${fault}`, once, async (sim) => {
    const plugins = { file: {}, raft: { bootstrap: true } };
    const node = await sim.node("a", simulatedNode({ plugins }));
    await numbers(node).set("x", 1, { timeout });
    node.crash();
    await damage(sim, node, fault, new Map());
    const damaged = await raftFiles(node);
    await node.start();
    await assert.rejects(numbers(node).get("x", { timeout }), { code: "no_quorum" });
    assert.match(health(node), /raft-.* is (missing|corrupted|truncated).*restore a backup/);
    assert.deepEqual(await raftFiles(node), damaged);
  });
}

scenario(
  "a follower whose log went backwards is repaired by a running leader",
  once,
  async (sim) => {
    const [user, ...nodes] = await cluster(sim);
    const older = await raftFiles(nodes[1]);
    await numbers(user).set("x", 1, { timeout });
    await sim.run(100);
    const { term } = await user.value.get(coordination).status();
    nodes[1].crash({ connections: "reset" });
    await damage(sim, nodes[1], "an older copy of all files", older);
    await nodes[1].start();
    await assertRepaired(sim, nodes);
    assert.equal((await user.value.get(coordination).status()).term, term);
    assert(!(await storeOf(nodes[1]).list()).some((it) => /damaged/.test(it)));
  },
);

scenario("a cluster restarts with one voter missing", once, async (sim) => {
  const [user, ...nodes] = await cluster(sim);
  await numbers(user).set("x", 1, { timeout });
  for (const node of nodes) node.crash({ connections: "reset" });
  for (const node of nodes.slice(1)) await node.start();
  assert.equal(await numbers(nodes[1]).get("x", { timeout: "5s" }), 1);
});

scenario(
  "a restart of all voters does not take the wait for an absent one",
  { seeds: 2, runs: 1 },
  async (sim) => {
    const [user, ...nodes] = await cluster(sim);
    await numbers(user).set("x", 1, { timeout });
    for (const node of nodes) node.crash({ connections: "reset" });
    await Promise.all(nodes.map((it) => it.start()));
    assert.equal(await numbers(nodes[1]).get("x", { timeout: "1500ms" }), 1);
  },
);
