import assert from "node:assert/strict";
import fc from "fast-check";
import { IntervalTree } from "./intervals.ts";

const point = fc.string({ unit: fc.constantFrom(..."abc"), maxLength: 3 });

Deno.test("an interval tree finds exactly the intervals around a point", () => {
  fc.assert(fc.property(fc.array(fc.record({ after: point, before: point })), point, (all, at) => {
    const found = new Set();
    new IntervalTree(all).forEachAround(at, (it) => found.add(it));
    assert.deepEqual(found, new Set(all.filter((it) => it.after < at && at < it.before)));
  }));
});
