// Planned membership changes keep the quorum.
import assert from "node:assert/strict";
import { z } from "zod";
import { type AdminRoutes, adminRoutes } from "../../../core/contracts/admin.ts";
import { coordination } from "../../../core/contracts/coordination.ts";
import type { Node } from "../../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1, maxVirtualMs: 600_000 } as const;
const seeds = [..."abcd"].map((it) => `${it}:7000`);

function start(sim: Simulation, name: string): Promise<SimNode<Node>> {
  const plugins = { static: { seeds }, file: {}, raft: { bootstrap: name === "a" } };
  return sim.node(name, simulatedNode({ plugins }));
}

async function cluster(sim: Simulation, names: string): Promise<SimNode<Node>[]> {
  const nodes: SimNode<Node>[] = [];
  for (const name of names) nodes.push(await start(sim, name));
  await sim.run(10_000);
  await numbers(nodes[0]).set("x", 1);
  return nodes;
}

const numbers = (node: SimNode<Node>) => node.value.store("numbers", z.int());
const voters = async (node: SimNode<Node>) =>
  (await node.value.get(coordination).status()).voters.toSorted().join("");

/** What `mycnet leave` posts. */
async function askToLeave(node: SimNode<Node>, id: string, force = false): Promise<void> {
  const path = "/api/v1/network/upkeep";
  const request = new Request(`http://node${path}/leave`, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify({ id, force }),
  });
  const answer = Promise.withResolvers<Response>();
  await using _asking = node.value.with(adminRoutes as never, (it: AdminRoutes) => {
    if (it.path === path) answer.resolve(it.fetch(request, {} as never));
  });
  await answer.promise;
}

extendedScenario("all voters are replaced, and the group shrinks to one", once, async (sim) => {
  const nodes = await cluster(sim, "abc");
  for (const name of "def") {
    nodes.push(await start(sim, name));
    await sim.run(5000);
    await nodes.shift()!.value.cluster.leave();
    assert.equal(await voters(nodes[2]), nodes.map((it) => it.name).join(""));
  }
  while (nodes.length > 1) await nodes.shift()!.value.cluster.leave();
  assert.equal(await voters(nodes[0]), "f");
  assert.equal(await numbers(nodes[0]).get("x"), 1);
});

scenario("the only voter hands over to a learner, also after a drain", once, async (sim) => {
  const [a, b] = await cluster(sim, "ab");
  await a.value.drain();
  await numbers(b).set("x", 1);
  await askToLeave(b, "a");
  await a.value.closed;
  assert.equal(await numbers(b).get("x"), 1);
});

scenario("a follower hands over while it and the leader are drained", once, async (sim) => {
  const [a, b, c] = await cluster(sim, "abc");
  await Promise.all([a.value.drain(), b.value.drain()]);
  await askToLeave(c, "b");
  assert.equal(await voters(c), "ac");
});

scenario("voters that leave at the same time leave a working group", once, async (sim) => {
  const [a, b, c] = await cluster(sim, "abc");
  await Promise.all([a.value.cluster.leave(), b.value.cluster.leave()]);
  assert.equal(await numbers(c).get("x"), 1);
});

scenario(
  "a stopped voter keeps its vote, so another may leave only by force",
  once,
  async (sim) => {
    const [a, b, c] = await cluster(sim, "abc");
    await c.value.stop();
    await assert.rejects(askToLeave(a, "b"), { code: "no_quorum", message: /behind: c\)/ });
    assert.equal(await voters(b), "abc");
    await numbers(b).set("x", 2);
    await askToLeave(a, "b", true);
    await b.value.closed;
  },
);

scenario("removing the only voter moves its vote first", once, async (sim) => {
  const [, b] = await cluster(sim, "ab");
  await b.value.cluster.remove("a");
  assert.equal(await numbers(b).get("x"), 1);
});

scenario("a voter that does not answer is removed anyway", once, async (sim) => {
  const [, b] = await cluster(sim, "ab");
  using _cut = sim.partition(["a"], ["b"]);
  assert.equal((await b.value.cluster.remove("a")).isRemoved, true);
});

scenario(
  "a leave just after another voter fell silent is refused, and changes nothing",
  once,
  async (sim) => {
    const [a, b] = await cluster(sim, "abc");
    sim.partition(["a", "b"], ["c"]);
    await sim.run(200);
    await assert.rejects(askToLeave(a, "b"), { code: "no_quorum" });
    await numbers(b).set("x", 2);
    assert.equal(await voters(a), "abc");
  },
);

scenario(
  "a follower that is cut off from the leader alone hands over through another",
  once,
  async (sim) => {
    const [, b, c] = await cluster(sim, "abc");
    sim.partition(["a"], ["c"]);
    await sim.run(20_000);
    await askToLeave(b, "c");
    await c.value.closed;
    assert.equal(await voters(b), "ab");
  },
);
