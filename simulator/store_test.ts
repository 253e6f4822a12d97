import assert from "node:assert/strict";
import { type Store, store } from "../core/contracts/store.ts";
import { codeOf } from "../core/kernel/errors.ts";
import { storeBehaviours } from "../tests/conformance/store.ts";
import { kernelNode } from "./node.ts";
import { simulate } from "./simulate.ts";
import type { Simulation } from "./simulation.ts";

async function withStore(sim: Simulation, name = "a") {
  const node = await sim.node(
    name,
    (host, context) => kernelNode([{ id: "disk", plugin: context.store }])(host, context),
  );
  return { node, disk: (): Store => node.value.kernel.get(store) };
}
const bytesOf = (text: string) => new TextEncoder().encode(text);
const textOf = (bytes: Uint8Array | undefined) =>
  bytes === undefined ? undefined : new TextDecoder().decode(bytes);

for (const [behaviour, check] of storeBehaviours) {
  Deno.test(`a simulated store ${behaviour}`, async () => {
    await simulate({ seed: 1 }, async (sim) => {
      const { disk } = await withStore(sim);
      await check(disk());
    });
  });
}

Deno.test("a store keeps what was written and synced through a crash", async () => {
  await simulate({ seed: 1 }, async (sim) => {
    const { disk } = await withStore(sim);
    await disk().write("vote", bytesOf("term 1"));
    await disk().append("log", bytesOf("one,"));
    await disk().append("log", bytesOf("two,"));
    await disk().sync("log");
    await disk().write("gone", bytesOf("x"));
    await disk().remove("gone");
    await disk().remove("never-was");
    sim.crash("a");
    await sim.restart("a");
    assert.deepEqual(await disk().list(), ["log", "vote"]);
    assert.equal(textOf(await disk().read("vote")), "term 1");
    assert.equal(textOf(await disk().read("log")), "one,two,");
    assert.equal(await disk().read("gone"), undefined);
  });
});

Deno.test("a crash loses unsynced writes: over many seeds every prefix survives, and never more", async () => {
  const lengths = new Set<number>();
  for (let seed = 0; seed < 60; seed++) {
    const { value } = await simulate({ seed }, async (sim) => {
      const { disk } = await withStore(sim);
      await disk().append("log", bytesOf("abc"));
      await disk().sync("log");
      await disk().append("log", bytesOf("def"));
      sim.crash("a");
      await sim.restart("a");
      return textOf(await disk().read("log"))!;
    });
    assert.ok("abcdef".startsWith(value) && value.length >= 3, value);
    lengths.add(value.length);
  }
  assert.deepEqual([...lengths].sort(), [3, 4, 5, 6]);
});

Deno.test("a replacement under way at a crash has happened or has not; a kept page cache loses nothing", async () => {
  const seen = new Set<string>();
  for (let seed = 0; seed < 30; seed++) {
    const { value } = await simulate({ seed }, async (sim) => {
      const { disk } = await withStore(sim);
      await disk().write("vote", bytesOf("old"));
      void disk().write("vote", bytesOf("new"));
      await sim.run(0.5);
      sim.crash("a");
      await sim.restart("a");
      const vote = textOf(await disk().read("vote"))!;
      await disk().append("log", bytesOf("not synced"));
      sim.crash("a", { loseUnsynced: false });
      await sim.restart("a");
      assert.equal(textOf(await disk().read("log")), "not synced");
      return vote;
    });
    seen.add(value);
  }
  assert.deepEqual([...seen].sort(), ["new", "old"]);
});

Deno.test("a store that has stopped says so", async () => {
  await simulate({ seed: 1 }, async (sim) => {
    const { disk } = await withStore(sim);
    const held = disk();
    await sim.stop("a");
    await assert.rejects(held.read("a"), (error) => codeOf(error) === "closed");
    await assert.rejects(held.list(), (error) => codeOf(error) === "closed");
  });
});

Deno.test("of a write in place that was under way at a crash, any sectors are there", async () => {
  const seen = new Set<string>();
  for (let seed = 0; seed < 60; seed++) {
    await simulate({ seed, runs: 1 }, async (sim) => {
      const { disk } = await withStore(sim);
      const file = await disk().reserve("log", 1536);
      await file.write(0, new Uint8Array(1536).fill(1));
      void file.write(256, new Uint8Array(1024).fill(2));
      await sim.run(1);
      sim.crash("a");
      await sim.restart("a");
      const bytes = (await disk().read("log"))!;
      assert.deepEqual([bytes[255], bytes[1280]], [1, 1]);
      seen.add(`${bytes[256]}${bytes[512]}${bytes[1024]}`);
    });
  }
  assert.deepEqual([...seen].sort(), ["111", "112", "121", "122", "211", "212", "221", "222"]);
});

Deno.test("what a disk failed to write reads as written, and is lost with the power unless it is written again", async () => {
  const seen = new Set<string>();
  for (let seed = 0; seed < 20; seed++) {
    await simulate({ seed, runs: 1 }, async (sim) => {
      const { node, disk } = await withStore(sim);
      const file = await disk().reserve("log", 1024);
      node.disk.failing = true;
      const fails = (error: unknown) => codeOf(error) === "unavailable";
      await assert.rejects(file.write(0, new Uint8Array(1024).fill(1)), fails);
      node.disk.failing = false;
      await assert.rejects(file.write(0, new Uint8Array(1)), fails);
      await file[Symbol.asyncDispose]();
      const again = await disk().reserve("log", 1024);
      assert.equal((await disk().read("log", { offset: 600, length: 1 }))![0], 1);
      await again.write(0, new Uint8Array(512).fill(1));
      await disk().sync("log");
      sim.crash("a");
      await sim.restart("a");
      const bytes = (await disk().read("log"))!;
      seen.add(`${bytes[0]}${bytes[512]}`);
    });
  }
  assert.deepEqual([...seen].sort(), ["10", "11"]);
});

Deno.test("a full disk lengthens nothing, and takes what fits", async () => {
  await simulate({ seed: 1 }, async (sim) => {
    const { node, disk } = await withStore(sim);
    await using file = await disk().reserve("log", 1024);
    node.disk.full = true;
    const full = (error: unknown) => codeOf(error) === "unavailable";
    await assert.rejects(disk().reserve("other", 1024), full);
    await assert.rejects(disk().append("other", new Uint8Array(1)), full);
    await file.write(0, new Uint8Array(1024));
    node.disk.full = false;
    await disk().append("other", new Uint8Array(1));
  });
});

Deno.test("a process that has crashed writes nothing", async () => {
  await simulate({ seed: 1 }, async (sim) => {
    const { node, disk } = await withStore(sim);
    const ofDeadProcess = disk();
    sim.crash("a");
    void ofDeadProcess.write("late", bytesOf("x"));
    await sim.run(1000);
    assert.equal(node.disk.peek("late"), undefined);
  });
});
