import fc from "fast-check";
import assert from "node:assert/strict";
import { codeOf } from "../kernel/errors.ts";
import { FakeHost, fakeHost } from "../../tests/doubles/kernel.ts";
import {
  backoffMs,
  CachedClock,
  type Deadline,
  Deadlines,
  LazyTimer,
  repeatEvery,
} from "./time.ts";

Deno.test("deadlines expire in order, never early, at most a bucket late", async () => {
  await fc.assert(
    fc.asyncProperty(
      fc.array(fc.record({ ms: fc.integer({ min: 0, max: 200 }), cancel: fc.boolean() }), {
        maxLength: 40,
      }),
      async (wanted) => {
        const host = new FakeHost();
        using deadlines = new Deadlines(host);
        const start = host.now();
        const fired: number[] = [];
        for (const { ms, cancel } of wanted) {
          const deadline = deadlines.add(ms, () => {
            const late = host.now() - start - ms;
            assert(late >= 0 && late <= 8, `${late} ms late`);
            fired.push(host.now());
          });
          if (cancel) deadline.cancel();
        }
        await host.advance(300);
        assert.equal(fired.length, wanted.filter(({ cancel }) => !cancel).length);
        assert.deepEqual(fired, [...fired].sort((a, b) => a - b));
        assert.equal(deadlines.size, 0);
        assert.equal(host.pendingTimers, 0);
      },
    ),
    { numRuns: 60 },
  );
});

Deno.test("ten thousand requests that are answered in time cost a handful of host timers", async () => {
  const host = new FakeHost();
  using deadlines = new Deadlines(host);
  for (let i = 0; i < 1000; i++) {
    const batch = Array.from({ length: 10 }, () => deadlines.add(5000, () => assert.fail()));
    await host.advance(1);
    for (const deadline of batch) deadline.cancel();
  }
  assert.equal(deadlines.size, 0);
  assert(host.timersSet <= 3, `${host.timersSet} timers`);
});

Deno.test("one expiring deadline may cancel another of the same bucket and add new ones", async () => {
  const host = new FakeHost();
  using deadlines = new Deadlines(host);
  const order: string[] = [];
  let second: Deadline | undefined = undefined;
  deadlines.add(10, () => {
    order.push("first");
    second?.cancel();
    deadlines.add(0, () => order.push("added"));
  });
  second = deadlines.add(10, () => order.push("second"));
  await host.advance(50);
  assert.deepEqual(order, ["first", "added"]);
  assert.equal(deadlines.size, 0);
});

Deno.test("a handler that throws is logged and the others run", async () => {
  const host = new FakeHost();
  using deadlines = new Deadlines(host);
  let ran = false;
  deadlines.add(1, () => {
    throw new Error("bad handler");
  });
  deadlines.add(1, () => ran = true);
  await host.advance(20);
  assert(ran);
  assert.equal(host.lines[0].level, "error");
});

Deno.test("a disposed queue runs nothing, holds no timer and takes no more", async () => {
  const host = new FakeHost();
  const deadlines = new Deadlines(host);
  deadlines.add(10, () => assert.fail("ran after dispose"));
  deadlines[Symbol.dispose]();
  assert.equal(host.pendingTimers, 0);
  await host.advance(100);
  assert.throws(() => deadlines.add(1, () => {}), (error) => codeOf(error) === "closed");
});

Deno.test("a thousand deadlines of one turn cost one reading of the clock", async () => {
  const host = new FakeHost();
  let readings = 0;
  const now = host.now.bind(host);
  host.now = () => (readings++, now());
  using deadlines = new Deadlines(host);
  const all = Array.from({ length: 1000 }, () => deadlines.add(5000, () => assert.fail()));
  all[0].cancel();
  assert.equal(deadlines.size, 999);
  await Promise.resolve();
  assert.equal(deadlines.size, 999);
  assert(readings <= 2, `${readings} readings`);
  for (const deadline of all) deadline.cancel();
  assert.equal(deadlines.size, 0);
});

Deno.test("a queue disposed of in the turn of an addition sets no timer", async () => {
  const host = new FakeHost();
  const deadlines = new Deadlines(host);
  deadlines.add(10, () => assert.fail("ran after dispose"));
  deadlines[Symbol.dispose]();
  await host.advance(100);
  assert.equal(host.timersSet, 0);
});

Deno.test("emptied buckets do not pile up while requests with long deadlines come and go", async () => {
  const host = new FakeHost();
  using deadlines = new Deadlines(host);
  const kept = deadlines.add(3_600_000, () => {});
  for (let i = 0; i < 5000; i++) {
    const deadline = deadlines.add(1_000_000 + i * 8, () => {});
    await Promise.resolve(); // It is in its bucket now.
    deadline.cancel();
  }
  assert.equal(deadlines.size, 1);
  assert(deadlines.buckets <= 130, `${deadlines.buckets} buckets`);
  kept.cancel();
  await host.advance(0);
});

Deno.test("the time stands still within a turn and moves on with the next", async () => {
  let readings = 0;
  let time = 10;
  const clock = new CachedClock({
    now: () => {
      readings++;
      return time;
    },
  });
  assert.equal(clock.now(), 10);
  time = 20;
  assert.equal(clock.now(), 10);
  assert.equal(readings, 1);
  await Promise.resolve();
  assert.equal(clock.now(), 20);
  assert.equal(readings, 2);
});

Deno.test("backoff waits anywhere from its least share of a bound that grows to the cap", () => {
  const config = { initial: 100, factor: 1.5, cap: 5000 };
  const bounds = Array.from({ length: 14 }, (_, i) => Math.round(backoffMs(config, i, 1)));
  assert.deepEqual(bounds.slice(0, 4), [100, 150, 225, 338]);
  assert.deepEqual(bounds.slice(-3), [5000, 5000, 5000]);
  assert.equal(backoffMs(config, 0, 0), 0);
  assert.equal(backoffMs({ ...config, least: 0.5 }, 1, 0), 75);
  assert.equal(backoffMs({ initial: 1, cap: 5000 }, 10_000, 1), 5000);
});

Deno.test("regular work takes up a new period, and ends from within itself", async () => {
  const host = fakeHost();
  const at: number[] = [];
  const work = repeatEvery(host, () => at.length === 0 ? 10 : 100, () => {
    at.push(host.now());
    if (at.length === 3) work[Symbol.dispose]();
  });
  await host.advance(1000);
  assert.deepEqual(at, [10, 20, 120]);
});

Deno.test("slack does not lengthen the period of regular work", async () => {
  const host = fakeHost();
  const after = (ms: number, run: () => void, slackMs = 0) => host.after(ms + slackMs, run);
  const ticks: number[] = [];
  using _timer = repeatEvery({ now: host.now, after }, () => 3000, () => ticks.push(host.now()));
  await host.advance(10_000);
  assert.deepEqual(ticks, [3600, 6600, 9600]);
});

Deno.test("a lazy timer loses its slack when an exact time is asked for, and keeps its time", () => {
  const armed: [number, number?][] = [];
  const after = (delayMs: number, _run: () => void, slackMs?: number) => {
    armed.push([delayMs, slackMs]);
    return new DisposableStack();
  };
  const timer = new LazyTimer({ now: () => 0, after }, () => {});
  timer.by(100, 600);
  timer.by(200, 600);
  timer.by(300);
  timer.by(400, 600);
  assert.deepEqual(armed, [[100, 600], [100, 0]]);
});
