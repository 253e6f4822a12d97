// What follows when a change, or the end of a listing, keeps killing the process of a consumer.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import type { Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { Cluster, once, sleep } from "../queues/fixture.ts";

const note = defineSession("note", {
  version: 1,
  shards: 4,
  history: "1h",
  state: z.int(),
  methods: { set: { input: z.int(), output: z.void() } },
});

function startHost(sim: Simulation): Promise<Cluster> {
  return Cluster.start(sim, "a", (node) => {
    node.host(note, { create: () => 0, set: (value, context) => void (context.state = value) });
  });
}

/** Ends the calling process, which a supervisor starts again. */
function killWorker(sim: Simulation): Promise<never> {
  sim.crash("w");
  sim.scheduler.after(1000, () => void sim.restart("w"));
  return new Promise(() => {});
}

scenario("a poison change parks its shard alone, until a deploy", once, async (sim) => {
  const cluster = await startHost(sim);
  const copied = new Set<string>();
  let kills = 0;
  let isFixed = false;
  const worker = await cluster.add("w", (node) => {
    node.follow(note, "copy", async (changes) => {
      await sleep(200);
      if (!isFixed && changes.some(({ key }) => key === "poison")) {
        kills++;
        await killWorker(sim);
      }
      for (const { key } of changes) copied.add(key);
    });
  }, "sclerotia");
  await sim.run(5000);
  const keys = Array.from({ length: 40 }, (_, at) => at === 20 ? "poison" : `key ${at}`);
  await Promise.all(keys.map((key) => cluster.node.session(note, key).set(1)));
  await sim.run(150_000);
  assert.equal(kills, 4);
  assert.ok(copied.size >= 30, `only ${copied.size} changes were handled`);
  assert.match(worker.value.health().reasons.join(), /"copy".*Deploy a fixed handler/);
  const blamed = sim.logs.filter((it) => /fails at one key/.test(it.message));
  assert.deepEqual(new Set(blamed.map((it) => it.fields.key)), new Set(["poison"]));

  await worker.stop();
  await worker.start();
  await sim.run(60_000);
  assert.equal(kills, 5, "a deploy allows one more attempt");

  isFixed = true;
  await worker.stop();
  await worker.start();
  await sim.run(60_000);
  assert.deepEqual(copied, new Set(keys));
  assert.deepEqual(worker.value.health().reasons, []);
});

scenario("an onListed that kills its process is parked, and blames no key", once, async (sim) => {
  const cluster = await startHost(sim);
  await cluster.node.session(note, "first").set(1);
  const copied = new Set<string>();
  let kills = 0;
  let returns = 0;
  let isFixed = false;
  const onListed = async () => {
    if (isFixed) return returns++;
    kills++;
    await cluster.node.session(note, `innocent ${kills}`).set(1);
    await sleep(200);
    await killWorker(sim);
  };
  const worker = await cluster.add("w", (node) => {
    node.follow(note, "copy", (changes) => {
      for (const { key } of changes) copied.add(key);
    }, { onListed });
  }, "sclerotia");
  const deploy = async () => {
    await worker.stop();
    await worker.start();
    await sim.run(30_000);
  };
  await sim.run(90_000);
  assert.equal(kills, 4);
  assert.equal(copied.size, 1 + kills, "changes go on");
  assert.match(worker.value.health().reasons.join(), /"copy" of "note" fails/);
  assert.ok(sim.logs.some((it) => it.fields.error?.includes("4 times in a row in onListed")));
  assert.ok(!sim.logs.some((it) => /fails at one key/.test(it.message)));

  await deploy();
  assert.equal(kills, 5, "a deploy allows one more attempt");
  isFixed = true;
  await deploy();
  assert.equal(returns, 1);
  assert.deepEqual(worker.value.health().reasons, []);
});

scenario("an onResumed that kills its process is parked too", once, async (sim) => {
  const cluster = await startHost(sim);
  await cluster.node.session(note, "first").set(1);
  let kills = 0;
  const onResumed = async () => {
    kills++;
    await sleep(200);
    await killWorker(sim);
  };
  const worker = await cluster.add("w", (node) => {
    node.follow(note, "copy", () => {}, { onResumed });
  }, "sclerotia");
  await sim.run(3000);
  await worker.stop();
  await worker.start();
  await sim.run(90_000);
  // A node that resumes assumes one loss, since it cannot tell a stop from a crash.
  assert.equal(kills, 3);
  assert.ok(sim.logs.some((it) => it.fields.error?.includes("4 times in a row in onResumed")));
});
