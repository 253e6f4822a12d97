import assert from "node:assert/strict";
import { setImmediate } from "node:timers/promises";
import { forEachConcurrently } from "./concurrency.ts";

Deno.test("work stays within its limit, and has ended when the first error is thrown", async () => {
  let [running, most, started] = [0, 0, 0];
  const done = forEachConcurrently(Array(100).keys(), 3, async (item) => {
    started++;
    most = Math.max(most, ++running);
    await setImmediate();
    running--;
    if (item >= 5) throw new Error(`item ${item}`);
  });
  await assert.rejects(done, /item 5/);
  assert.deepEqual([running, most], [0, 3]);
  assert.ok(started <= 8, `${started}`);
});
