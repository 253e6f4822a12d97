// Work that was never done does not vanish, and its record says why it failed.
import assert from "node:assert/strict";
import { NonRetryableError } from "../../../mod.ts";
import { logged, many, sleep, test } from "./fixture.ts";

const fail = () => Promise.reject(new Error("503"));

test("by default no count deletes failed jobs", { attempts: 1 }, async ({ sim, queue, work }) => {
  work(fail, 500);
  for (let page = 0; page < 11; page++) await queue.addMany(many(1000));
  await sim.run(20_000);
  assert.equal((await queue.status()).counts.failed, 11_000);
});

for (
  const [parts, completed, failed] of [
    [{ keep: { count: 1 } }, 1, 3],
    [{ keep: { count: 0 }, keepFailed: { age: "1d" } }, 0, 3],
    [{ keepFailed: { count: 2 } }, 3, 2],
    [{ keep: { age: "10s" } }, 0, 3],
    [{ keepFailed: { age: "10s" } }, 3, 0],
  ]
) {
  test(`the retention ${JSON.stringify(parts)}`, { ...parts, attempts: 1 }, async (it) => {
    it.work((input) => input < 3 ? fail() : input);
    await it.queue.addMany(many(6));
    await it.sim.run(20_000);
    assert.partialDeepStrictEqual((await it.queue.status()).counts, { completed, failed });
  });
}

test("by default no age deletes failed jobs", { attempts: 1 }, async ({ sim, queue, work }) => {
  work(fail);
  await queue.add(1);
  await sim.run(1000);
  sim.clock("a").step(400 * 86_400_000);
  await sim.run(61_000);
  assert.equal((await queue.status()).counts.failed, 1);
});

const keptForWeek = { attempts: 1, keepFailed: { age: "7d" } };
test("the deletion of failed jobs is logged and counted", keptForWeek, async (it) => {
  const { sim, queue, work } = it;
  work(fail);
  await queue.add(1, { id: "invoice-1" });
  await sim.run(1000);
  sim.clock("a").step(8 * 86_400_000);
  await sim.run(61_000);
  assert.partialDeepStrictEqual(logged(sim, /Failed jobs were deleted/), [
    { queue: "jobs", jobs: 1, ids: "invoice-1" },
  ]);
  assert.equal((await queue.status()).failedDeleted, 1);
});

const endings = {
  "its last attempt": fail,
  "a fatal error": () => Promise.reject(new NonRetryableError("410")),
  "a timeout": () => sleep(60_000),
  "a result that is too large": () => "x".repeat(300_000),
};
for (const [name, handler] of Object.entries(endings)) {
  test(`each job that fails by ${name} is logged`, { attempts: 2, timeout: "1s" }, async (it) => {
    it.work(handler, 3);
    await it.queue.addMany(many(3, (at) => ({ id: `${at}` })));
    await it.sim.run(15_000);
    assert.deepEqual(logged(it.sim, /failed for good/).map(({ id }) => id).sort(), ["0", "1", "2"]);
  });
}

test("a job that fails with its worker is logged", { attempts: 1 }, async (it) => {
  const worker = await it.cluster.add("w", (node) => node.work(it.definition, () => sleep(60_000)));
  const { id } = await it.queue.add(1);
  await it.sim.run(2000);
  worker.crash();
  await it.sim.run(6000);
  assert.partialDeepStrictEqual(logged(it.sim, /failed for good/), [{ id, worker: "w" }]);
});

test("a failure has its causes, and the latest one its stack", { attempts: 2 }, async (it) => {
  it.work(function postWebhook() {
    const refusals = new AggregateError([new RangeError("IPv4"), "IPv6"], "no address answers");
    throw new TypeError("fetch failed ".repeat(1000), { cause: refusals });
  });
  const { id } = await it.queue.add(1);
  await assert.rejects(it.queue.result(id), /fetch failed/);
  const [first, last] = (await it.queue.get(id)).failures;
  const causes = ["AggregateError: no address answers", "RangeError: IPv4", "IPv6"];
  assert.deepEqual([first.causes, last.causes], [causes, causes]);
  assert.equal(first.stack, undefined);
  assert.match(last.stack, /postWebhook[^]*Caused by: AggregateError/);
});

test("an error that is its own cause, or hides it, is recorded", { attempts: 1 }, async (it) => {
  const circular = new Error("circular");
  circular.cause = circular;
  const hidden = Object.defineProperty(new Error("hidden"), "cause", { get: () => assert.fail() });
  let deep = new Error("é".repeat(5000));
  for (let depth = 0; depth < 100; depth++) deep = new Error(deep.message, { cause: deep });
  const errors = [circular, hidden, deep, null];
  it.work((at) => Promise.reject(errors[at]));
  for (const { id } of await it.queue.addMany(many(errors.length))) {
    await assert.rejects(it.queue.result(id, { timeout: "5s" }), { code: "job_failed" });
  }
});
