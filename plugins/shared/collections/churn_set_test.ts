import assert from "node:assert/strict";
import { ChurnSet } from "./churn_set.ts";

Deno.test("a set keeps its values and their order through many renewals", () => {
  const set = new ChurnSet<number>();
  for (let value = 0; value < 1000; value++) {
    set.add(value);
    assert.equal(set.delete(value - 3), value >= 3);
  }
  assert.deepEqual([...set], [997, 998, 999]);
  assert.equal(set.size, 3);
});
