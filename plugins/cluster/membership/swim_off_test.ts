/** A member that turns gossip off and stays linked, in the simulator. */
import assert from "node:assert/strict";
import { peers } from "../../../core/mod.ts";
import { simulate, simulatedNode } from "../../../simulation.ts";
import { agree, key, states } from "../../../tests/doubles/membership.ts";

// Not by name: a node that joins itself under its name would count that as a success.
const others = { static: { seeds: ["10.0.0.1:7000"] }, raft: false };
const swim = { encryptKey: key };

for (const how of ["a reload", "a restart", "a crash", "a restart of both"]) {
  Deno.test(`a node whose gossip ends with ${how} is no member until it gossips again`, async () => {
    await simulate({ seed: 3, runs: 1 }, async (sim) => {
      let start = simulatedNode({ plugins: { ...others, swim } });
      const a = await sim.node("a", start);
      const b = await sim.node("b", (...args) => start(...args));
      await sim.until(() => agree([a, b], ["a", "b"]));
      await sim.run(3000);

      start = simulatedNode({ plugins: { ...others, swim: false } });
      if (how === "a reload") await b.value.reconfigure({ plugins: { ...others, swim: false } });
      else {
        if (how === "a restart of both") await a.stop();
        if (how === "a crash") b.crash({ connections: "silent" });
        else await b.stop();
        if (how === "a restart of both") await a.start();
        await b.start();
      }
      await sim.run(60_000);
      assert.deepEqual(a.value.health().reports.swim, { status: "healthy" });
      assert.deepEqual(states(a), { a: "alive" });
      assert.equal(a.value.get(peers).get("b")?.state, "alive");

      await b.stop();
      await a.stop();
      await a.start();
      await sim.run(60_000);
      assert.equal(a.value.health().reports.swim.status, "healthy");

      await b.start();
      await sim.run(10_000);
      await b.value.reconfigure({ plugins: { ...others, swim } });
      await sim.until(() => agree([a, b], ["a", "b"]));
    });
  });
}

Deno.test("no member lists a node that has turned gossip off", async () => {
  await simulate({ seed: 4, runs: 1 }, async (sim) => {
    const start = simulatedNode({ plugins: { ...others, swim } });
    const nodes = [];
    for (const name of "abc") nodes.push(await sim.node(name, start));
    const [a, b, c] = nodes;
    await sim.until(() => agree([a, b, c], ["a", "b", "c"]));
    await c.value.reconfigure({ plugins: { ...others, swim: false } });
    await sim.run(60_000);
    for (const node of [a, b]) assert.deepEqual(states(node), { a: "alive", b: "alive" });
  });
});
