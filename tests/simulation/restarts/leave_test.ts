// A leave moves a node's shards first, however long that takes, and leaves nothing behind.
import assert from "node:assert/strict";
import { z } from "zod";
import { coordination } from "../../../core/contracts/coordination.ts";
import { maintenance } from "../../../core/contracts/node.ts";
import { peers } from "../../../core/contracts/peers.ts";
import { defineService, defineSession } from "../../../mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { LogWorld } from "../shards/fixture.ts";
import { restartPlugins } from "../../harness/reload.ts";

const once = { seeds: 1, runs: 1, transport: { authentication: "fiat" } } as const;

/** x is leaving, and the copy to its replacement z takes two minutes. */
async function slowLeave(sim, leave = (operator, _x) => operator.leave("x", false)) {
  const options = { voters: "v", definition: { shards: 1 }, snapshotMiB: 22 };
  const world = await LogWorld.start(sim, "xy", options);
  await world.appendToAll();
  world.beforeLoad = () => sim.run(5000);
  await world.add("z");
  await sim.run(3000);
  const operator = world.nodes.v.value.get(maintenance);
  await leave(operator, world.nodes.x.value);
  return { world, operator };
}

async function awaitStop({ sim, nodes }: LogWorld, name: string): Promise<void> {
  await nodes[name].value.closed;
  await sim.stop(name);
}

extendedScenario(
  "a node serves until its slow copy has ended, and then leaves",
  once,
  async (sim) => {
    const { world, operator } = await slowLeave(sim);
    await sim.run(95_000);
    const { state, leaveProgress } = await operator.report("x");
    assert.equal(state, "ready");
    assert.match(leaveProgress, /^handing over 1 shard of "numbers" \(\d+ MiB sent\)$/);
    await world.appendToAll();
    await awaitStop(world, "x");
    await world.assertIntact();
    assert.deepEqual((await world.status()).hosts, ["y", "z"]);
  },
);

const otherLeaves = {
  "cluster.leave()": (_operator, x) => void x.cluster.leave(),
  "a leave after a drain": (operator, x) => x.drain().then(() => operator.leave("x", false)),
};
for (const [name, leave] of Object.entries(otherLeaves)) {
  extendedScenario(`${name} waits for a slow copy`, once, async (sim) => {
    const { world } = await slowLeave(sim, leave);
    await awaitStop(world, "x");
    const [{ copies }] = (await world.status()).shards;
    assert.deepEqual(copies.map((it) => it.role), ["primary", "backup"]);
    assert.deepEqual(copies.map((it) => it.node).sort(), ["y", "z"]);
  });
}

scenario("a leave is refused if its replacement can never load the copy", once, async (sim) => {
  const { world, operator } = await slowLeave(sim);
  world.beforeLoad = () => Promise.reject(new Error("cannot load"));
  await sim.run(100_000);
  assert.match((await operator.report("x")).leaveRefusal, /to "z" keeps failing/);
});

const interruptions = {
  "is cancelled": [/cancelled through "v"/, ({ operator }) => operator.cancelLeave("x")],
  "loses its replacement": [/too few copies/, ({ world }) => world.nodes.z.crash()],
  "loses the quorum": [/quorum/, ({ world }) => world.nodes.v.pause(50_000)],
  "meets a reload": [
    /reloaded its configuration/,
    ({ world }) => restartPlugins(world.nodes.x.value),
  ],
};
for (const [name, [reason, interrupt]] of Object.entries(interruptions)) {
  extendedScenario(`a leave that ${name} says so, and can be repeated`, once, async (sim) => {
    const { world, operator } = await slowLeave(sim);
    await interrupt({ world, operator });
    await sim.run(55_000);
    assert.match((await operator.report("x")).leaveRefusal, reason);
    await assert.rejects(operator.cancelLeave("x"), { message: /is not leaving/ });

    world.beforeLoad = undefined;
    if (world.nodes.z.state !== "running") await world.nodes.z.start();
    await sim.run(20_000);
    assert.equal((await world.status()).shards[0].copies.length, 3);
    await operator.leave("x", false);
    await awaitStop(world, "x");
    await world.assertIntact();
  });
}

scenario(
  "of two leaves at once, the one that would stop the shards is refused",
  once,
  async (sim) => {
    const world = await LogWorld.start(sim, "abc");
    const operator = world.nodes.a.value.get(maintenance);
    const leave = (id) =>
      operator.leave(id, false).then(() => awaitStop(world, id), (it) => it.code);
    assert.deepEqual((await Promise.all([leave("b"), leave("c")])).sort(), [
      "unavailable",
      undefined,
    ]);
    await world.assertIntact();
  },
);

extendedScenario(
  "a voter that has left still sees changes while it drains",
  { ...once, seeds: 20 },
  async (sim) => {
    const { nodes: { a, c } } = await LogWorld.start(sim, "abc");
    const methods = { write: { input: z.void(), output: z.void() } };
    const reports = defineService("reports", { version: 1, methods });
    c.value.serve(reports, { write: () => sim.run(4000) });
    c.disk.delayMs = 2;
    let seen;
    void (async () => {
      for await (const { value } of c.value.store("notes", z.int()).watch("count")) seen = value;
    })().catch(() => {});
    const report = a.value.client(reports).write();
    await sim.run(500);
    const notes = a.value.store("notes", z.int());
    for (let count = 0; count < 20; count++) {
      void sim.run(15 * count).then(() => notes.set("count", count));
    }
    await sim.run(100 + sim.random.below(30));
    const left = c.value.cluster.leave();
    await sim.run(1500);
    assert.equal(seen, 19);
    await Promise.all([report, left]);
  },
);

extendedScenario("a leave goes on through a drain", once, async (sim) => {
  const { world } = await slowLeave(sim);
  await world.nodes.x.value.drain();
  await awaitStop(world, "x");
  await world.assertIntact();
});

scenario("a node that cannot host its only copies says why it stays", once, async (sim) => {
  const world = await LogWorld.start(sim, "xy", { voters: "v", config: { copies: 1 } });
  await sim.stop("x");
  world.options.definition = { durability: "memory" };
  await sim.restart("x");
  await sim.run(3000);
  const operator = world.nodes.v.value.get(maintenance);
  await operator.leave("x", false);
  await sim.run(30_000);
  assert.match((await operator.report("x")).leaveRefusal, /cannot host "numbers"/);
});

extendedScenario("handlers that always overlap do not hold up a leave", once, async (sim) => {
  const { nodes } = await LogWorld.start(sim, "abc");
  const methods = { work: { input: z.void(), output: z.void(), timeout: "30s" } };
  const busy = defineSession("busy", { version: 1, shards: 3, state: z.null(), methods });
  for (const { value } of Object.values(nodes)) {
    value.host(busy, { create: () => null, work: () => sim.run(4000) });
  }
  await sim.run(5000);
  const load = Array.from({ length: 24 }, async (_, key) => {
    await sim.run(key * 150);
    for (let call = 0; call < 6; call++) await nodes.a.value.session(busy, `${key}`).work();
  });
  await sim.run(4000);
  const sinceMs = sim.now;
  await nodes.a.value.get(maintenance).leave("c", false);
  await nodes.c.value.closed;
  assert.ok(sim.now - sinceMs < 12_000, `${sim.now - sinceMs} ms`);
  await Promise.all(load);
});

async function seededByA(sim, names = "abcd", more = {}) {
  const plugins = { raft: true, swim: { insecure: true }, static: { seeds: ["a:7000"] } };
  const start = simulatedNode({ plugins: { ...plugins, ...more } });
  for (const name of names) await sim.node(name, start);
  await sim.run(10_000);
  return () =>
    sim.nodes.filter((it) => it.state === "running").flatMap((it) => it.value.health().reasons);
}

extendedScenario(
  "a seed that has left is no problem, but one that has crashed is",
  once,
  async (sim) => {
    const reasons = await seededByA(sim);
    await sim.nodes[0].value.cluster.leave();
    await sim.stop("a");
    await sim.run(30_000);
    assert.deepEqual(reasons(), []);
    await sim.restart("a");
    await sim.run(60_000);
    sim.crash("a");
    await sim.run(30_000);
    assert.match(reasons().join(), /seed "a" .* is unreachable/);
  },
);

extendedScenario("health names a stopped voter until it is back", once, async (sim) => {
  const reasons = await seededByA(sim, "abc");
  const { voters } = await sim.nodes[0].value.get(coordination).status();
  const name = voters.find((it) => it !== "a");
  await sim.stop(name);
  await sim.run(6000);
  assert.match(reasons().join(), new RegExp(`voters are unreachable \\("${name}"\\)`));
  await sim.restart(name);
  await sim.until(() => reasons().length === 0, 10_000);
});

scenario("a seed that has left degrades no later node, also without gossip", once, async (sim) => {
  const plugins = { swim: false, static: { seeds: ["a:7000", "b:7000"] } };
  await seededByA(sim, "abcd", plugins);
  await sim.nodes[0].value.cluster.leave();
  await sim.stop("a");
  const reasons = await seededByA(sim, "e", plugins);
  await sim.run(30_000);
  assert.deepEqual(reasons(), []);
});

extendedScenario(
  "a voter that stops gives its vote to a learner",
  { ...once, seeds: 3 },
  async (sim) => {
    const plugins = { static: { seeds: [..."abcdef"].map((it) => `${it}:7000`) } };
    await seededByA(sim, "abc", plugins);
    for (const [old, added] of ["ad", "be", "cf"]) {
      const reasons = await seededByA(sim, added, plugins);
      assert.deepEqual(reasons(), []);
      await sim.stop(old);
    }
    const { voters } = await sim.nodes[5].value.get(coordination).status();
    assert.deepEqual(voters, ["d", "e", "f"]);
  },
);

scenario("no vote moves when all nodes stop together", { ...once, seeds: 3 }, async (sim) => {
  await seededByA(sim, "ab");
  await Promise.all([sim.stop("a"), sim.stop("b")]);
  await sim.restart("a");
  await sim.nodes[0].value.store("notes", z.int()).set("count", 1);
});

extendedScenario(
  "a node that leaves while it joins the Raft group is no member after",
  once,
  async (sim) => {
    await seededByA(sim, "abc", { swim: false });
    const start = simulatedNode({ plugins: { raft: true, static: { seeds: ["a:7000"] } } });
    for (const delayMs of [3, 6, 10, 15, 25, 500]) {
      const added = await sim.node(`n${delayMs}`, start);
      await sim.run(delayMs);
      await added.value.cluster.leave();
      await added.stop();
      await sim.run(500);
      const { voters, learners } = await sim.nodes[0].value.get(coordination).status();
      assert.deepEqual([voters.toSorted(), learners], [["a", "b", "c"], []], `after ${delayMs} ms`);
    }
  },
);

scenario("a drained voter gives its vote to a learner that comes later", once, async (sim) => {
  await seededByA(sim, "a", { swim: false });
  await sim.nodes[0].value.drain();
  await seededByA(sim, "b", { swim: false });
  assert.deepEqual((await sim.nodes[1].value.get(coordination).status()).voters, ["b"]);
});

scenario("a restart does not move the majority to another datacenter", once, async (sim) => {
  const plugins = { raft: true, static: { seeds: ["a:7000"] } };
  for (
    const [name, datacenter] of Object.entries({ a: "main", b: "main", c: "spare", d: "spare" })
  ) {
    await sim.node(name, simulatedNode({ node: { datacenter }, plugins }));
    await sim.run(4000);
  }
  await sim.stop("b");
  assert.deepEqual((await sim.nodes[0].value.get(coordination).status()).learners, ["d"]);
});

scenario("a node does not leave with the data of a retired type", once, async (sim) => {
  await seededByA(sim, "abc", { swim: false });
  const methods = { touch: { input: z.void(), output: z.void() } };
  const cart = defineSession("cart", { version: 1, shards: 1, state: z.null(), methods });
  const hosted = sim.nodes.map((it) => it.value.host(cart, { create: () => null, touch() {} }));
  await sim.run(3000);
  for (const it of hosted) await it[Symbol.asyncDispose]();
  await sim.run(10_000);
  await assert.rejects(sim.nodes[0].value.get(maintenance).leave("c", false), /sessions drop cart/);
  await assert.rejects(sim.nodes[2].value.cluster.leave(), /sessions drop cart/);
});

scenario(
  "a voter that has lost its disk and leaves at once is no voter after",
  once,
  async (sim) => {
    await seededByA(sim, "abc", { swim: false });
    const [a, , c] = sim.nodes;
    c.crash();
    c.wipe();
    await c.start();
    await sim.until(() => c.value.get(peers).links().length > 0);
    await c.value.cluster.leave();
    assert.deepEqual((await a.value.get(coordination).status()).voters, ["a", "b"]);
  },
);

scenario("three new nodes wait until all of them vote", once, async (sim) => {
  const start = simulatedNode({ plugins: { raft: true, static: { seeds: ["a:7000"] } } });
  for (const name of "abc") await sim.node(name, start);
  await sim.run(200);
  await sim.until(() => sim.nodes.every((it) => it.value.health().waitingFor === undefined));
  assert.equal((await sim.nodes[0].value.get(coordination).status()).voters.length, 3);
});
