import assert from "node:assert/strict";
import fc from "fast-check";
import { TopicCounters } from "./counters.ts";
import { MemoryBudget } from "./memory_budget.ts";
import { SendQueue } from "./send_queue.ts";

const sizes = fc.constantFrom(4, 20_000, 60_000);
const step = fc.oneof(
  { weight: 6, arbitrary: fc.record({ push: fc.constantFrom("a", "b", "c"), bytes: sizes }) },
  { weight: 2, arbitrary: fc.constant({ take: true }) },
  fc.record({ shrinkTo: fc.constantFrom(0, 30_000, 100_000) }),
);

Deno.test("each topic's values leave in order, with a gap between those around a loss", () => {
  const property = fc.property(fc.array(step, { maxLength: 60, size: "max" }), (steps) => {
    const budget = new MemoryBudget();
    const queue = new SendQueue(new TopicCounters(), budget);
    const pushed = { a: 0, b: 0, c: 0 };
    const seen = { a: [0], b: [0], c: [0] };
    const take = () => {
      const { batch, lost } = queue.take();
      for (const topic of lost) seen[topic].push("gap");
      batch.forEach(({ subject: [topic], bytes }) => seen[topic].push(bytes[0]));
    };
    for (const { push: topic, bytes, shrinkTo } of steps) {
      if (topic) {
        queue.push({ subject: [topic], bytes: new Uint8Array(bytes).fill(++pushed[topic]) });
      } else if (shrinkTo === undefined) take();
      else queue.shrinkTo(shrinkTo);
    }
    while (!queue.isEmpty) take();
    for (const [topic, arrivals] of Object.entries(seen)) {
      let last = 0;
      for (const [at, it] of [...arrivals, pushed[topic] + 1].entries()) {
        if (at === 0 || it === "gap") continue;
        assert.ok(it === last + 1 || (it > last && arrivals[at - 1] === "gap"), `${arrivals}`);
        last = it;
      }
    }
    assert.deepEqual([queue.bytes, budget.usedBytes], [0, 0]);
  });
  fc.assert(property, { numRuns: 500 });
});

Deno.test("small values of several topics keep their order, in one batch", () => {
  const queue = new SendQueue(new TopicCounters(), new MemoryBudget());
  for (const topic of "abcab") queue.push({ subject: [topic], bytes: Uint8Array.of(1) });
  let order = "";
  queue.take().batch.forEach(({ subject }) => order += subject[0]);
  assert.deepEqual([order, queue.isEmpty], ["abcab", true]);
});
