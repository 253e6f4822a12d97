import assert from "node:assert/strict";
import { nextTick } from "node:process";
import { microtasksEnded } from "./microtasks.ts";

/** Starts a long chain of microtasks, and returns whether the wait has outlasted it. */
async function outlastsChain(): Promise<boolean> {
  let hasEnded = false;
  void (async () => {
    for (let turn = 0; turn < 100; turn++) await null;
    hasEnded = true;
  })();
  await microtasksEnded();
  return hasEnded;
}

Deno.test("each of several waits outlasts the microtasks that were started before it", async () => {
  const inTick = new Promise((resolve) => nextTick(() => resolve(outlastsChain())));
  const inMicrotask = Promise.resolve().then(outlastsChain);
  const all = await Promise.all([inTick, inMicrotask, outlastsChain(), outlastsChain()]);
  assert.deepEqual(all, [true, true, true, true]);
});
