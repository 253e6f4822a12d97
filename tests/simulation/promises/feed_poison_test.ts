// What follows when a change keeps killing the process of its consumer.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { Cluster, once, sleep } from "../queues/fixture.ts";

const note = defineSession("note", {
  version: 1,
  shards: 4,
  history: "1h",
  state: z.int(),
  methods: { set: { input: z.int(), output: z.void() } },
});

scenario("a poison change parks its shard alone, until a deploy", once, async (sim) => {
  const cluster = await Cluster.start(sim, "a", (node) => {
    node.host(note, { create: () => 0, set: (value, context) => void (context.state = value) });
  });
  const copied = new Set<string>();
  let kills = 0;
  let isFixed = false;
  const worker = await cluster.add("w", (node) => {
    node.follow(note, "copy", async (changes) => {
      await sleep(200);
      if (!isFixed && changes.some(({ key }) => key === "poison")) {
        kills++;
        sim.crash("w");
        sim.scheduler.after(1000, () => void sim.restart("w"));
        await new Promise(() => {});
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
