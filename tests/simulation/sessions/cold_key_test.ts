// A transaction ends while one of its sessions is being read from disk.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { ShardDatabase } from "../../../plugins/data/shards/store/database/database.ts";
import { simulatedNode } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { once, patient } from "./fixture.ts";

const counter = defineSession("counter", {
  version: 1,
  shards: 1,
  state: z.int(),
  methods: { add: { input: z.int(), output: z.int() } },
});

async function withColdKey(sim, body) {
  const plugins = { static: { seeds: ["a:7000"] }, raft: true };
  const a = await sim.node("a", simulatedNode({ plugins }));
  const { value: user } = await sim.node(
    "user",
    simulatedNode({ node: { type: "rhizomorph" }, plugins }),
  );
  a.value.host(counter, { create: () => 0, add: (amount, context) => context.state += amount });
  await user.session(counter, "k").add(1, patient);
  await user.transaction((tx) => tx.session(counter, "other").add(1));
  await a.value.sessions(counter).count(); // It flushes.
  const { read } = ShardDatabase.prototype;
  ShardDatabase.prototype.read = async function (...query) {
    await sim.run(50);
    return await read.apply(this, query);
  };
  try {
    await body(user);
  } finally {
    ShardDatabase.prototype.read = read;
  }
}

scenario(
  "a cancelled transaction leaves no lock on a cold key",
  once,
  (sim) =>
    withColdKey(sim, async (user) => {
      const cancel = new AbortController();
      const done = user.transaction(async (tx) => {
        await tx.session(counter, "k").add(10);
        await sim.run(20);
      }, { signal: cancel.signal }).catch(String);
      await sim.run(10);
      cancel.abort();
      assert.ok(await done);
      await sim.run(200);
      const sinceMs = sim.now;
      assert.equal(await user.session(counter, "k").add(1, patient), 2);
      assert.ok(sim.now - sinceMs < 1000, `the key was locked for ${sim.now - sinceMs} ms`);
    }),
);

scenario(
  "a body that throws beside a call leaves no lock on a cold key",
  once,
  (sim) =>
    withColdKey(sim, async (user) => {
      const failing = async () => {
        await sim.run(10);
        throw new Error("declined");
      };
      const body = (tx) => Promise.all([tx.session(counter, "k").add(10), failing()]);
      await assert.rejects(user.transaction(body), /declined/);
      await sim.run(200);
      const sinceMs = sim.now;
      assert.equal(await user.session(counter, "k").add(1, patient), 2);
      assert.ok(sim.now - sinceMs < 1000, `the key was locked for ${sim.now - sinceMs} ms`);
    }),
);
