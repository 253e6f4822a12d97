import assert from "node:assert/strict";
import { Random } from "../../../../../simulator/random.ts";
import { RowCache } from "./row_cache.ts";

const rowOf = (key, length, fill = 1) => ({
  key,
  value: new Uint8Array(length).fill(fill),
  due: 0,
});

Deno.test("the row cache returns the latest version of a row or nothing", () => {
  for (let seed = 1; seed <= 20; seed++) {
    const random = new Random(seed);
    const maxBytes = random.pick([1000, 5003, 70_000]);
    const cache = new RowCache(maxBytes);
    const owners = [cache.newOwner(), cache.newOwner()];
    const models = new Map(owners.map((it) => [it, new Map()]));
    let hits = 0;
    for (let step = 0; step < 3000; step++) {
      const owner = random.pick(owners);
      const model = models.get(owner);
      const key = random.pick(['"', '"\ud800', '"\ufffd', "e"]) + random.below(maxBytes >> 8);
      const action = random.below(10);
      if (action === 0) {
        cache.delete(owner, key);
        model.delete(key);
      } else if (action < 5) {
        const length = random.below(random.chance(0.02) ? maxBytes >> 1 : 100);
        const row = action === 1 ? { key, value: undefined, due: 0 } : rowOf(key, length, step);
        cache.set(owner, row);
        model.set(key, row);
        if (length < 100) assert.deepEqual(cache.get(owner, key), row);
      } else {
        const found = cache.get(owner, key);
        if (found === undefined) continue;
        assert.deepEqual(found, model.get(key));
        hits++;
      }
    }
    assert.ok(hits > 50);
    for (const [owner, model] of models) {
      const sessions = [...model.keys()].filter((it) => it[0] === '"' && cache.hasValue(owner, it));
      assert.equal(cache.countRecords(owner), sessions.length);
    }
  }
});

Deno.test("the row cache keeps rows that are used, and stays within its limit", () => {
  const cache = new RowCache(1_000_000);
  const owner = cache.newOwner();
  cache.set(owner, rowOf('"used"', 200));
  cache.set(owner, rowOf('"idle"', 200));
  for (let at = 0; at < 20_000; at++) {
    cache.set(owner, rowOf(`"${at}"`, 200));
    if (at % 500 === 0) assert.ok(cache.touch(owner, '"used"'));
  }
  assert.ok(!cache.touch(owner, '"idle"'));
  assert.ok(cache.countRecords(owner) > 4000);
  assert.ok(cache.countRecords(owner) < 5000);
});

Deno.test("a value from the row cache does not change with its row", () => {
  const cache = new RowCache(10_000);
  cache.set(1, rowOf("a", 100, 1));
  const before = cache.get(1, "a");
  cache.set(1, rowOf("a", 100, 2));
  assert.deepEqual(before, rowOf("a", 100, 1));
});
