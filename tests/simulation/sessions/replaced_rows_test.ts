// Rows that were deleted after a restart never come back from a cache.
import assert from "node:assert/strict";
import { z } from "zod";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { defineSession } from "../../../mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { assertHeals } from "../liveness.ts";
import { once, patient } from "./fixture.ts";

const typeOf = (name) =>
  defineSession(name, {
    version: 1,
    shards: 1,
    state: z.object({ n: z.int(), pad: z.string() }),
    methods: {
      add: { input: z.int(), output: z.int() },
      read: { input: z.void(), output: z.int(), readOnly: true },
    },
  });
const handlersOf = (bytes) => ({
  create: () => ({ n: 0, pad: "x".repeat(bytes) }),
  add: (amount, { state }) => state.n += amount,
  read: (_, { state }) => state.n,
});
const keys = Array.from({ length: 20 }, (_, at) => `k${at}`);

scenario("a new type does not get the rows of a dropped one", once, async (sim) => {
  const old = typeOf("old");
  const fresh = typeOf("fresh");
  const a = await sim.node("a", simulatedNode({ plugins: { file: {}, raft: true } }));
  const all = (type, call) => Promise.all(keys.map((it) => call(a.value.session(type, it))));
  a.value.host(old, handlersOf(10));
  await all(old, (it) => it.add(777, patient));
  await a.stop();
  await a.start();
  const hosted = a.value.host(old, handlersOf(10));
  await hosted.whenReady();
  await Array.fromAsync(a.value.sessions(old).list());
  await hosted[Symbol.asyncDispose]();
  await a.value.get(replicationLog).drop("old");
  await sim.run(5000);
  a.value.host(fresh, handlersOf(10));
  await all(fresh, (it) => it.add(1, patient));
  await a.value.sessions(fresh).count(); // Flushes, as memory pressure would.
  assert.deepEqual(await all(fresh, (it) => it.add(1, patient)), keys.map(() => 2));
});

extendedScenario(
  "a host that is copied again after a crash has the new rows",
  once,
  async (sim) => {
    const type = typeOf("doc");
    const plugins = { static: { seeds: ["a:7000"] }, raft: true };
    const nodes = [];
    for (const name of "abc") {
      nodes.push(
        await sim.node(name, async (host, context) => {
          const node = await simulatedNode({ plugins })(host, context);
          node.host(type, handlersOf(20_000));
          return node;
        }),
      );
    }
    const user = await sim.node("user", simulatedNode({ node: { type: "rhizomorph" }, plugins }));
    await sim.run(15_000);
    let count = 0;
    const addAll = async () => {
      count++;
      const got = await Promise.all(keys.map((it) => user.value.session(type, it).add(1, patient)));
      assert.deepEqual(got, keys.map(() => count));
    };
    const restart = async (node) => {
      await node.stop();
      await node.start();
      await sim.run(15_000);
    };
    const [a, b, c] = nodes;
    await addAll();
    await assertHeals(sim, nodes);
    await restart(c); // Its rows are on disk now.
    await assertHeals(sim, nodes);
    await addAll(); // Differences, whose bases the replay of the journal reads.
    await sim.run(2000);
    c.crash();
    await sim.run(20_000);
    await addAll();
    await addAll();
    for (const node of [a, b]) await restart(node);
    await addAll();
    await sim.run(600_000);
    await c.start();
    await assertHeals(sim, nodes);
    const routes = user.value.get(replicationLog).routes("doc");
    for (const node of [a, b]) await node.value.drain().catch(() => {});
    await sim.run(10_000);
    assert.equal(routes.owner(0), "c");
    const got = await Promise.all(
      keys.map((it) => user.value.session(type, it).read(undefined, patient)),
    );
    assert.deepEqual(got, keys.map(() => count));
  },
);
