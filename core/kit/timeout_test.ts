import assert from "node:assert/strict";
import { anySignal, orAborted, withTimeout } from "./timeout.ts";

Deno.test("whoever waits gets what was promised, or hears why the signal aborted", async () => {
  const { signal } = new AbortController();
  assert.equal(await orAborted(Promise.resolve(1), signal), 1);
  await assert.rejects(orAborted(Promise.reject(new Error("broken")), signal), /broken/);

  const ending = new AbortController();
  const waiting = orAborted(new Promise(() => {}), ending.signal);
  ending.abort(new Error("enough"));
  await assert.rejects(waiting, /enough/);
  await assert.rejects(orAborted(Promise.resolve(1), ending.signal), /enough/);
});

Deno.test("what fails after the signal aborted bothers nobody", async () => {
  const late = Promise.withResolvers<void>();
  await assert.rejects(orAborted(late.promise, AbortSignal.abort(new Error("enough"))), /enough/);
  late.reject(new Error("too late")); // The test would fail by an unhandled rejection.
  await new Promise((next) => setTimeout(next));
});

Deno.test("several signals are one, which aborts with the first of those that there are", () => {
  const [a, b] = [new AbortController(), new AbortController()];
  const both = anySignal(a.signal, undefined, b.signal);
  assert.equal(both.aborted, false);
  b.abort("enough");
  assert.equal(both.reason, "enough");
  assert.equal(anySignal(undefined, a.signal), a.signal);
});

Deno.test("a timeout names its limit in whole milliseconds", async () => {
  const host = {
    after(_ms: number, fire: () => void) {
      fire();
      return new DisposableStack();
    },
  };
  const limit = { host, ms: 4998.6182499999995, what: "b", signal: new AbortController().signal };
  const waiting = withTimeout(limit, (late) => orAborted(new Promise(() => {}), late));
  await assert.rejects(waiting, /within 4999 ms$/);
});
