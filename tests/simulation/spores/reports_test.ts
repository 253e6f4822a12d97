// What has gone wrong in other systems that gossip their state, tried on latent stores.
import assert from "node:assert/strict";
import { z } from "zod";
import type { MycnetConfig, Node, NodeType } from "../../../mod.ts";
import { spores } from "../../../plugin.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

const hourMs = 3_600_000;
const once = { seeds: 1, maxVirtualMs: 900_000 };
const slow = { ...once, network: { bytesPerSecond: 500_000 } };

const flags = ({ value }: SimNode<Node>, bound = false) =>
  value.store("flags", z.string(), { tier: "latent", bound });
const all = async (node: SimNode<Node>) =>
  Object.fromEntries((await flags(node).list()).map(({ key, value }) => [key, value]));
const tableOf = ({ value }: SimNode<Node>) => value.get(spores).table;
const many = (count: number, value: string, prefix = "") =>
  Object.fromEntries(Array.from({ length: count }, (_, at) => [prefix + at, value]));

function join(sim: Simulation, id: string, type: NodeType, more: MycnetConfig["plugins"] = {}) {
  const plugins = { static: { seeds: ["a:7000"] }, file: {}, ...more };
  return sim.node(id, simulatedNode({ node: { type }, plugins }));
}

async function pair(sim: Simulation, more?: MycnetConfig["plugins"]) {
  const nodes = [await join(sim, "a", "sclerotia", more), await join(sim, "b", "rhizomorph", more)];
  await sim.run(2000);
  return nodes;
}

async function assertAll(nodes: SimNode<Node>[], values: Record<string, string>) {
  for (const node of nodes) assert.deepEqual(await all(node), values, node.name);
}

// cortexproject/cortex#3603
scenario("a deletion wins over an earlier write that it had not seen", once, async (sim) => {
  const [a, b] = await pair(sim);
  {
    using _cut = sim.partition(["a"], ["b"]);
    await flags(b).set("x", "under way");
    await sim.run(1000);
    await flags(a).delete("x");
  }
  await sim.run(30_000);
  await assertAll([a, b], {});
});

// quickwit-oss/chitchat#119
scenario("a newcomer learns who serves what before it has all values", slow, async (sim) => {
  const [a] = await pair(sim);
  await flags(a).write(many(100, "x".repeat(60_000)));
  const c = await join(sim, "c", "rhizomorph");
  await sim.run(30_000);
  const arrived = [...tableOf(c).tier("latent").keys()];
  assert.equal(arrived.length, 106);
  assert.deepEqual(arrived.slice(10).filter((it) => !it.startsWith("store/")), []);
});

// quickwit-oss/chitchat#94, cockroachdb/cockroach#30031
scenario(
  "bound values are those of the last start, though its clock is behind",
  once,
  async (sim) => {
    const [a, b] = await pair(sim);
    await flags(b, true).write({ before: "1", both: "1" });
    await sim.run(1000);
    {
      using _cut = sim.partition(["a"], ["b"]);
      b.crash({ connections: "reset" });
      b.clock.step(-600_000);
      await b.start();
      await sim.track("write", flags(b, true).write({ both: "2", after: "2" }));
    }
    await sim.run(30_000);
    await assertAll([a, b], { both: "2", after: "2" });
  },
);

// quickwit-oss/chitchat#161
scenario(
  "a bound value that replaced one from a fast clock ends with its start",
  once,
  async (sim) => {
    const [a, b] = await pair(sim);
    a.clock.step(600_000);
    for (const node of [a, b]) {
      await flags(node, true).set("ada", node.name);
      await sim.run(1000);
    }
    b.crash({ connections: "reset" });
    await b.start();
    await sim.run(5000);
    await assertAll([a, b], {});
  },
);

// decred/dcrlnd#211
scenario(
  "what was written under a wrong clock is told of, until it is written again",
  once,
  async (sim) => {
    const [a, b] = await pair(sim);
    b.clock.step(2 * hourMs);
    await flags(b).set("x", "astray");
    b.clock.step(-2 * hourMs);
    await sim.run(20_000);
    assert.match(
      b.value.health().reasons.join(),
      /of the store "flags" has a timestamp 120 minutes ahead/,
    );
    await flags(b).set("x", "again");
    await sim.run(20_000);
    await assertAll([a, b], { x: "again" });
    assert.doesNotMatch(b.value.health().reasons.join(), /ahead/);
  },
);

// cockroachdb/cockroach#65082
scenario("a clock that is far behind for a while loses nothing", once, async (sim) => {
  const [a, b] = await pair(sim);
  await flags(a).write({ x: "earlier", y: "earlier" });
  await sim.run(1000);
  {
    using _cut = sim.partition(["a"], ["b"]);
    await sim.run(30_000);
    await flags(b).write({ x: "later", y: undefined });
    b.clock.step(-2 * hourMs);
    await sim.run(20_000);
  }
  await sim.run(30_000);
  b.clock.step(2 * hourMs);
  await sim.run(30_000);
  await assertAll([a, b], { x: "later" });
});

// prometheus/alertmanager#1631
scenario("a deletion that ends on one node before the other troubles nobody", once, async (sim) => {
  const [a, b] = await pair(sim);
  await flags(a, true).delete("x");
  await sim.run(1000);
  const watched = flags(b).watchAll();
  await watched.next();
  a.clock.step(3 * hourMs - 60_000);
  b.clock.step(3 * hourMs);
  await sim.run(80_000);
  for (const node of [a, b]) assert.deepEqual(tableOf(node).about("store/flags/x"), []);
  await flags(b).set("y", "news");
  const told = (await watched.next()).value!.map((it) => it.key);
  await watched.return();
  assert.deepEqual({ told, refused: tableOf(b).counts.refused }, { told: ["y"], refused: 0 });
});

// grafana/mimir#10959
scenario("the largest values are passed on, to a client too", once, async (sim) => {
  const [, b] = await pair(sim);
  const client = await join(sim, "c", "hyphae");
  await sim.run(1000);
  const values = many(5, "x".repeat(65_500), "ü".repeat(300));
  await flags(b).write(values);
  await sim.run(1000);
  await assertAll([client], values);
});

// elixir-horde/horde#186
scenario("bound values that ended in a long split come back after it", once, async (sim) => {
  const [a, b] = await pair(sim, { spores: { ttl: "20s" } });
  for (const node of [a, b]) await flags(node, true).set(node.name, "here");
  await sim.run(1000);
  {
    using _cut = sim.partition(["a"], ["b"]);
    await sim.run(90_000);
    await assertAll([a], { a: "here" });
  }
  await sim.run(60_000);
  await assertAll([a, b], { a: "here", b: "here" });
});

// featurehub-io/featurehub#958
scenario("what is written just before a node stops reaches the others", slow, async (sim) => {
  const [a, b] = await pair(sim);
  await flags(b).write(many(20, "x".repeat(60_000)));
  await sim.track("stop", b.value.stop());
  await sim.run(5000);
  assert.equal((await flags(a).list()).length, 20);
});

// akkadotnet/akka.net#4843
scenario(
  "nodes that lack values for want of room say so, until there is some",
  once,
  async (sim) => {
    const a = await join(sim, "a", "sclerotia", { spores: { maxRecords: 10 } });
    const b = await join(sim, "b", "rhizomorph");
    await flags(b, true).write(many(6, "1"));
    await sim.run(30_000);
    assert.match(a.value.health().reasons.join(), /no room.*plugins\.spores/);
    b.crash({ connections: "reset" });
    await sim.run(90_000);
    assert.doesNotMatch(a.value.health().reasons.join(), /no room/);
  },
);

// akkadotnet/akka.net#8219
scenario("a write that fails leaves none of its keys behind", once, async (sim) => {
  const [a, b] = await pair(sim, { spores: { maxRecords: 10 } });
  await assert.rejects(flags(a).write(many(6, "1")), { code: "overloaded" });
  await sim.run(1000);
  await assertAll([a, b], {});
  await assert.rejects(flags(a).set("x", "1", { signal: AbortSignal.abort() }), {
    name: "AbortError",
  });
  await assert.rejects(flags(a).write({ x: "1", "\ud83c": "1" }), { code: "invalid_argument" });
  await assertAll([a], {});
});
