import assert from "node:assert/strict";
import fc from "fast-check";
import { maxSlots, runWeighted } from "./schedule.ts";

Deno.test("every job runs once, in a slot of its own, within the machine's cores", async () => {
  const job = fc.record({
    weight: fc.constantFrom(0.125, 0.5, 1, 2, Infinity),
    seconds: fc.nat(9),
  });
  const jobs = fc.array(job, { maxLength: 60, size: "max" });
  await fc.assert(fc.asyncProperty(jobs, fc.integer({ min: 1, max: 8 }), async (jobs, cores) => {
    const running = new Map();
    const started: unknown[] = [];
    await runWeighted(jobs, cores, async (job, slot) => {
      assert.ok(!running.has(slot) && slot < maxSlots);
      started.push(job);
      running.set(slot, job.weight);
      assert.ok(running.size === 1 || running.values().reduce((a, b) => a + b) <= cores);
      for (let turn = 0; turn < job.seconds; turn++) await undefined;
      running.delete(slot);
    });
    assert.deepEqual([started.length, running.size], [jobs.length, 0]);
    assert.ok(jobs.every((it) => started.includes(it)));
  }));
});

Deno.test("light jobs share a core", async () => {
  const all = Promise.withResolvers<void>();
  await runWeighted(Array(4).fill({ weight: 0.25, seconds: 1 }), 1, (_job, slot) => {
    if (slot === 3) all.resolve();
    return all.promise;
  });
});

Deno.test("heavy jobs start first, then long ones, and a light one fills the gap", async () => {
  const jobs = [
    { name: "short", weight: 1, seconds: 2 },
    { name: "light", weight: 0.5, seconds: 1 },
    { name: "long", weight: 1, seconds: 9 },
    { name: "heavy", weight: 1.5, seconds: 1 },
  ];
  const started = [];
  await runWeighted(jobs, 2, ({ name }) => Promise.resolve(void started.push(name)));
  assert.deepEqual(started, ["heavy", "light", "long", "short"]);
});
