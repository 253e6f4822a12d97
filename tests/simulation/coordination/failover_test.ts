// Writes and locks when the leader is killed, or when one follower cannot reach it.
import assert from "node:assert/strict";
import { z } from "zod";
import { coordination } from "../../../core/contracts/coordination.ts";
import type { Node } from "../../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { cluster } from "./fixture.ts";
import { extendedScenario, scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1, maxVirtualMs: 600_000 } as const;
const seeds = [..."abc"].map((it) => `${it}:7000`);
const numbers = (node: SimNode<Node>) => node.value.store("numbers", z.int());

/** Three voters, of which `a` leads and has the given policy. */
async function three(sim: Simulation, policy = {}): Promise<SimNode<Node>[]> {
  const nodes: SimNode<Node>[] = [];
  for (const name of "abc") {
    const own = { raft: { bootstrap: name === "a" }, policy: name === "a" ? policy : {} };
    const plugins = { static: { seeds }, file: {}, ...own };
    nodes.push(await sim.node(name, simulatedNode({ plugins })));
  }
  await sim.run(10_000);
  assert.equal((await nodes[0].value.get(coordination).status()).leader, "a");
  return nodes;
}

for (const startMs of [0, 500]) {
  scenario(
    `a write that starts ${startMs} ms after the leader is killed is quick`,
    once,
    async (sim) => {
      const [a, b] = await three(sim);
      const worker = await sim.node(
        "worker",
        simulatedNode({ node: { type: "rhizomorph" }, plugins: { static: { seeds }, raft: {} } }),
      );
      for (const node of [b, worker]) await numbers(node).set("x", 1);
      await sim.run(1000);
      a.crash();
      await sim.run(startMs);
      await Promise.all([b, worker].map((it) => numbers(it).set("x", 2, { timeout: 500 })));
    },
  );
}

scenario(
  "a follower that is cut off from the leader keeps its locks and writes",
  once,
  async (sim) => {
    const [, b, c] = await three(sim);
    const held = await c.value.lock("held");
    const wanted = await b.value.lock("wanted");
    using _cut = sim.partition(["a"], ["c"]);
    await numbers(c).set("x", 1);
    await sim.run(90_000);
    assert.equal(held.signal.aborted, false);
    await numbers(c).set("x", 2, { timeout: 500 });
    assert.equal(await numbers(c).get("x"), 2);
    await assert.rejects(b.value.lock("held", { wait: 0 }), { code: "lock_held" });
    const waiting = c.value.lock("wanted", { wait: "10s" });
    await sim.run(1000);
    await wanted.release();
    await waiting;
    assert.equal((await c.value.get(coordination).status()).leader, "a");
  },
);

scenario("the leader's policy applies to the origin of a forwarded request", once, async (sim) => {
  const callers = { "mycnet.coordination": [{ nodes: ["b", "c"] }] };
  const [a, , c] = await three(sim, { callers });
  using _cut = sim.partition(["a"], ["c"]);
  await numbers(c).set("x", 1);
  const policy = { callers: { "mycnet.coordination": [{ nodes: ["b"] }] } };
  await a.value.reconfigure({ plugins: { policy } });
  await assert.rejects(numbers(c).set("x", 2), { code: "permission_denied" });
});

extendedScenario(
  "a member that restarts alone names the voters that it lacks",
  once,
  async (sim) => {
    const [, a, b, c] = await cluster(sim);
    await sim.run(1000);
    for (const node of [a, b, c]) node.crash();
    await c.start();
    await sim.run(15_000);
    const { voters } = await c.value.get(coordination).status();
    assert.deepEqual(voters.toSorted(), ["a", "b", "c"]);
    assert.match(c.value.health().reasons.join(), /cannot reach the voters a, b/);
    await a.start();
    await sim.until(() => !/voters/.test(c.value.health().reasons.join()), 30_000);
  },
);
