// The `failover` option of a client, while the node of an affinity key drains, restarts or dies.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineService } from "../../../mod.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

const options = { seeds: 3, runs: 1 };
const carts = defineService("carts", {
  version: 1,
  methods: { work: { input: z.int(), output: z.string(), idempotent: true, timeout: "30s" } },
});
const ada = { affinity: "ada" };

/** Starts two servers and a client. A call takes as many ms as its input says. */
async function start(sim: Simulation, failover) {
  const plugins = { static: { seeds: ["a:7000", "b:7000"] }, consistent_hash: {} };
  const running = { a: 0, b: 0 };
  const seen = { overlaps: 0, sick: "" };
  for (const id of ["a", "b"]) {
    await sim.node(id, async (host, context) => {
      const node = await simulatedNode({ plugins })(host, context);
      node.serve(carts, {
        async work(ms) {
          running[id]++;
          if (running.a > 0 && running.b > 0) seen.overlaps++;
          await host.sleep(ms);
          running[id]--;
          return id;
        },
      }, { check: () => assert.notEqual(id, seen.sick) });
      return node;
    });
  }
  const { value: node } = await sim.node("c", simulatedNode({ plugins, node: { type: "hyphae" } }));
  await sim.run(5000);
  const client = node.client(carts, { failover, balance: "consistent_hash" });
  return { client, seen, home: await client.work(0, ada) };
}

for (const [failover, overlaps] of [["immediate", 1], ["graceful", 0]]) {
  scenario(`"${failover}" has a key on two nodes ${overlaps} times`, options, async (sim) => {
    const { client, seen, home } = await start(sim, failover);
    const long = client.work(3000, ada);
    await sim.run(100);
    const stopped = sim.stop(home);
    await sim.run(1000);
    assert.notEqual(await client.work(10, ada), home);
    assert.equal(await long, home);
    assert.equal(seen.overlaps, overlaps);
    await stopped;
  });
}

scenario(`"graceful" moves a key whose node has died with a call`, options, async (sim) => {
  const { client, home } = await start(sim, "graceful");
  const first = client.work(3000, ada);
  await sim.run(100);
  sim.crash(home);
  const answers = await Promise.all([first, client.work(10, ada)]);
  assert.ok(!answers.includes(home));
});

const endings = { crashes: (sim, id) => sim.crash(id), stops: (sim, id) => sim.stop(id) };

for (const [name, end] of Object.entries(endings)) {
  scenario(`"wait" keeps a key on a node that ${name} and returns`, options, async (sim) => {
    const { client, home } = await start(sim, { wait: "10s" });
    await end(sim, home);
    await sim.run(500);
    const answer = client.work(0, ada);
    await sim.run(1000);
    await sim.restart(home);
    assert.equal(await answer, home);
  });

  scenario(`"wait" moves a key from a node that ${name} for good`, options, async (sim) => {
    const { client, home } = await start(sim, { wait: "10s" });
    await end(sim, home);
    const sinceMs = performance.now();
    assert.notEqual(await client.work(0, ada), home);
    assert.ok(performance.now() - sinceMs > 9000);

    // The time counts from the loss, and not for each call again.
    const movedMs = performance.now();
    assert.notEqual(await client.work(0, ada), home);
    assert.ok(performance.now() - movedMs < 1000);
  });
}

scenario("with wait, a key leaves a node whose check fails", options, async (sim) => {
  const { client, seen, home } = await start(sim, { wait: "2s" });
  seen.sick = home;
  await sim.run(60_000);
  assert.notEqual(await client.work(0, ada), home);
});
