import assert from "node:assert/strict";
import fc from "fast-check";
import { maxSlots, runWeighted } from "./schedule.ts";

Deno.test("every job runs once, in a slot of its own, within the machine's cores", async () => {
  const job = fc.record({ weight: fc.constantFrom(0.125, 0.5, 1, 2, Infinity), turns: fc.nat(9) });
  const jobs = fc.array(job, { maxLength: 60, size: "max" });
  await fc.assert(fc.asyncProperty(jobs, fc.integer({ min: 1, max: 8 }), async (jobs, cores) => {
    const running = new Map();
    const started: unknown[] = [];
    await runWeighted(jobs, cores, async (job, slot) => {
      assert.ok(!running.has(slot) && slot < maxSlots);
      started.push(job);
      running.set(slot, job.weight);
      assert.ok(running.size === 1 || running.values().reduce((a, b) => a + b) <= cores);
      for (let turn = 0; turn < job.turns; turn++) await undefined;
      running.delete(slot);
    });
    assert.deepEqual([started, running.size], [jobs, 0]);
  }));
});

Deno.test("light jobs share a core", async () => {
  const all = Promise.withResolvers<void>();
  await runWeighted(Array(4).fill({ weight: 0.25 }), 1, (_job, slot) => {
    if (slot === 3) all.resolve();
    return all.promise;
  });
});
