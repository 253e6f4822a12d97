// Keys with a time to live, and the cost of a key watch, on whole nodes.
import assert from "node:assert/strict";
import { z } from "zod";
import { coordination } from "../../../core/mod.ts";
import { simulate, simulatedNode } from "../../../simulation.ts";

const plugins = { raft: true, static: { seeds: ["a:7000", "b:7000"] } };
const worker = () => simulatedNode({ node: { type: "rhizomorph" }, plugins });

Deno.test("a key expires unless it is written again, and an update keeps its expiry", async () => {
  await simulate({ seed: 1, runs: 2 }, async (sim) => {
    await sim.node("a", simulatedNode({ plugins }));
    const { value: node } = await sim.node("w", worker());
    const store = node.store("codes", z.int());
    const keys = async () => (await store.list({ limit: 9 })).map((it) => it.key);
    await store.write({ counted: 1, plain: 1, renewed: 1, replaced: 1 }, { ttl: "10s" });
    const watch = store.watch("plain");
    await watch.next();
    await sim.run(9000);
    assert.equal((await keys()).length, 4);
    await store.update("counted", (it) => it + 1);
    await store.set("renewed", 2, { ttl: "1m" });
    await store.set("replaced", 2);
    await sim.run(1500);
    assert.deepEqual(await keys(), ["renewed", "replaced"]);
    assert.equal((await watch.next()).value.value, undefined);
    await watch.return();

    await sim.restart("a");
    await sim.run(70_000);
    assert.deepEqual(await keys(), ["replaced"]);
    const latent = node.store("codes", z.int(), { tier: "latent" });
    await assert.rejects(latent.set("a", 1, { ttl: "1s" }), { message: /latent/ });
    assert.throws(() => node.store("codes", z.int(), { bound: true }), { message: /latent/ });
  });
});

Deno.test("watches of keys transfer neither the rest of the store nor its changes", async () => {
  await simulate({ seed: 1, runs: 1 }, async (sim) => {
    const { value: a } = await sim.node("a", simulatedNode({ plugins }));
    const { value: w } = await sim.node("w", worker());
    const [there, here] = [a, w].map((it) => it.store("files", z.instanceof(Uint8Array)));
    const fill = async () => {
      const noise = new Uint8Array(60_000).map(() => sim.random.below(256));
      for (let i = 0; i < 10; i++) await there.set(`large/${i}`, noise.map((it) => it ^ i));
    };
    await fill();
    await here.get("small");
    sim.link("a", "w", { bytesPerSecond: 100_000 });
    const started = sim.now;
    const watches = [here.watch("small"), here.watchAll({ prefix: "sm" })];
    for (const it of watches) await it.next();
    const changes = watches.map((it) => it.next());
    await fill();
    await there.set("small", new Uint8Array(1));
    await Promise.all(changes);
    assert.ok(sim.now - started < 2000, `${sim.now - started} ms of simulated time`);
    for (const it of watches) await it.return();
  });
});

Deno.test("deleted and permanent keys lose their expiry records, in many stores", async () => {
  await simulate({ seed: 1, runs: 1 }, async (sim) => {
    const { value: node } = await sim.node("a", simulatedNode({ plugins }));
    const stores = Array.from({ length: 40 }, (_, at) => node.store(`codes-${at}`, z.int()));
    const records = async () => (await node.get(coordination).read("expiry")).entries.length;
    for (const store of stores) {
      await store.write({ kept: 1, deleted: 1, permanent: 1, again: 1 }, { ttl: "5m" });
      await store.write({ deleted: undefined, permanent: 2, again: undefined });
      await store.set("again", 2, { ttl: "5m" });
    }
    await sim.run(70_000);
    assert.equal(await records(), 2 * stores.length);
    await sim.run(240_000);
    assert.equal(await records(), 0);
    for (const it of stores) assert.deepEqual((await it.list()).map((it) => it.key), ["permanent"]);
  });
});
