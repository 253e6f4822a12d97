import assert from "node:assert/strict";
import { z } from "zod";
import { defineService, defineSession } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { once, queueOf } from "../queues/fixture.ts";
import { LogWorld } from "../shards/fixture.ts";
import { restartPlugins } from "../../harness/reload.ts";

const jobs = queueOf();
const methods = { id: { input: z.void(), output: z.string() } };
const who = defineService("who", { version: 1, methods });

scenario("a drained node takes no shards, jobs or calls after a reload", once, async (sim) => {
  const world = await LogWorld.start(sim, "abc");
  const { a, b, c } = world.nodes;
  const used = new Set();
  for (const { value: node } of [b, c]) {
    node.work(jobs, () => void used.add(`job on ${node.id}`));
    node.serve(who, { id: () => node.id });
  }
  await c.value.drain();
  await restartPlugins(c.value);
  await sim.run(20_000);
  for (let round = 0; round < 20; round++) {
    await a.value.queue(jobs).add(round);
    used.add(`call on ${await a.value.client(who).id()}`);
  }
  assert.deepEqual([...used].sort(), ["call on b", "job on b"]);
  const copies = (await world.status()).shards.flatMap((it) => it.copies);
  assert.deepEqual(copies.filter((it) => it.node === "c"), []);
});

scenario("a drained only host takes no session calls after a reload", once, async (sim) => {
  const { nodes: { v, x } } = await LogWorld.start(sim, "x", { voters: "v" });
  const seat = defineSession("seat", { version: 1, shards: 1, state: z.null(), methods });
  await x.value.host(seat, { create: () => null, id: () => "x" }).whenReady();
  assert.equal(await v.value.session(seat, "k").id(), "x");
  await x.value.drain();
  await restartPlugins(x.value);
  await sim.run(10_000);
  await assert.rejects(v.value.session(seat, "k").id());
});
