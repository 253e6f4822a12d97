import assert from "node:assert/strict";
import { historySchema, maxSampledMethods, maxSamples, Sampler, stepMs } from "./sampler.ts";

function fixture() {
  const clock = { nowMs: 0, offsetMs: 1e12, cpuMs: 0 };
  const methods = new Map<string, { calls: number; errors: number; p99Ms?: number }>();
  const linkBytes = new Map<string, number>();
  const sampler = new Sampler(
    {
      now: () => clock.nowMs,
      wallTime: () => clock.nowMs + clock.offsetMs,
      processorTime: () => clock.cpuMs,
    },
    () => structuredClone({ methods, linkBytes }),
    [],
  );
  const step = (ms = stepMs) => {
    clock.nowMs += ms;
    sampler.sample();
    return sampler.history().samples.at(-1)!;
  };
  return { clock, methods, linkBytes, sampler, step };
}

Deno.test("counters become rates, and a counter reset is not a spike", () => {
  const { clock, methods, linkBytes, step } = fixture();
  methods.set("a/b", { calls: 5000, errors: 50, p99Ms: 3 });
  linkBytes.set("first", 10_000);
  clock.cpuMs = 2500;
  assert.partialDeepStrictEqual(step(), {
    callRate: 1000,
    errorRate: 10,
    byteRate: 2000,
    cpu: 0.5,
    p99Ms: 3,
    methods: [["a/b", 1000]],
  });
  methods.set("a/b", { calls: 10, errors: 0 });
  linkBytes.clear();
  linkBytes.set("second", 500);
  assert.partialDeepStrictEqual(step(), { callRate: 2, errorRate: 0, byteRate: 100, cpu: 0 });
});

Deno.test("a pause leaves a gap, and a clock jump does not", () => {
  const { clock, methods, sampler, step } = fixture();
  step();
  clock.offsetMs -= 3_600_000;
  step();
  methods.set("a/b", { calls: 1e6, errors: 0 });
  step(60_000);
  step();
  const { at, samples } = sampler.history();
  assert.deepEqual(samples.map((it) => [at - it.from, at - it.to, it.callRate]), [
    [75_000, 70_000, 0],
    [70_000, 65_000, 0],
    [5000, 0, 0],
  ]);
});

Deno.test("the history is bounded in samples and in methods", () => {
  const { methods, sampler, step } = fixture();
  for (let round = 1; round <= 2 * maxSamples; round++) {
    for (let i = 1; i <= 100; i++) methods.set(`a/${i}`, { calls: round * i * 5, errors: 0 });
    step();
  }
  const { samples } = historySchema.parse(sampler.history());
  assert.equal(samples.length, maxSamples);
  assert.equal(samples[0].methods.length, maxSampledMethods);
  assert.deepEqual([samples[0].methods[0], samples[0].callRate], [["a/100", 100], 5050]);
});

Deno.test("a method counts as failing from its error until a minute later", () => {
  const { methods, sampler, step } = fixture();
  methods.set("a/b", { calls: 9, errors: 0 });
  step();
  assert.equal(sampler.hasFailedLately("a/b", 0), false);
  methods.set("a/b", { calls: 10, errors: 1 });
  for (let ms = 0; ms <= 60_000; ms += stepMs) {
    assert.equal(sampler.hasFailedLately("a/b", 1), true);
    step();
  }
  assert.equal(sampler.hasFailedLately("a/b", 1), false);
});

Deno.test("the runtime's own services can be failing, but are in no sample", () => {
  const { methods, sampler, step } = fixture();
  methods.set("mycnet.a/b", { calls: 10, errors: 1 });
  assert.partialDeepStrictEqual(step(), { callRate: 0, errorRate: 0 });
  assert.equal(sampler.hasFailedLately("mycnet.a/b", 1), true);
});
