import assert from "node:assert/strict";
import { ChurnMap } from "./churn_map.ts";
import { seeded } from "../tests/doubles/protocols/common.ts";

Deno.test("a churn map holds what a Map holds, in the same order, across renewals", () => {
  const random = seeded(1);
  const [ours, plain] = [new ChurnMap<number, number>(), new Map<number, number>()];
  for (let step = 0; step < 5000; step++) {
    const key = Math.floor(random() * 40);
    const adds = random() < 0.5;
    for (const map of [ours, plain]) adds ? map.set(key, step) : map.delete(key);
    assert.deepEqual([ours.size, ours.has(key), ours.get(key)], [plain.size, adds, plain.get(key)]);
    assert.deepEqual([...ours.values()], [...plain.values()]);
  }
});
