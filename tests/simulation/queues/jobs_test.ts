// The rules of jobs, on one node.
import assert from "node:assert/strict";
import { z } from "zod";
import { NonRetryableError } from "../../../mod.ts";
import { queuesType } from "../../../plugins/data/queues/requests/wire.ts";
import { hostOrders, many, order, queueOf, sleep, test } from "./fixture.ts";

test(
  "jobs run by priority and delay, and return their results",
  {},
  async ({ sim, queue, work, ran }) => {
    const { id } = await queue.add("late", { delay: "10m" });
    for (const priority of ["low", "normal", "critical", "high"]) {
      await queue.add(priority, {
        priority,
      });
    }
    await sim.run(5000);
    assert.ok((await queue.status()).oldestWaitingMs >= 5000);
    work();
    await sim.run(590_000);
    assert.deepEqual(ran, ["critical", "high", "normal", "low"]);
    await assert.rejects(queue.result(id, { timeout: "1s" }), { code: "deadline_exceeded" });
    assert.equal(await queue.result(id), "late");
    await assert.rejects(queue.result("other"), { code: "not_found" });
  },
);

test(
  "a failing job backs off, is kept, and can be retried",
  { attempts: 3, timeout: "5s" },
  async (it) => {
    const { sim, queue, work } = it;
    const starts = [];
    work((input, { attempt }) => {
      if (input === "fatal") throw new NonRetryableError("no such user");
      if (starts.push(sim.now) > 3) return attempt;
      return attempt === 3 ? new Promise(() => {}) : Promise.reject(new Error("down"));
    });
    const { id } = await queue.add(1);
    await assert.rejects(queue.result(id), { code: "job_failed", message: /on "a": .*timeout/ });
    assert.ok(starts[1] - starts[0] >= 500 && starts[2] - starts[1] >= 1000);
    const [failed] = await Array.fromAsync(queue.list("failed"));
    assert.partialDeepStrictEqual(failed, {
      id,
      attempts: 3,
      failures: [{ node: "a", reason: "down" }],
    });
    assert.equal(await queue.retry(id), true);
    assert.equal(await queue.result(id), 1);
    assert.equal(await queue.retry(id), false);
    await queue.add("fatal", { id: "fatal" });
    await assert.rejects(queue.result("fatal"), /no such user/);
    assert.equal((await queue.get("fatal")).attempts, 1);
  },
);

const brief = {
  deduplicateFor: "1m",
  keep: { count: 0 },
  perKey: { rate: { limit: 1, per: "30s" } },
};
test(
  "an id is known for its window, and then no row is left",
  brief,
  async ({ sim, node, queue, work }) => {
    const add = async () => (await queue.add("x".repeat(5000), { id: 'a/"é', key: "k" })).duplicate;
    assert.deepEqual(await Promise.all([add(), add()]), [false, true]);
    await sim.run(70_000);
    assert.equal(await add(), true, "it is unfinished");
    work();
    await queue.result('a/"é');
    assert.equal(await add(), false);
    await sim.run(50_000);
    assert.deepEqual([await queue.get('a/"é'), await add()], [undefined, true]);
    await sim.run(70_000);
    assert.deepEqual(await Array.fromAsync(node.sessions(queuesType()).list(), (it) => it.key), [
      "jobs/meta",
    ]);
  },
);

test("a key's jobs keep their order through retries, and starve no other key", {}, async (it) => {
  const { queue, work, ran } = it;
  const added = await queue.addMany(many(1000, () => ({ key: "large" })));
  await queue.add("small", { key: "small" });
  await queue.cancel(added[0].id);
  await queue.cancel(added[3].id);
  work((input, { attempt }) => assert.ok(input !== 2 || attempt > 1), 8);
  await queue.result(added[999].id);
  assert.deepEqual(ran.slice(0, 6), ["small", 1, 2, 2, 4, 5]);
  assert.equal(ran.length, 1000);
});

const limits = { concurrency: 3, rate: { limit: 10, per: "1m" }, perKey: { concurrency: 2 } };
test(
  "concurrency and rate limits hold across workers",
  limits,
  async ({ sim, queue, work, ran }) => {
    await queue.addMany(many(30, (at) => ({ key: at < 15 ? "a" : "b" })));
    for (let at = 0; at < 2; at++) work(() => sleep(1000), 10);
    await sim.run(900);
    assert.deepEqual(ran.toSorted(), [0, 1, 15]);
    await sim.run(58_000);
    assert.equal(ran.length, 10);
    await sim.run(10_000);
    assert.equal(ran.length, 20);
  },
);

test(
  "a backlog beyond the memory's share is listed and run in order",
  {},
  async ({ queue, work, ran }) => {
    await queue.pause();
    work(undefined, 100);
    const jobs = many(3000);
    const added = await Promise.all(jobs.map((it) => queue.add(it.input)));
    const inputs = jobs.map((it) => it.input);
    assert.deepEqual([await Array.fromAsync(queue.list("waiting"), (it) => it.input), ran], [
      inputs,
      [],
    ]);
    await queue.resume();
    assert.deepEqual(await Promise.all(added.map((it) => queue.result(it.id))), inputs);
    assert.deepEqual(ran, inputs);
  },
);

test("cancel aborts a running job, whose progress is stored", {}, async ({ sim, queue, work }) => {
  let code;
  work((_, job) => (job.progress(0.5), sleep(60_000, job.signal).catch((it) => code = it.code)));
  const { id } = await queue.add(1);
  await sim.run(2000);
  assert.partialDeepStrictEqual(await queue.get(id), {
    state: "running",
    node: "a",
    progress: 0.5,
  });
  assert.equal(await queue.cancel(id), true);
  await assert.rejects(queue.result(id), { code: "cancelled" });
  assert.deepEqual([code, await queue.cancel(id)], ["cancelled", false]);
});

test("unreadable input waits for another version, and health says so", {}, async (it) => {
  const { sim, node, queue, work, ran } = it;
  work(undefined, 1, queueOf({ input: z.int() }));
  const newer = queueOf({ version: 2 });
  await Promise.all([queue.add("text"), queue.add(1)]);
  const { id } = await node.queue(newer).add(2);
  await sim.run(5000);
  assert.deepEqual([ran, (await queue.status()).unreadable], [[1], 2]);
  assert.match(node.health().reasons.join(), /"jobs" wait for a version/);
  work(undefined, 1, newer);
  await queue.result(id);
  assert.deepEqual([ran, (await queue.get(id)).attempts], [[1, "text", 2], 1]);
  assert.doesNotMatch(node.health().reasons.join(), /jobs/);
});

test(
  "limits and bad input are refused",
  { maxWaiting: 2, input: z.string() },
  async ({ queue }) => {
    await assert.rejects(queue.add(1), { code: "invalid_argument" });
    await assert.rejects(queue.add("", { dely: 1 }), /delay/);
    await assert.rejects(queue.add("", { id: "@1" }), /does not start with @/);
    await assert.rejects(queue.add("x".repeat(300_000)), { code: "too_large" });
    await assert.rejects(queue.addMany(Array(1001).fill({ input: "" })), { code: "too_large" });
    await assert.rejects(queue.addMany(Array(3).fill({ input: "" })), /is full/);
    const adds = [..."abca"].map((id) =>
      queue.add("", { id }).then((it) => it.duplicate, (it) => it.code)
    );
    assert.deepEqual(await Promise.all(adds), [false, false, "overloaded", true]);
    assert.throws(() => queueOf({ rate: { limit: 1 } }), /limit and per/);
  },
);

test("a handler's and a transaction's jobs exist only if they commit", {}, async (it) => {
  const { sim, node, definition, queue, work, ran } = it;
  await hostOrders(node, definition).whenReady();
  const { place } = node.session(order, "ada");
  const both = (input, fails) =>
    node.transaction(async (tx) => {
      await tx.session(order, "bob").place({ input });
      const [{ id }] = await Promise.all([1, 2].map((it) => tx.queue(definition).add(input + it)));
      assert.ok(!fails);
      return id;
    });
  await assert.rejects(both("aborted", true), assert.AssertionError);
  assert.equal((await queue.get(await both("tx", false))).state, "waiting");
  await assert.rejects(place({ input: "failed", fails: true }));
  work();
  assert.equal(await queue.result(await place({ input: "last", deletes: true })), "last");
  await sim.run(10_000);
  assert.deepEqual(ran.sort(), ["last", "tx", "tx1", "tx2"]);
});

test("the watch of a job ends as soon as the job is deleted", {}, async ({ sim, queue }) => {
  const watch = queue.watch((await queue.add("doomed")).id);
  await queue.delete((await watch.next()).value.id);
  const sinceMs = sim.now;
  await assert.rejects(watch.next(), { code: "not_found" });
  assert.ok(sim.now - sinceMs < 2000);
});
