import { score } from "@mycnet/protocols/balancing";
import assert from "node:assert/strict";
import { ConcurrencyLimit } from "./concurrency_limit.ts";
import { maxWaiting, ownQuery, QueryAdmission } from "./query_admission.ts";

Deno.test("queueing lowers the limit for a while, and distance does not", () => {
  const limit = new ConcurrencyLimit();
  const full = limit.value;
  for (let at = 0; at < 16; at++) limit.recordSuccess(100, 600, 1000);
  assert.equal(limit.value, full);
  limit.recordSuccess(100, 1600, 1000);
  assert.equal(limit.value, full);
  for (let at = 0; at < 200; at++) limit.recordSuccess(100, 1600, 1000);
  assert.equal(limit.value, 50);
  for (let at = 0; at < full; at++) limit.recordSuccess(limit.value, 600, 1000);
  assert.equal(limit.value, full);
});

Deno.test("queueing in the first answers does not keep the limit high", () => {
  const limit = new ConcurrencyLimit();
  const tookMs = (concurrency) => 10 * concurrency;
  limit.recordSuccess(64, tookMs(64), 1000);
  let wasted = 0;
  for (let at = 0; at < 2000; at++) {
    if (tookMs(limit.value) <= 500) limit.recordSuccess(limit.value, tookMs(limit.value), 1000);
    else {
      limit.recordOverload(limit.value);
      wasted++;
    }
  }
  assert.ok(wasted < 10, `${wasted}`);
});

Deno.test("fast work keeps a short queue, whatever its timeout", () => {
  const limit = new ConcurrencyLimit();
  limit.recordSuccess(1, 1, 30_000);
  for (let at = 0; at < 5000; at++) limit.recordSuccess(limit.value, limit.value, 30_000);
  assert.equal(limit.value, 26);
});

Deno.test("answers from near shards do not keep those from distant ones waiting", () => {
  const limit = new ConcurrencyLimit();
  for (let at = 0; at < 1000; at++) {
    limit.recordSuccess(Math.min(20, limit.value), at % 5 === 0 ? 2 : 250, 500);
  }
  assert.ok(limit.value >= 20, `${limit.value}`);
});

Deno.test("a random mix of near and distant shards is not taken for queueing", () => {
  const limit = new ConcurrencyLimit();
  let admitted = 0;
  for (let at = 0; at < 10_000; at++) {
    const concurrency = Math.min(64, limit.value);
    admitted += concurrency;
    limit.recordSuccess(concurrency, score(at, 0) % 3 === 0 ? 2 : 80, 30_000);
  }
  assert.ok(admitted / 10_000 > 60, `${admitted}`);
});

Deno.test("a caller's waiting queries are bounded, and stalled ones free their slots", async () => {
  const timer = { [Symbol.dispose]() {} };
  let nowMs = 0;
  let fireFirstTimer;
  const after = (_ms, fire) => {
    fireFirstTimer ??= fire;
    return timer;
  };
  // The waiting queries' own timers are set later than the one that notices stalls.
  const admission = new QueryAdmission({ now: () => nowMs, after });
  const request = { kind: "counts", caller: "flood", timeoutMs: 60_000 };
  const stall = () => admission.run(request, () => new Promise(() => {}));
  for (let left = new ConcurrencyLimit().value; left > 0; left--) stall();
  await Promise.resolve();
  for (let left = maxWaiting; left > 0; left--) stall();
  await assert.rejects(stall(), { code: "overloaded" });
  const quiet = admission.run({ ...request, caller: "quiet" }, () => Promise.resolve(1));
  nowMs = 1100;
  fireFirstTimer();
  assert.equal(await quiet, 1);
});

Deno.test("a client begins no listing while its later pages wait, but another does", async () => {
  const timer = () => ({ [Symbol.dispose]() {} });
  const admission = new QueryAdmission({ now: () => 0, after: timer });
  const first = ownQuery("listings", 1000);
  await assert.rejects(admission.run(first, () => Promise.reject({ code: "overloaded" })));
  const later = ownQuery("listings", 1000, undefined, true);
  const quiet = { ...first, client: "quiet" };
  const order = [];
  await Promise.all(
    [later, later, first, ...Array(20).fill(later), quiet].map((it) =>
      admission.run(it, () => Promise.resolve(order.push(it)))
    ),
  );
  assert.equal(order.at(-1), first);
  assert.ok(order.indexOf(quiet) < 6);
});

Deno.test("a query is refused after its plugin has stopped", async () => {
  const admission = new QueryAdmission({ now: () => 0 });
  admission[Symbol.dispose]();
  const refused = admission.run(ownQuery("counts", 1000), () => assert.fail("it has run"));
  await assert.rejects(refused, { code: "closed", message: /stopping/ });
});
