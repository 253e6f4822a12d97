import assert from "node:assert/strict";
import { TermWait } from "./term_wait.ts";

function fixture() {
  const pending = new Set();
  const add = (ms, expire) => {
    const deadline = { ms, expire, cancel: () => pending.delete(deadline) };
    pending.add(deadline);
    return deadline;
  };
  return { wait: new TermWait({ add }), pending };
}

Deno.test("calls wait for a term in their order, but not for one that has ended", async () => {
  const { wait, pending } = fixture();
  const order = [];
  const calls = [1, 2, 3].map((it) => wait.until(5, 10_000).then(() => order.push(it)));
  wait.handleStart(5);
  await Promise.all(calls);
  assert.deepEqual(order, [1, 2, 3]);
  assert.equal(pending.size, 0);
  assert.equal(wait.until(5, 10_000), undefined);
  assert.ok(wait.until(6, 10_000));
});

Deno.test("a call waits for a term only for a part of its time", async () => {
  const { wait, pending } = fixture();
  const calls = [wait.until(1, 400), wait.until(1, Infinity)];
  assert.deepEqual(Array.from(pending, (it) => it.ms), [100, 1000]);
  for (const it of pending) it.expire();
  await Promise.all(calls);
});
