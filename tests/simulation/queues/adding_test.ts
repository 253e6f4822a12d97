// The deadlines of adds, their bursts, and adds that replace a job.
import assert from "node:assert/strict";
import { hostOrders, many, order, sleep, test } from "./fixture.ts";

const outcomeOf = (add) => add.then(() => "added", (it) => `${it.code} ${it.mayHaveRun}`);

test("a node's first add is retried through an outage", {}, async (it) => {
  const producer = await it.cluster.add("p");
  it.cluster.hosts[0].crash();
  const queue = producer.value.queue(it.definition);
  const adds = [queue.add(1, { timeout: "12s" }), queue.add(2)].map(outcomeOf);
  await it.sim.run(20_000);
  await it.cluster.hosts[0].start();
  assert.deepEqual(await Promise.all(adds), ["deadline_exceeded true", "added"]);
});

test("each add has its own deadline and signal", {}, async ({ sim, cluster, definition }) => {
  const queue = (await cluster.add("p")).value.queue(definition);
  await queue.add("warm");
  cluster.hosts[0].crash();
  const early = queue.add("early");
  early.catch(() => {});
  await sim.run(25_000);
  const abort = new AbortController();
  const adds = [
    queue.add("short", { timeout: "1s" }),
    queue.add("aborted", { signal: abort.signal }),
    queue.addMany([{ input: "late" }]),
    queue.addMany([{ input: "patient" }], { timeout: "5m" }),
  ].map(outcomeOf);
  abort.abort();
  await assert.rejects(early, /add\(\) of the queue .* within 30000 ms/);
  await sim.run(10_000);
  await cluster.hosts[0].start();
  assert.deepEqual(await Promise.all(adds), [
    "deadline_exceeded false",
    "aborted false",
    "added",
    "added",
  ]);
  const stored = await Array.fromAsync(
    cluster.node.queue(definition).list("waiting"),
    (job) => job.input,
  );
  assert.deepEqual(stored, ["warm", "late", "patient"]);
});

test("a burst of adds waits for room, and keeps its order", {}, async ({ queue }) => {
  const text = "x".repeat(100_000);
  const added = await Promise.all(many(600).map(() => queue.add(text)));
  const numbers = added.map(({ id }) => parseInt(id.split("-")[1], 36));
  assert.deepEqual(numbers, numbers.toSorted((a, b) => a - b));
});

test("the options of a request are checked", {}, async ({ queue }) => {
  await assert.rejects(queue.add(1, { timeout: "soon" }), /timeout/);
  await assert.rejects(queue.add(1, "1h"), { code: "invalid_argument" });
  await assert.rejects(queue.add(1, { replace: true }), /replace needs the id/);
  await assert.rejects(queue.addMany([{ input: 1 }], { delay: "1s" }), /delay/);
  await assert.rejects(queue.add(1, { signal: AbortSignal.abort() }), { code: "aborted" });
  assert.equal((await queue.status()).totals.added, 0);
});

for (const where of ["a", "p"]) {
  test(`a stop of node ${where} stores its adds in flight`, {}, async (it) => {
    const node = where === "a" ? it.cluster.hosts[0] : await it.cluster.add(where);
    const queue = node.value.queue(it.definition);
    await queue.add(-1);
    const adds = many(3000).map(({ input }) => outcomeOf(queue.add(input)));
    await node.stop();
    assert.deepEqual(new Set(await Promise.all(adds)), new Set(["added"]));
  });
}

test("adds that a stop cannot store fail as closed", {}, async (it) => {
  const producer = await it.cluster.add("p");
  const queue = producer.value.queue(it.definition);
  await queue.add(-1);
  it.cluster.hosts[0].crash();
  const adds = many(3000).map(({ input }) => queue.add(input).catch((error) => error.code));
  await producer.stop();
  assert.deepEqual(new Set(await Promise.all(adds)), new Set(["closed"]));
});

for (const options of [{}, { id: "reminder" }]) {
  test(`cancel finds a handler's job with ${JSON.stringify(options)}`, {}, async (it) => {
    const { sim, node, definition, queue } = it;
    hostOrders(node, definition);
    it.work();
    await sim.run(15_000);
    const id = await node.session(order, "ada").place({ input: 1, delay: "30s", ...options });
    assert.equal(await queue.cancel(id), true);
    await sim.run(60_000);
    assert.deepEqual(it.ran, []);
  });
}

test("cancel does not wait long for an id that no handler can have added", {}, async (it) => {
  await it.queue.add(1);
  await it.sim.run(15_000);
  const sinceMs = Date.now();
  await assert.rejects(it.queue.cancel("unknown"), { code: "not_found" });
  assert.ok(Date.now() - sinceMs < 1000);
});

const replace = { id: "post", replace: true };

test("an add replaces a delayed, cancelled or completed job", {}, async (it) => {
  const { sim, queue, work, ran } = it;
  work();
  await queue.add(1, { ...replace, delay: "10s" });
  await sim.run(8000);
  await queue.add(2, { ...replace, delay: "10s" });
  await sim.run(8000);
  await queue.cancel("post");
  const added = await queue.add(3, { ...replace, delay: "10s" });
  assert.deepEqual(added, { id: "post", duplicate: false });
  assert.equal(await queue.result("post"), 3);
  await queue.add(4, replace);
  assert.equal(await queue.result("post"), 4);
  assert.deepEqual(ran, [3, 4]);
  assert.equal((await queue.add(5, { id: "post" })).duplicate, true);
});

for (const key of [undefined, "k"]) {
  test(`a replaced waiting job keeps its place, with the key ${key}`, {}, async (it) => {
    await it.queue.addMany(many(3, (at) => ({ id: `${at}`, key })));
    await it.queue.add("x".repeat(2000), { id: "1", key, replace: true });
    await it.queue.add("second", { id: "1", key, replace: true });
    await it.queue.add("first", { id: "0", key, replace: true });
    it.work();
    await it.queue.result("2");
    assert.deepEqual(it.ran, ["first", "second", 2]);
  });
}

test(
  "the latest replacement of a running job runs after it, also after a restart",
  {},
  async (it) => {
    const { sim, cluster, definition } = it;
    const events = [];
    const handler = async (input) => {
      events.push(`start ${input}`);
      await sleep(3000);
      events.push(`end ${input}`);
      return input;
    };
    const worker = await cluster.add("w", (w) => w.work(definition, handler, { concurrency: 5 }));
    const queue = worker.value.queue(definition);
    await queue.add(1, replace);
    await sim.until(() => events.length > 0);
    await queue.add(2, replace);
    await queue.add(3, replace);
    cluster.hosts[0].crash();
    await cluster.hosts[0].start();
    assert.equal(await queue.result("post"), 3);
    assert.deepEqual(events, ["start 1", "end 1", "start 3", "end 3"]);
  },
);

test("cancelling a running job also cancels its replacement", {}, async (it) => {
  it.work((_, { signal }) => sleep(3000, signal));
  await it.queue.add(1, replace);
  await it.sim.until(() => it.ran.length > 0);
  await it.queue.add(2, replace);
  await it.queue.cancel("post");
  await assert.rejects(it.queue.result("post"), { code: "cancelled" });
  assert.deepEqual(it.ran, [1]);
});

test("handlers and transactions replace jobs too", {}, async ({ sim, node, definition, ...it }) => {
  hostOrders(node, definition);
  it.work();
  const options = { ...replace, delay: "10s" };
  await node.session(order, "ada").place({ input: 1, ...options });
  await node.session(order, "ada").place({ input: 2, ...options });
  await sim.run(15_000);
  await node.transaction((tx) => tx.queue(definition).add(3, options));
  await node.transaction((tx) => tx.queue(definition).add(4, options));
  await sim.run(15_000);
  assert.deepEqual(it.ran, [2, 4]);
});

test("a replacement runs before its key's later jobs", {}, async ({ sim, queue, work, ran }) => {
  work(() => sleep(2000));
  await queue.add("save 1", { id: "save", key: "k" });
  await sim.run(500);
  await queue.add("save 2", { id: "save", key: "k", replace: true });
  await queue.add("delete", { key: "k" });
  await sim.run(10_000);
  assert.deepEqual(ran, ["save 1", "save 2", "delete"]);
});

test("replace respects maxWaiting", { maxWaiting: 5 }, async ({ queue, work }) => {
  work();
  for (let at = 0; at < 50; at++) await queue.result((await queue.add(0, { id: `${at}` })).id);
  await queue.pause();
  for (let at = 0; at < 50; at++) {
    await queue.add(1, { id: `${at}`, replace: true }).catch(() => {});
  }
  assert.equal((await queue.status()).counts.waiting, 5);
});

test(
  "jobs that a full queue has refused go first once it has room",
  { maxWaiting: 3 },
  async (it) => {
    hostOrders(it.node, it.definition);
    await it.queue.addMany(many(3));
    await it.node.session(order, "o").place({ input: "create", key: "ada" });
    await it.sim.run(60_000);
    it.work();
    await it.sim.run(300);
    await it.queue.add("charge", { key: "ada" });
    await it.sim.run(20_000);
    assert.deepEqual(it.ran.slice(3), ["create", "charge"]);
  },
);
