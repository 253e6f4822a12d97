// Deploys, stops and crashes change no order and no limit.
import assert from "node:assert/strict";
import { z } from "zod";
import { extendedScenario } from "../harness.ts";
import { Cluster, many, once, queueOf, sleep, test } from "./fixture.ts";

const rate = { limit: 20, per: "10s" };
const refusers = {
  version: (parts) => [queueOf(parts), queueOf({ ...parts, version: 2 })],
  schema: (parts) => [queueOf({ ...parts, input: z.string() }), queueOf(parts)],
};
for (const [name, definitionsOf] of Object.entries(refusers)) {
  for (const parts of [{ rate }, { perKey: { rate, concurrency: 50 } }]) {
    test(`a refusal for its ${name} uses no ${Object.keys(parts)}`, {}, async (it) => {
      const [before, after] = definitionsOf(parts);
      it.work(undefined, 2, before);
      it.work(() => sleep(100), 2, after);
      await it.sim.run(2000);
      await it.node.queue(after).addMany(many(100, () => ({ key: parts.perKey && "k" })));
      await it.sim.run(29_000);
      assert.equal(it.ran.length, 60);
    });
  }

  test(`a job that is refused for its ${name} keeps its priority and place`, {}, async (it) => {
    const [before, after] = definitionsOf({});
    const queue = it.node.queue(after);
    const old = it.work(undefined, 1, before);
    await queue.add(1, { priority: "low" });
    await queue.addMany([{ input: 2 }, { input: 3 }]);
    await queue.add(4, { priority: "high" });
    await it.sim.run(2000);
    await old[Symbol.asyncDispose]();
    await queue.addMany([{ input: 5, priority: "critical" }, { input: 6 }]);
    it.work(undefined, 1, after);
    await it.sim.run(2000);
    assert.deepEqual(it.ran, [5, 4, 2, 3, 6, 1]);
  });
}

for (const ending of ["crash", "stop"]) {
  test(`a job keeps its place and age through its worker's ${ending}`, {}, async (it) => {
    const { sim, queue, definition } = it;
    await queue.addMany(many(6, (at) => ({ key: at % 2 ? `k${at}` : undefined })));
    const slow = (_, { signal }) => sleep(60_000, signal);
    const worker = await it.cluster.add("w", (w) => w.work(definition, slow, { concurrency: 3 }));
    await sim.run(3000);
    await worker[ending]();
    await sim.run(6000);
    assert.ok((await queue.status()).oldestWaitingMs >= 9000);
    it.work();
    await sim.run(1000);
    assert.deepEqual(it.ran, [0, 1, 2, 3, 4, 5]);
  });
}

const limited = { rate: { limit: 5, per: "1h" } };
for (const version of [1, 2]) {
  const before = queueOf();
  const after = queueOf({ ...limited, version });

  extendedScenario(
    `a new limit of version ${version} holds through restarts`,
    once,
    async (sim) => {
      const cluster = await Cluster.start(sim, "abc");
      let started = 0;
      const start = (name, definition) =>
        cluster.add(name, (node) => node.work(definition, () => ++started, { concurrency: 50 }));
      const old = await start("old", before);
      await sim.run(5000);
      const newer = await start("new", after);
      await sim.run(5000);
      await old.value.queue(before).addMany(many(100));
      for (const node of [...cluster.hosts, old, newer]) {
        await node.stop();
        await sim.run(node === newer ? 20_000 : 0);
        await node.start();
        await sim.run(35_000);
        assert.equal(started, 5, `after the restart of ${node.name}`);
      }
    },
  );

  test(`a rollback from version ${version} takes effect`, {}, async ({ sim, queue, work, ran }) => {
    work(undefined, 1, before);
    await sim.run(1000);
    const newer = work(undefined, 1, after);
    await sim.run(1000);
    await queue.addMany(many(20));
    await newer[Symbol.asyncDispose]();
    await sim.run(29_000);
    assert.equal(ran.length, 5);
    await sim.run(3000);
    assert.equal(ran.length, 20);
  });
}

test("a time without any worker is no rollback", {}, async ({ sim, queue, work, ran }) => {
  const after = queueOf({ ...limited, version: 2 });
  const workers = [work(undefined, 1, after), work()];
  await sim.run(1000);
  for (const worker of workers) await worker[Symbol.asyncDispose]();
  await queue.addMany(many(20));
  await sim.run(600_000);
  work();
  await sim.run(10_000);
  assert.equal(ran.length, 5);
});

test("earlier settings are a rollback, even while no other worker runs", {}, async (it) => {
  const strict = queueOf({ rate: { limit: 5, per: "2h" } });
  for (const definition of [it.definition, queueOf(limited), strict]) {
    await using _worker = it.work(undefined, 1, definition);
    await it.sim.run(1000);
  }
  await it.queue.addMany(many(20));
  it.work();
  await it.sim.run(29_000);
  assert.equal(it.ran.length, 5);
  await it.sim.run(2000);
  assert.equal(it.ran.length, 20);
});

test("a deploy that was rolled back applies at once when it is repeated", {}, async (it) => {
  it.work();
  await it.sim.run(1000);
  const canary = it.work(undefined, 1, queueOf(limited));
  await it.sim.run(1000);
  await canary[Symbol.asyncDispose]();
  await it.sim.run(40_000);
  it.work(undefined, 1, queueOf(limited));
  await it.sim.run(1000);
  await it.queue.addMany(many(20));
  await it.sim.run(5000);
  assert.equal(it.ran.length, 5);
});
