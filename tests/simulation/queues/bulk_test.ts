// Retrying, cancelling and deleting many jobs.
import assert from "node:assert/strict";
import { NonRetryableError } from "../../../mod.ts";
import { backups, replicationLog } from "../../../plugin.ts";
import { queuesType } from "../../../plugins/data/queues/requests/wire.ts";
import { extendedScenario } from "../harness.ts";
import { Cluster, many, once, queueOf, sleep, test } from "./fixture.ts";

const gone = () => Promise.reject(new NonRetryableError("410"));
const countsOf = async (queue) =>
  Object.fromEntries(Object.entries((await queue.status()).counts).filter(([, it]) => it > 0));

test("retrying all failed jobs ends although they fail again", {}, async (it) => {
  const { sim, queue, work, ran } = it;
  work(gone, 50);
  await queue.addMany(many(600));
  await sim.run(3000);
  let listed = 0;
  for await (const { id } of queue.list("failed")) {
    await queue.retry(id);
    assert.ok(++listed <= 600);
  }
  await sim.run(3000);
  const progress = [];
  const onProgress = (changed) => progress.push(changed);
  assert.equal(await queue.retryMany({ state: "failed", onProgress }), 600);
  assert.ok(progress[0] < 600 && progress.at(-1) === 600, `${progress}`);
  await sim.run(3000);
  assert.equal(ran.length, 1800);
});

test("jobs are selected by key and time", {}, async ({ sim, queue }) => {
  const add = () => queue.addMany(many(6, (at) => ({ key: ["a", "a/", undefined][at % 3] })));
  await add();
  await sim.run(1000);
  const middle = new Date();
  await add();
  assert.equal(await queue.cancelMany({ state: "waiting", key: "a", since: middle }), 2);
  assert.equal(await queue.deleteMany({ state: "waiting", until: middle }), 6);
  assert.equal(await queue.retryMany({ state: "cancelled", key: "a/" }), 0);
  assert.deepEqual(await countsOf(queue), { waiting: 4, cancelled: 2 });
});

test("every waiting job is cancelled, however keys pass their turns on", {}, async (it) => {
  const options = (at) => ({ key: `k${at % 7}`, priority: ["low", "critical", "high"][at % 3] });
  await it.queue.addMany(many(1000, options));
  await it.queue.addMany(many(700, (at) => ({ priority: options(at).priority })));
  const onProgress = () => void it.queue.add("later", { key: "k1" });
  assert.equal(await it.queue.cancelMany({ state: "waiting", onProgress }), 1700);
  it.work();
  await it.sim.run(1000);
  assert.deepEqual(new Set(it.ran), new Set(["later"]));
});

test("running jobs are aborted, and cannot be deleted", {}, async ({ sim, queue, work }) => {
  work((_, { signal }) => sleep(60_000, signal), 3);
  const [{ id }] = await queue.addMany(many(3));
  await sim.run(1000);
  assert.equal(await queue.delete(id), false);
  assert.equal(await queue.cancelMany({ state: "running" }), 3);
  await sim.run(1000);
  assert.deepEqual(await countsOf(queue), { cancelled: 3 });
});

test("cancelling the running jobs spares those that start in their place", {}, async (it) => {
  const { sim, queue, work } = it;
  work((_, { signal }) => sleep(600_000, signal), 700);
  work((_, { signal }) => sleep(600_000, signal), 700);
  await queue.addMany(many(1000));
  await queue.addMany(many(1000));
  await sim.run(5000);
  assert.deepEqual(await countsOf(queue), { running: 1400, waiting: 600 });
  assert.equal(await queue.cancelMany({ state: "running" }), 1400);
  await sim.run(5000);
  assert.deepEqual(await countsOf(queue), { running: 600, cancelled: 1400 });
});

test("a deleted job frees its id and its key, and ends the wait for it", {}, async (it) => {
  const { sim, queue, work, ran } = it;
  await queue.addMany(many(2, (at) => ({ id: `${at}`, key: "k" })));
  const result = queue.result("0").catch((error) => error.code);
  await sim.run(1000);
  assert.equal(await queue.delete("0"), true);
  assert.equal(await result, "not_found");
  assert.equal((await queue.add(2, { id: "0", key: "k" })).duplicate, false);
  work();
  await queue.result("0");
  assert.deepEqual(ran, [1, 2]);
});

test("a selection is checked", {}, async ({ queue }) => {
  await assert.rejects(queue.retryMany(), /retryMany: state must be/);
  await assert.rejects(queue.retryMany({ state: "completed" }), /"failed"/);
  await assert.rejects(queue.deleteMany({ state: "running" }), /state must be/);
  await assert.rejects(queue.deleteMany({ state: "failed", untill: new Date() }), /until/);
  await assert.rejects(queue.deleteMany({ state: "failed", until: "1h" }), /valid Date/);
});

test("a signal stops an operation between pages", {}, async ({ queue }) => {
  await queue.addMany(many(1000));
  const abort = new AbortController();
  const options = { state: "waiting", signal: abort.signal };
  const onProgress = (changed) => changed > 0 && abort.abort();
  await assert.rejects(queue.deleteMany({ ...options, onProgress }), { code: "aborted" });
  assert.deepEqual(await countsOf(queue), { waiting: 500 });
});

test("a deleted queue leaves no row, and its name can be used again", {}, async (it) => {
  const { sim, node, queue, work } = it;
  const worker = work((input, { signal }) => input === 0 ? gone() : sleep(60_000, signal), 2);
  const options = (at) => ({ id: `${at}`, key: `k${at % 5}`, delay: at % 9 === 8 ? "1h" : 0 });
  await queue.addMany(many(1000, options));
  await sim.run(1000);
  await queue.add("x".repeat(5000), { id: "1", replace: true });
  assert.equal(await queue.destroy(), 1000);
  await worker[Symbol.asyncDispose]();
  await queue.destroy();
  assert.deepEqual(await Array.fromAsync(node.sessions(queuesType()).list()), []);
  work();
  await queue.add("again", { id: "1" });
  assert.equal(await queue.result("1"), "again");
});

extendedScenario("an operation survives a failover, and other queues go on", once, async (sim) => {
  const cluster = await Cluster.start(sim, "abc");
  const user = (await cluster.add("u")).value;
  const jobs = queueOf();
  const other = queueOf({}, "other");
  user.work(other, (input) => input);
  const queue = user.queue(jobs);
  for (let page = 0; page < 3; page++) await queue.addMany(many(1000, () => ({ delay: "1d" })));
  const routes = user.get(replicationLog).routes("mycnet.queues");
  const primary = cluster.hosts.find((it) => it.name === routes.owner(routes.shardOf("jobs")));
  const onProgress = (changed) => changed === 1000 && setTimeout(() => primary.crash(), 2);
  const retried = queue.retryMany({ state: "delayed", onProgress });
  assert.equal(await user.queue(other).result((await user.queue(other).add(7)).id), 7);
  assert.equal(await retried, 3000);
  assert.notEqual(primary.state, "running");
  assert.deepEqual(await countsOf(queue), { waiting: 3000 });
});

test(
  "destroy ends after a paused restore",
  {},
  async ({ sim, cluster, node, definition, queue }) => {
    const worker = await cluster.add("w", (w) => w.work(definition, () => sleep(3000)));
    await sim.run(2000);
    await queue.add(0);
    await sim.run(1000);
    const file = await Array.fromAsync(node.get(backups).take());
    await sim.run(5000);
    await worker.stop();
    await node.get(backups).restore(() => file, { overwrite: true, paused: true });
    assert.equal((await queue.status()).paused, true);
    await queue.destroy({ signal: AbortSignal.timeout(60_000) });
  },
);

test("the workers' rate holds after a destroy", {}, async ({ sim, queue, work, ran }) => {
  work(() => sleep(100), 50, queueOf({ rate: { limit: 5, per: "1h" } }));
  await sim.run(2000);
  await queue.destroy();
  await sim.run(2000);
  await queue.addMany(many(100));
  await sim.run(10_000);
  assert.equal(ran.length, 5);
});
