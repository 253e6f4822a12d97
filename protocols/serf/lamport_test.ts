import fc from "fast-check";
import assert from "node:assert/strict";
import { LamportBuffer, LamportClock, maxTime } from "./lamport.ts";

Deno.test("a clock is ahead of all that it has seen and never goes back", () => {
  fc.assert(fc.property(fc.array(fc.nat(1_000_000)), (times) => {
    const clock = new LamportClock();
    let highest = 0;
    for (const time of times) {
      const before = clock.time;
      clock.witness(time);
      highest = Math.max(highest, time);
      assert.ok(clock.time > highest && clock.time >= before);
    }
  }));
});

Deno.test("a tick gives the time that it was and moves on by one", () => {
  const clock = new LamportClock();
  assert.deepEqual([clock.tick(), clock.tick(), clock.time], [1, 2, 3]);
});

Deno.test("a time too far ahead is not believed, and the largest of all never", () => {
  const clock = new LamportClock(100);
  assert.equal(clock.admits(110, 10), true);
  assert.equal(clock.admits(111, 10), false);
  for (const forged of [maxTime, 2 ** 53, 2 ** 64, Infinity, NaN, -1]) {
    assert.equal(clock.admits(forged, Infinity), false, String(forged));
  }
});

Deno.test("at its end a clock stands still instead of losing count", () => {
  const clock = new LamportClock(maxTime - 1);
  clock.tick();
  clock.tick();
  assert.equal(clock.time, maxTime);
  clock.witness(maxTime);
  assert.equal(clock.time, maxTime);
});

const same = (a: number, b: number) => a === b;

Deno.test("an item is new once, and old when it falls out of the ring", () => {
  const recent = new LamportBuffer<number>(4, 100, same);
  assert.equal(recent.add(10, 1, 11), "new");
  assert.equal(recent.add(10, 1, 11), "seen");
  assert.equal(recent.add(10, 2, 11), "new");
  assert.equal(recent.add(14, 1, 15), "new");
  assert.equal(recent.add(10, 3, 15), "old");
  assert.equal(recent.add(11, 3, 15), "new");
  assert.deepEqual([...recent.all()].map(({ time }) => time).sort(), [11, 14]);
  assert.equal(recent.size, 2);
});

Deno.test("what lies before a minimum is old", () => {
  const recent = new LamportBuffer<number>(8, 100, same, 5);
  assert.equal(recent.add(4, 1, 5), "old");
  assert.equal(recent.add(5, 1, 6), "new");
  recent.ignoreBefore(7);
  recent.ignoreBefore(6);
  assert.equal(recent.add(6, 1, 8), "old");
});

Deno.test("whatever comes, no more is held than allowed and nothing is new twice", () => {
  const arrivals = fc.array(fc.tuple(fc.nat(40), fc.nat(5)), { maxLength: 200 });
  fc.assert(fc.property(arrivals, fc.integer({ min: 1, max: 12 }), (items, most) => {
    const recent = new LamportBuffer<number>(8, most, same);
    const told = new Set<string>();
    let clock = 1;
    for (const [time, item] of items) {
      clock = Math.max(clock, time + 1);
      if (recent.add(time, item, clock) === "new") {
        assert.equal(told.has(`${time}/${item}`), false);
        told.add(`${time}/${item}`);
      }
      assert.ok(recent.size <= most);
      let held = 0;
      for (const slot of recent.all()) held += slot.items.length;
      assert.equal(held, recent.size);
    }
  }));
});
