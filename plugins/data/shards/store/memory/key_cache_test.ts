/** The key cache must agree with a scan of the rows, and stay within its budget. */
import assert from "node:assert/strict";
import fc from "fast-check";
import { isBelow } from "../../rows/row_order.ts";
import { KeyCache, KeyCacheBudget } from "./key_cache.ts";

const prefix = "xabcdefe";
const names = ["a", "b", "c"].map((it) => it.repeat(16));

/** Returns a cache over a set of keys, and counts its scans. */
function newCache(budget: KeyCacheBudget) {
  const it = { keys: new Set<string>(), scans: 0 };
  const sorted = (group) =>
    [...it.keys].filter((key) => key.startsWith(group)).sort((a, b) => isBelow(a, b) ? -1 : 1);
  const cache = new KeyCache(budget, ({ after: group }, isBackward) => {
    it.scans++;
    const rows = sorted(group).map((key) => ({ key }));
    return isBackward ? rows.reverse() : rows;
  });
  const write = (key, exists) => {
    if (exists) it.keys.add(key);
    else it.keys.delete(key);
    cache.apply({ key, value: exists ? Uint8Array.of(1) : undefined, due: 0 });
  };
  return Object.assign(it, { family: cache.family(prefix), sorted, write });
}

Deno.test("a cached group has the keys of its rows, through writes and evictions", () => {
  const name = fc.constantFrom(...names);
  const rest = fc.constantFrom("1", "10", "2", "3 a", "\uffff", "\u{10000}");
  const step = fc.oneof(
    fc.record({ name, rest, exists: fc.boolean() }),
    fc.record({ name, isBackward: fc.boolean() }),
  );
  const steps = fc.array(step, { maxLength: 80, size: "max" });
  fc.assert(fc.property(fc.constantFrom(200, 1500, 1e6), steps, (bytes, steps) => {
    const it = newCache(new KeyCacheBudget(bytes));
    for (const { name, rest, exists, isBackward } of steps) {
      if (rest !== undefined) it.write(prefix + name + rest, exists);
      const content = rest === undefined ? it.family.get(name, isBackward) : it.family.peek(name);
      if (content === undefined || content === "large") continue;
      assert.deepEqual(content.map((key) => prefix + name + key), it.sorted(prefix + name));
    }
  }));
});

Deno.test("a group is read once, and is large beyond 128 keys", () => {
  const it = newCache(new KeyCacheBudget(1e6));
  const [name] = names;
  assert.deepEqual(it.family.get(name, false), []);
  for (let at = 0; at < 128; at++) it.write(prefix + name + at, true);
  assert.equal(it.family.get(name, true).length, 128);
  it.write(`${prefix}${name}last`, true);
  assert.deepEqual([it.family.get(name, false), it.scans], ["large", 1]);
});

Deno.test("the copies of a host share one budget, and keep the groups that are in use", () => {
  const budget = new KeyCacheBudget(100_000);
  const busy = newCache(budget);
  const sweeping = newCache(budget);
  const swept = Array.from({ length: 10_000 }, (_, at) => `${at}`.padStart(16));
  for (const name of swept) {
    sweeping.family.get(name, false);
    busy.family.get(names[0], false);
  }
  assert.equal(busy.scans, 1);
  assert.ok(swept.filter((it) => sweeping.family.peek(it)).length <= 100_000 / 96);
});
