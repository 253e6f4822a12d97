// `mycnet coordination bootstrap` on several nodes at once, as a deployment tool would run it.
import assert from "node:assert/strict";
import { adminRoutes } from "../../../core/contracts/admin.ts";
import { coordination } from "../../../core/contracts/coordination.ts";
import { services } from "../../../core/contracts/services.ts";
import { capability, definePlugin, live } from "../../../plugin.ts";
import { Random, simulatedNode } from "../../../simulation.ts";
import { z } from "zod";
import { scenario } from "../harness.ts";
import { cluster } from "./fixture.ts";

const path = "/api/v1/coordination/state";
const bootstrap = capability<() => Promise<string>>("bootstrap");
const operator = definePlugin({
  name: "operator",
  summary: "Posts to the bootstrap route.",
  provides: bootstrap,
  needs: { routes: live(adminRoutes) },
  config: z.strictObject({}),
  setup: ({ needs }) => async () => {
    const request = new Request(`http://node${path}/bootstrap`, { method: "POST" });
    try {
      await [...needs.routes].find((it) => it.path === path)!.fetch(request);
      return "ok";
    } catch (error) {
      return (error as { code: string }).code;
    }
  },
});

let seed = 0;
scenario(
  "of three nodes that are told to bootstrap within seconds, one does",
  { seeds: 8, runs: 1, network: { delay: { kind: "exponential", minMs: 1, meanMs: 20 } } },
  async (sim) => {
    const random = new Random(++seed);
    const names = ["a", "b", "c"];
    const seeds = names.map((it) => `${it}:7000`);
    const plugins = { static: { seeds }, file: {}, raft: {}, operator };
    const nodes = [];
    for (const name of names) nodes.push((await sim.node(name, simulatedNode({ plugins }))).value);
    await sim.run(10_000);
    for (const node of nodes) assert.match(node.health().reasons.join(), /no Raft group/);

    const outcomes: Promise<string>[] = [];
    for (const node of nodes.toReversed()) {
      outcomes.push(node.get(bootstrap)());
      await sim.run(seed % 2 === 0 ? 0 : random.below(2500));
    }
    const codes = await Promise.all(outcomes);
    assert.equal(codes.filter((it) => it === "ok").length, 1, codes.join());
    await sim.run(20_000);
    for (const node of nodes) {
      assert.deepEqual((await node.get(coordination).status()).voters.toSorted(), names);
      assert.deepEqual(node.health().reasons, []);
    }
  },
);

scenario("the node that bootstraps stays the voter", { seeds: 4, runs: 1 }, async (sim) => {
  const plugins = { static: { seeds: ["a:7000", "b:7000"] }, file: {}, raft: {}, operator };
  const { value: a } = await sim.node("a", simulatedNode({ plugins }));
  await sim.node("b", simulatedNode({ plugins }));
  await sim.run(10_000);
  assert.equal(await a.get(bootstrap)(), "ok");
  await sim.run(10_000);
  const { voters, learners, term } = await a.get(coordination).status();
  assert.deepEqual({ voters, learners }, { voters: ["a"], learners: ["b"] });
  assert.ok(term <= 2);
});

scenario(
  "a group that reports three voters survives the loss of its first",
  { seeds: 6, runs: 1, network: { delay: { kind: "exponential", minMs: 5, meanMs: 20 } } },
  async (sim) => {
    const plugins = { static: { seeds: ["a:7000"] }, file: {}, raft: {}, operator };
    const nodes = [];
    for (const name of "abc") nodes.push((await sim.node(name, simulatedNode({ plugins }))).value);
    const [a, b] = nodes;
    assert.equal(await a.get(bootstrap)(), "ok");
    while ((await a.get(coordination).status()).voters.length < 3) await sim.run(1);
    sim.crash("a");
    await b.store("after", z.number()).set("key", 1);
    assert.equal(await b.store("after", z.number()).get("key"), 1);
  },
);

scenario(
  "a new full node reports no group while a worker still lists the lost voter",
  { seeds: 2, runs: 1 },
  async (sim) => {
    const [worker] = await cluster(sim, "a");
    sim.crash("a");
    const plugins = { static: { seeds: [`${worker.name}:7000`] }, file: {}, raft: {} };
    const { value: successor } = await sim.node("new", simulatedNode({ plugins }));
    await sim.run(15_000);
    assert.ok(successor.get(services).records().some(({ node }) => node === "a"));
    assert.match(successor.health().reasons.join(), /no Raft group/);
    await assert.rejects(successor.get(coordination).status(), {
      code: "no_quorum",
      remedy: /mycnet coordination restore/,
    });
  },
);

scenario(
  "a node that is set to bootstrap joins the group of its seeds",
  { seeds: 2, runs: 1, network: { delay: { kind: "exponential", minMs: 50, meanMs: 100 } } },
  async (sim) => {
    const start = (name: string, seeds: string[]) => {
      const plugins = { static: { seeds }, file: {}, raft: { bootstrap: true } };
      return sim.node(name, simulatedNode({ plugins }));
    };
    const { value: first } = await start("a", []);
    await sim.run(5000);
    const { value: second } = await start("b", ["a:7000"]);
    await sim.run(30_000);
    const [ofFirst, ofSecond] = await Promise.all(
      [first, second].map((it) => it.get(coordination).status()),
    );
    assert.deepEqual(ofSecond.history, ofFirst.history);
    assert.deepEqual(second.health().reasons, []);
  },
);
