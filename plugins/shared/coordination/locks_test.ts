import assert from "node:assert/strict";
import { type FakeHost, fakeHost } from "../../../tests/doubles/kernel.ts";
import { FakeGroup, ttlMs } from "../../../tests/doubles/coordination.ts";
import { type LockSetup, takeLock } from "./locks.ts";
import type { LockOptions } from "../../../core/contracts/locks.ts";

/** Nodes of one cluster that take one lock. */
function cluster() {
  const host = Object.assign(fakeHost(), { id: () => `${count++}` });
  let count = 0;
  const group = new FakeGroup(host);
  const node = (owner: string) => {
    const engine = group.node(owner);
    const setup: LockSetup = { host, engine, owner };
    return { engine, take: (options?: LockOptions) => takeLock(setup, "invoice", options) };
  };
  return { host, group, a: node("a"), b: node("b"), c: node("c") };
}

/** What a promise has come to by now. */
async function settled<T>(host: FakeHost, promise: Promise<T>): Promise<T | "pending"> {
  let result: T | "pending" = "pending";
  promise.then((it) => result = it, () => {});
  await host.advance(0);
  return result;
}

Deno.test("a lock is held by one at a time, in the order in which they came, with rising epochs", async () => {
  const { host, a, b, c } = cluster();
  const first = await a.take();
  const [second, third] = [b.take(), c.take()];
  assert.equal(await settled(host, second), "pending");
  assert.equal(first.held, true);
  await first.release();
  assert.equal(first.held, false);
  assert.equal(first.signal.aborted, true);
  assert.equal(await settled(host, third), "pending");
  await (await second).release();
  const epochs = [first, await second, await third].map((it) => it.epoch);
  assert.deepEqual(epochs, epochs.toSorted((x, y) => x - y));
  assert.equal(new Set(epochs).size, 3);
});

Deno.test("whoever does not get it in time is told who holds it, and is in nobody's way", async () => {
  const { host, group, a, b } = cluster();
  const first = await a.take();
  await assert.rejects(b.take({ wait: 0 }), {
    code: "lock_held",
    message: /"invoice" is held by "a"/,
  });
  const late = assert.rejects(b.take({ wait: "5s" }), { code: "lock_held" });
  await host.advance(5000);
  await late;
  await host.advance(0);
  assert.equal(group.state.list("lock/invoice").length, 1);
  await first.release();
  await using _next = await b.take({ wait: 0 });
});

Deno.test("whoever gives up waiting gets his own reason, and is in nobody's way", async () => {
  const { host, group, a, b } = cluster();
  await using _first = await a.take();
  const given = new AbortController();
  const waiting = assert.rejects(b.take({ signal: given.signal }), /enough/);
  await host.advance(100);
  given.abort(new Error("enough"));
  await waiting;
  await host.advance(0);
  assert.equal(group.state.list("lock/invoice").length, 1);
});

Deno.test("a holder that is cut off knows that it may have lost the lock before the next one has it", async () => {
  const { host, a, b } = cluster();
  const first = await a.take();
  const second = b.take();
  a.engine.cut();
  let lostAt = 0;
  first.signal.addEventListener("abort", () => lostAt = host.now());
  let takenAt = 0;
  void second.then(() => takenAt = host.now());
  await host.advance(ttlMs + 1);
  assert.equal(first.held, false);
  assert.equal(first.signal.reason.code, "lease_lost");
  assert.ok(lostAt > 0 && lostAt < takenAt, `${lostAt} < ${takenAt}`);
  assert.ok((await second).epoch > first.epoch);
  await first.release();
  assert.equal((await second).held, true);
});

Deno.test("letting go of a lock while cut off ends no later than its lease", async () => {
  const { host, a } = cluster();
  const lock = await a.take();
  a.engine.cut();
  const released = lock.release().then(() => "released");
  assert.equal(await settled(host, released), "pending");
  await host.advance(ttlMs);
  assert.equal(await released, "released");
});

Deno.test("a node that waits and loses its lease stands in line again", async () => {
  const { host, a, b, c } = cluster();
  const first = await a.take();
  const second = b.take();
  await host.advance(0);
  b.engine.end();
  await host.advance(0);
  const third = c.take();
  await host.advance(0);
  await first.release();
  assert.equal(await settled(host, third), "pending");
  await (await second).release();
  await (await third).release();
});

Deno.test("whoever keeps his place in line over a lost lease holds a record that proves it", async () => {
  const { host, group, a, b } = cluster();
  const first = await a.take();
  const second = b.take();
  await host.advance(1);
  b.engine.forget();
  await host.advance(1000);
  await first.release();
  const { record, epoch } = await second;
  assert.equal(group.state.get(record.table, record.key)!.revision, record.revision);
  assert.ok(epoch > first.epoch);
});

Deno.test("a lock is said to be held whatever its holder has written of himself", async () => {
  const { a, b } = cluster();
  const value = new Uint8Array([0xc1]);
  await a.engine.commit({ then: [{ table: "lock/invoice", key: "k", value, bound: true }] });
  await assert.rejects(b.take({ wait: 0 }), { code: "lock_held" });
});

Deno.test("a lock that was lost while its answer was on the way is not handed out", async () => {
  const { a } = cluster();
  a.engine.beforeNextAnswer = () => a.engine.end();
  assert.equal((await a.take()).held, true);
});

Deno.test("a lock that was asked for without a majority leaves nothing that goes on trying", async () => {
  const { host, a } = cluster();
  a.engine.cut();
  await assert.rejects(a.take(), { code: "no_quorum" });
  await host.advance(60_000);
  assert.deepEqual(host.lines, []);
});

Deno.test("the signal of a lock that was lost has aborted, also when it is first asked for then", async () => {
  const { host, a } = cluster();
  const lock = await a.take();
  a.engine.cut();
  await host.advance(ttlMs);
  assert.equal(lock.held, false);
  await lock.release();
  assert.equal(lock.signal.reason.code, "lease_lost");
});

Deno.test("the waiters of a node share one watch, and get the lock in order", async () => {
  const { host, group, a, b } = cluster();
  const first = await a.take();
  const order: number[] = [];
  const waits = Array.from({ length: 20 }, async (_, i) => {
    await host.sleep(i);
    await using _lock = await (i % 2 === 0 ? a : b).take();
    order.push(i);
  });
  await host.advance(100);
  assert.equal(group.watchers.size, 2);
  await first.release();
  await Promise.all(waits);
  assert.deepEqual(order, [...waits.keys()]);
  await host.advance(0);
  assert.equal(group.watchers.size, 0);
});

Deno.test("a waiter is not taken for gone while the shared watch lags behind its write", async () => {
  const { host, group, a, b } = cluster();
  const first = await a.take();
  const second = b.take();
  await host.advance(0);
  const tell = group.tell.bind(group);
  const delayed: Parameters<typeof tell>[0][] = [];
  group.tell = (change) => assert.ok(delayed.push(change) < 5, "the waiter writes again");
  const third = b.take();
  assert.equal(await settled(host, third), "pending");
  assert.equal(delayed.length, 1);
  (group.tell = tell)(delayed[0]);
  await first.release();
  assert.equal(await settled(host, third), "pending");
  await (await second).release();
  assert.equal((await third).held, true);
});

Deno.test("a node that waits in vain for a lock that it holds is told so", async () => {
  const { host, group, a } = cluster();
  await using _first = await a.take();
  const own = { code: "lock_held", message: /held by "a", which is this node$/ };
  await assert.rejects(a.take({ wait: 0 }), own);
  await Promise.all([assert.rejects(a.take({ wait: "1s" }), own), host.advance(1000)]);

  const giveUp = new AbortController();
  host.after(100, () => giveUp.abort(new Error("enough")));
  await Promise.all([
    assert.rejects(a.take({ signal: giveUp.signal }), /enough/),
    host.advance(100),
  ]);
  assert.match(host.lines.at(-1)!.message, /this node already holds/);

  const restarted = { host, engine: group.node("a"), owner: "a" };
  await assert.rejects(takeLock(restarted, "invoice", { wait: 0 }), { message: /held by "a"$/ });
});
