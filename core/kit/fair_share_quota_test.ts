import assert from "node:assert/strict";
import fc from "fast-check";
import { FairShareQuota } from "./fair_share_quota.ts";

/** Takes one at a time until it is refused. */
function fill(shares: FairShareQuota, holder: string): number {
  while (shares.take(holder));
  return shares.of(holder);
}

Deno.test("one holder gets half of a limit, and whoever comes next finds room", () => {
  const shares = new FairShareQuota(100);
  assert.equal(fill(shares, "greedy"), 50);
  assert.equal(fill(shares, "next"), 25);
  assert.ok(shares.take("last"));
  assert.equal(shares.greatest, "greedy");
});

Deno.test("who holds nothing may take whatever is free, however much it is", () => {
  const shares = new FairShareQuota(100);
  assert.ok(shares.take("one", 100));
  assert.ok(!shares.take("two", 1));
  shares.give("one", 100);
  assert.ok(shares.take("two", 1));
  assert.ok(shares.take("one", 99), "also who held something before");
});

Deno.test("holders come and go by the thousand, and those that hold something are not forgotten", () => {
  const shares = new FairShareQuota(10_000);
  shares.take("lasting", 7);
  for (let i = 0; i < 5000; i++) {
    assert.ok(shares.take(`${i}`, 3));
    shares.give(`${i}`, 3);
  }
  assert.deepEqual([shares.of("lasting"), shares.total, shares.greatest], [7, 7, "lasting"]);
});

Deno.test("holders that come one after the other leave as much free as each has", () => {
  const shares = new FairShareQuota(1000);
  const holders = Array.from({ length: 9 }, (_, i) => `${i}`);
  // Each takes one in turn until nobody gets more.
  while (holders.filter((it) => shares.take(it)).length > 0);
  for (const it of holders) assert.equal(shares.of(it), 100);
  assert.equal(shares.total, 900);
});

Deno.test("what is given back is free again, and the total is the sum of what is held", () => {
  const step = fc.record({
    who: fc.constantFrom("a", "b", "c"),
    amount: fc.integer({ min: 1, max: 40 }),
    take: fc.boolean(),
  });
  fc.assert(fc.property(fc.array(step), (steps) => {
    const shares = new FairShareQuota(100);
    const held = new Map<string, number[]>([["a", []], ["b", []], ["c", []]]);
    for (const { who, amount, take } of steps) {
      const mine = held.get(who)!;
      if (take) {
        if (shares.take(who, amount)) mine.push(amount);
      } else if (mine.length > 0) shares.give(who, mine.pop()!);
      const sums = [...held].map(([, all]) => all.reduce((sum, it) => sum + it, 0));
      assert.equal(shares.total, sums.reduce((sum, it) => sum + it, 0));
      assert.ok(shares.total <= 100);
    }
    for (const [who, all] of held) for (const it of all) shares.give(who, it);
    assert.equal(shares.total, 0);
    assert.ok(shares.take("d", 100));
  }));
});
