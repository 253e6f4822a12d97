import assert from "node:assert/strict";
import { TimeSlicer } from "./time_slicer.ts";

/** Notes each piece of work by its caller, and each turn of the event loop as a space. */
function recorded() {
  const seen = { nowMs: 0, order: "" };
  const barrier = () => Promise.resolve(void (seen.order += " "));
  const after = () => new DisposableStack();
  const slicer = new TimeSlicer({ now: () => seen.nowMs, barrier, after });
  const work = (caller: string) =>
    slicer.run({ caller }, () => {
      seen.nowMs++;
      seen.order += caller;
    });
  return { seen, work };
}

Deno.test("a burst runs in slices, which callers share", async () => {
  const { seen, work } = recorded();
  await Promise.all(Array.from(`${"a".repeat(16)}bb`, work));
  assert.deepEqual(seen.order.split(/ +/), ["a".repeat(10), "abab", "aaaa"]);
});

Deno.test("work that takes half of the time never waits", () => {
  const { seen, work } = recorded();
  for (; seen.nowMs < 100; seen.nowMs++) work("a");
  assert.equal(seen.order, "a".repeat(50));
});
