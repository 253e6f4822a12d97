// Latent stores on whole nodes: whatever happens, connected nodes end with the same values.
import assert from "node:assert/strict";
import { z } from "zod";
import type { Node, NodeType } from "../../../mod.ts";
import { spores } from "../../../plugin.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { lossy, scenario, World } from "../harness.ts";

const flags = ({ value }: SimNode<Node>, bound = false) =>
  value.store("flags", z.string(), { tier: "latent", bound });
const all = async (node: SimNode<Node>) =>
  Object.fromEntries((await flags(node).list()).map(({ key, value }) => [key, value]));
const once = { seeds: 1, maxVirtualMs: 900_000 };

async function pair(sim: Simulation, type: NodeType = "rhizomorph") {
  const plugins = { static: { seeds: ["a:7000"] }, file: {} };
  const a = await sim.node("a", simulatedNode({ plugins }));
  const b = await sim.node("b", simulatedNode({ node: { type }, plugins }));
  await sim.run(2000);
  return [a, b];
}

scenario("latent values end equal after crashes, splits and pauses", {
  ...once,
  seeds: 2,
  network: lossy,
}, async (sim) => {
  const world = await World.start(sim, { servers: 3, callers: 2 });
  const write = async () => {
    for (let at = 0; at < 60; at++) {
      await sim.run(sim.random.float() * 500);
      const node = sim.random.pick(world.nodes);
      const value = sim.random.chance(0.2) ? undefined : `${at}`;
      if (node.state === "running") await flags(node).write({ [sim.random.below(30)]: value });
    }
  };
  await Promise.all([sim.track("writes", write()), world.chaos(4, 2)]);
  // Clocks were stepped, perhaps beyond what is admitted: those that are behind catch up.
  const wallOf = (it: SimNode<Node>) => it.value.get(spores).now.wallMs;
  const latest = Math.max(...world.nodes.map(wallOf));
  for (const node of world.nodes) node.clock.step(latest - wallOf(node));
  await world.whole();
  await sim.run(40_000);
  const [first, ...others] = await Promise.all(world.nodes.map(all));
  assert.ok(Object.keys(first).length > 5);
  for (const other of others) assert.deepEqual(other, first);
});

scenario(
  "with clocks an hour apart, a write wins over the one that it has seen",
  once,
  async (sim) => {
    const [a, b] = await pair(sim);
    a.clock.step(3_600_000);
    const watched = flags(b).watch("x");
    assert.equal((await watched.next()).value!.value, undefined);
    for (const node of [a, b, a, b]) {
      await flags(node).set("x", node.name);
      await sim.run(100);
      assert.equal(await flags(a).get("x"), node.name);
      assert.equal((await watched.next()).value!.value, node.name);
    }
    await watched.return();
  },
);

scenario(
  "a node that was away is told what it missed, and brings nothing deleted back",
  once,
  async (sim) => {
    const [a, b] = await pair(sim);
    await flags(a).write({ kept: "1", deleted: "1" });
    await sim.run(3000);
    const cut = sim.partition(["a"], ["b"]);
    b.crash({ connections: "reset" });
    await flags(a).write({ deleted: undefined, added: "2" });
    await b.start();
    assert.deepEqual(await sim.track("read", all(b)), { kept: "1", deleted: "1" }, "from its disk");
    const events = b.value.events();
    cut[Symbol.dispose]();
    await sim.run(30_000);
    for await (const event of events) {
      if (event.type !== "spores_caught_up") continue;
      assert.deepEqual(event.keys.toSorted(), ["store/flags/added", "store/flags/deleted"]);
      break;
    }
    for (const node of [a, b]) assert.deepEqual(await all(node), { kept: "1", added: "2" });
  },
);

scenario("a bound value ends 300 s after its node, as does a worker's entry", once, async (sim) => {
  const [a, b] = await pair(sim);
  await flags(b, true).set("bound", "1");
  await flags(b).set("free", "1");
  await sim.run(1000);
  b.crash({ connections: "reset" });
  await sim.run(290_000);
  assert.deepEqual(await all(a), { bound: "1", free: "1" });
  await sim.run(30_000);
  assert.deepEqual(await all(a), { free: "1" });
  const { table } = a.value.get(spores);
  assert.deepEqual(["services/b", "node/b"].map((it) => table.about(it).length), [0, 0]);
});

scenario("a bound value does not outlast a restart of its node", once, async (sim) => {
  const [a, b] = await pair(sim);
  await flags(b, true).write({ before: "1", both: "1" });
  await sim.run(1000);
  b.crash({ connections: "reset" });
  await b.start();
  await sim.track("write", flags(b, true).set("both", "2"));
  await sim.run(5000);
  for (const node of [a, b]) assert.deepEqual(await all(node), { both: "2" });
});

scenario(
  "a latent store refuses what it cannot keep, and a client reads but does not write",
  once,
  async (sim) => {
    const [a, client] = await pair(sim, "hyphae");
    const under = { name: "l", record: { table: "lock/l", key: "", revision: 1 } };
    await assert.rejects(flags(a).write({ small: "", large: "x".repeat(70_000) }), {
      code: "too_large",
    });
    await assert.rejects(flags(a).set("x", "1", { under }), { code: "invalid_argument" });
    await assert.rejects(flags(a).set("x", "1", { expect: { x: 7 } }), { code: "conflict" });
    await assert.rejects(flags(client).set("x", "1"), { code: "permission_denied" });
    const { sign } = client.value.get(spores);
    const { signed } = sign("latent", {
      kind: "store",
      subject: "flags/y",
      body: Uint8Array.of(1),
    });
    assert.equal(
      (await a.value.get(spores).merge("latent", [signed], "b")).refused[0].check,
      "trust",
    );
    await a.value.store("flags/x", z.string(), { tier: "latent" }).set("y", "of another store");
    await Promise.all([1, 2].map(() => flags(a).update("x", (it = "") => `${it}+`)));
    await sim.run(100);
    assert.deepEqual(await all(client), { x: "++" });
  },
);
