// All workers are replaced at once by ones with new ids, as Kubernetes and Compose do.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { logged } from "../queues/fixture.ts";

const once = { seeds: 1, runs: 1, transport: { authentication: "fiat" } } as const;
const basePlugins = {
  static: { seeds: ["a:7000"] },
  policy: { allow: [{ types: ["rhizomorph"], hold: ["*"], serve: ["*"] }] },
  file: {},
  "memory-exchange": { maxConnectionsPerNode: 1 },
};

/** A full node `a`, and workers that host a cache. */
class Deployment {
  readonly nodes = {};
  readonly cache;

  constructor(readonly sim, ifLost, readonly ephemeral, readonly plugins) {
    this.cache = defineSession("cache", {
      version: 1,
      shards: 2,
      durability: "memory",
      ifLost,
      state: z.int(),
      methods: { hit: { input: z.void(), output: z.int() } },
    });
  }

  static async start(sim, { ifLost = "empty", ephemeral = true, hasGossip = false } = {}) {
    const plugins = { ...basePlugins, ...hasGossip && { swim: { insecure: true } } };
    const it = new Deployment(sim, ifLost, ephemeral, plugins);
    const own = { raft: { bootstrap: true }, replication: { maxRegionBytes: 0 } };
    it.nodes.a = await sim.node("a", simulatedNode({ plugins: { ...plugins, ...own } }));
    await it.add("old1", "old2");
    assert.equal(await it.hit(), 1);
    return it;
  }

  async add(...names) {
    const own = { raft: true, replication: { tracking: "comparison" } };
    const node = { type: "rhizomorph", ephemeral: this.ephemeral };
    for (const name of names) {
      this.nodes[name] = await this.sim.node(
        name,
        simulatedNode({ node, plugins: { ...this.plugins, ...own } }),
      );
      this.nodes[name].value.host(this.cache, { create: () => 0, hit: (_, it) => ++it.state });
    }
    await this.sim.run(10_000);
  }

  hit = () => this.nodes.a.value.session(this.cache, "page").hit().catch((error) => error);
  health = (name) => this.nodes[name].value.health();
}

const ends = {
  "stop": (it) => Promise.all([it.nodes.old1.stop(), it.nodes.old2.stop()]),
  "crash": (it) => ["old1", "old2"].forEach((name) => it.nodes[name].crash()),
  "crash with the full node": async (it) => {
    for (const name of ["a", "old1", "old2"]) it.nodes[name].crash();
    await it.nodes.a.start();
  },
};

for (const [how, end] of Object.entries(ends)) {
  extendedScenario(
    `a cache and a region start empty after their workers ${how}`,
    once,
    async (sim) => {
      const hasGossip = how !== "crash";
      const it = await Deployment.start(sim, { hasGossip });
      const options = { bytes: 4096, ifLost: "empty", requireBackup: true };
      const openOn = (name) =>
        new Promise((resolve) => it.nodes[name].value.hostRegion("tally", options, resolve));
      const before = await openOn("old1");
      before.bytes[0] = 7;
      await before.commit();

      await end(it);
      await it.add("new1", "new2");
      const sinceMs = sim.now;
      const opened = openOn("new1");
      await sim.run(30_000);
      assert.equal(await it.hit(), 1);
      assert.equal((await opened).bytes[0], 0);
      assert.ok(sim.now - sinceMs < (hasGossip ? 120_000 : 450_000));
      await sim.until(
        () => ["a", "new1", "new2"].every((name) => it.health(name).status === "healthy"),
        60_000,
      );
      assert.equal(it.health("new2").waitingFor, undefined);
    },
  );
}

scenario(
  "a type that may not start empty names the command, and holds up no restart",
  once,
  async (sim) => {
    const it = await Deployment.start(sim, { ifLost: "fail" });
    ends.crash(it);
    await it.add("new1", "new2");
    assert.doesNotMatch(it.health("new1").reasons.join(), /start one of/);
    await sim.run(30_000);
    assert.equal((await it.hit()).code, "state_lost");
    assert.match(it.health("new1").reasons.join(), /accept-loss cache/);
    assert.equal(it.health("new1").waitingFor, undefined);
  },
);

scenario(
  "workers that are expected back are waited for, and hold up no restart",
  once,
  async (sim) => {
    const it = await Deployment.start(sim, { ephemeral: false });
    ends.crash(it);
    await it.add("new1", "new2");
    await sim.run(60_000);
    assert.ok(await it.hit() instanceof Error);
    assert.match(it.health("new1").reasons.join(), /start one of "old\d", "old\d"/);
    assert.equal(it.health("new1").waitingFor, undefined);
  },
);

extendedScenario(
  "a host that is cut off from running members does not empty their shards",
  once,
  async (sim) => {
    const it = await Deployment.start(sim);
    const cut = sim.partition(["new1"], ["old1", "old2"]);
    await it.add("new1");
    await sim.run(120_000);
    assert.equal(await it.hit(), 2);
    cut[Symbol.dispose]();
    await sim.run(30_000);
    assert.equal(await it.hit(), 3);
  },
);

scenario(
  "copies that were only cut off are used again, if the type may not start empty",
  once,
  async (sim) => {
    const it = await Deployment.start(sim, { ifLost: "fail" });
    const cut = sim.partition(["a", "new1"], ["old1", "old2"]);
    await it.add("new1");
    await sim.run(60_000);
    assert.equal((await it.hit()).code, "state_lost");
    cut[Symbol.dispose]();
    await sim.run(60_000);
    assert.equal(await it.hit(), 2);
  },
);

scenario("an ephemeral worker that stops does not claim to be expected back", once, async (sim) => {
  const it = await Deployment.start(sim);
  await ends.stop(it);
  assert.deepEqual(logged(sim, /counts on this node to return/), []);
  assert.match(logged(sim, /ephemeral node stops/)[0].holdings, /shards? of "cache"/);
});

extendedScenario(
  "a worker that is cut off from a region's holders does not empty it",
  once,
  async (sim) => {
    const it = await Deployment.start(sim);
    const options = { bytes: 4096, ifLost: "empty", requireBackup: true };
    const held = await new Promise((resolve) =>
      it.nodes.old1.value.hostRegion("tally", options, resolve)
    );
    sim.partition(["new1"], ["old1", "old2"]);
    await it.add("new1");
    let isOpened = false;
    it.nodes.new1.value.hostRegion("tally", options, () => isOpened = true);
    await sim.run(480_000);
    assert.equal(isOpened, false);
    await held.commit();
  },
);
