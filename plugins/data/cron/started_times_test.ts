import assert from "node:assert/strict";
import { keptSpans, type TimeSpan } from "../../shared/coordination/cron_records.ts";
import { withStarted } from "./started_times.ts";

const everyTen = { after: (ms: number) => ms + 10 };
const spansOf = (times: number[]) =>
  times.reduce<TimeSpan[]>((spans, at) => withStarted(spans, at, everyTen), []);

Deno.test("consecutive times share a span, and spans stay in order", () => {
  assert.deepEqual(spansOf([10, 20, 90, 20, 30, 60]), [[10, 30], [60, 60], [90, 90]]);
});

Deno.test("the spans are bounded, and keep the gap of a clock's jump", () => {
  const afterJump = Array.from({ length: 100 }, (_, index) => 1e6 + 20 * index);
  const spans = spansOf([10, ...afterJump]);
  assert.equal(spans.length, keptSpans);
  assert.deepEqual(spans[0], [10, 10]);
  assert.ok(afterJump.every((at) => spans.some(([first, last]) => first <= at && at <= last)));
});
