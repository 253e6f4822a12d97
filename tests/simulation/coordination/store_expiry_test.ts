// Keys with a time to live, and the cost of a key watch, on whole nodes.
import assert from "node:assert/strict";
import { decode } from "@mycnet/protocols/codec";
import { z } from "zod";
import { coordination } from "../../../core/mod.ts";
import type { Node } from "../../../mod.ts";
import { simulate, simulatedNode, type Simulation } from "../../../simulation.ts";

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

async function startThree(sim: Simulation): Promise<Map<string, Node>> {
  const nodes = new Map<string, Node>();
  for (const name of "abc") {
    nodes.set(name, (await sim.node(name, simulatedNode({ plugins }))).value);
  }
  await sim.run(20_000);
  return nodes;
}

Deno.test("an expired key is absent while the node that deletes it is being replaced", async () => {
  await simulate({ seed: 1, runs: 1 }, async (sim) => {
    const nodes = await startThree(sim);
    const open = (node: Node) => node.store("codes", z.int());
    await open(nodes.get("a")!).write({ a: 1, b: 1, c: 1, d: 1 }, { ttl: "20s" });
    await open(nodes.get("a")!).write({ e: 1, f: 1, g: 1 });
    await sim.run(19_000);
    const election = await nodes.get("a")!.get(coordination).read("election/mycnet.expiry");
    const { node: sweeper } = decode(election.entries[0].value) as { node: string };
    sim.crash(sweeper);
    nodes.delete(sweeper);
    await sim.run(4000);
    const [node] = nodes.values();
    const store = open(node);
    assert.equal(await store.get("a"), undefined);
    assert.deepEqual((await store.list({ limit: 2 })).map((it) => it.key), ["e", "f"]);
    assert.equal((await store.watch("a").next()).value!.value, undefined);
    assert.equal(await store.update("b", (it = 10) => it + 1), 11);
    await store.set("c", 2, { expect: { c: 0 } });
    await assert.rejects(store.set("c", 3, { expect: { c: 0 } }), { code: "conflict" });
    assert.equal((await node.get(coordination).read("expiry")).entries.length, 4);
    await sim.run(30_000);
    assert.deepEqual((await store.list({ limit: 9 })).map((it) => it.key), [..."bcefg"]);
  });
});

Deno.test("one wrong clock neither shortens nor extends a ttl", async () => {
  await simulate({ seed: 1, runs: 1 }, async (sim) => {
    const nodes = await startThree(sim);
    const count = async () => (await nodes.get("a")!.store("codes", z.int()).list()).length;
    let written = 0;
    for (const [name, node] of nodes) {
      for (const stepMs of [86_400_000, -86_400_000]) {
        sim.clock(name).step(stepMs);
        await node.store("codes", z.int()).set(`k${written++}`, 1, { ttl: "10m" });
        await sim.run(65_000);
        assert.equal(await count(), written);
        sim.clock(name).step(-stepMs);
        await sim.run(15_000);
      }
    }
    await sim.run(600_000);
    assert.equal(await count(), 0);
  });
});
