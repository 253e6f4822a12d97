import assert from "node:assert/strict";
import fc from "fast-check";
import type { AttemptOutcome, Candidate } from "../../../core/contracts/services.ts";
import { seeded } from "../../../tests/doubles/protocols/common.ts";
import { startPlugin } from "../../../tests/harness/start_plugin.ts";
import { callsPerTrial, LearnedChooser, maxServers, maxTrials } from "./chooser.ts";
import { LatencyModel, sizeFeature, toLog, toMs } from "./model.ts";
import plugin, { maxMethods } from "./plugin.ts";

function server(at: number, given: Partial<Candidate> = {}): Candidate {
  const idle = { inFlight: 0, latencyMs: 1, load: 0, distance: 1, bandwidth: 0, weight: 1 };
  return { id: `s${at}`, health: "healthy", roundTripMs: 1, ...idle, ...given };
}

const three = [server(0), server(1), server(2)];
const answer = (tookMs: number): AttemptOutcome => ({ status: "answered", tookMs });
const firstIsFast = (at: number): AttemptOutcome => answer(at === 0 ? 2 : 20);

/** Makes calls one after the other, and returns how many each server got. */
function call(
  chooser: LearnedChooser,
  calls: number,
  outcome: (at: number) => AttemptOutcome,
  servers: readonly Candidate[] = three,
): number[] {
  const random = seeded(1);
  const counts = servers.map(() => 0);
  for (let made = 0; made < calls; made++) {
    const at = chooser.choose(servers, 100, random);
    counts[at]++;
    chooser.observe(servers[at], 100)(outcome(at));
  }
  return counts;
}

function trained(outcome: (at: number) => AttemptOutcome): LearnedChooser {
  const chooser = new LearnedChooser();
  call(chooser, 1000, outcome);
  return chooser;
}

Deno.test("the model learns the effects of size, queue and load, and stays stable", () => {
  const random = seeded(1);
  const model = new LatencyModel();
  // A long run of equal samples must not wind up the filter.
  for (let at = 0; at < 200_000; at++) model.learn({ size: 1.5, inFlight: 1, load: 0.5 }, toLog(9));
  for (let at = 0; at < 3000; at++) {
    const [bytes, inFlight, load] = [64 * 4096 ** random(), Math.floor(3 * random()), random()];
    const ms = (2 + bytes / 1000) * Math.sqrt(1 + inFlight) * (1 + load);
    const features = { size: sizeFeature(bytes), inFlight, load };
    const ratio = toMs(model.predict(features)) / ms;
    if (at > 2000) assert.ok(ratio > 0.8 && ratio < 1.25, `${ratio}`);
    model.learn(features, toLog(ms));
  }
});

Deno.test("any outcomes leave choices valid and predictions finite", () => {
  const step = fc.record({
    bytes: fc.nat(),
    inFlight: fc.nat(10_000),
    load: fc.double({ min: 0, max: 1, noNaN: true }),
    status: fc.constantFrom("answered", "failed", "inconclusive"),
    tookMs: fc.double({ min: 0, max: 1e8, noNaN: true }),
  });
  fc.assert(fc.property(fc.array(step, { maxLength: 300, size: "max" }), (steps) => {
    const chooser = new LearnedChooser();
    const random = seeded(1);
    for (const { bytes, inFlight, load, ...outcome } of steps) {
      const servers = [server(0, { inFlight, load }), server(1)];
      const chosen = servers[chooser.choose(servers, bytes, random)];
      chooser.observe(chosen, bytes)(outcome);
      assert.ok(Number.isFinite(chooser.predictMs(chosen, bytes) ?? 0));
    }
  }));
});

Deno.test("every slow server gets trials, within one budget for all", () => {
  const slowMs = fc.array(fc.integer({ min: 10, max: 5000 }), { minLength: 1, maxLength: 10 });
  fc.assert(
    fc.property(slowMs, (slow) => {
      const ms = [2, ...slow];
      const servers = ms.map((_, at) => server(at));
      const chooser = new LearnedChooser();
      call(chooser, 500, (at) => answer(ms[at]), servers);
      const counts = call(chooser, 3000, (at) => answer(ms[at]), servers);
      assert.ok(3000 - counts[0] <= 3000 / callsPerTrial + maxTrials, `${counts}`);
      assert.ok(!counts.includes(0), `${counts}`);
    }),
    { numRuns: 20 },
  );
});

Deno.test("a server that slows down loses its calls, and regains them when it recovers", () => {
  const chooser = trained(firstIsFast);
  assert.ok(call(chooser, 1000, (at) => answer(at === 0 ? 200 : 20))[0] < 40);
  call(chooser, 2 * callsPerTrial, firstIsFast);
  assert.ok(call(chooser, 1000, firstIsFast)[0] > 980);
});

Deno.test("one pause does not cost a server its calls", () => {
  const chooser = trained(() => answer(5));
  chooser.observe(three[0], 100)(answer(5000));
  assert.ok(call(chooser, 300, () => answer(5))[0] > 70);
});

Deno.test("a server that fails fast does not look fast, and returns once it works", () => {
  for (const chooser of [new LearnedChooser(), trained(firstIsFast)]) {
    const failing = (at: number): AttemptOutcome =>
      at ? answer(20) : { status: "failed", tookMs: 0 };
    call(chooser, 20, failing);
    assert.equal(chooser.predictMs(three[0], 100), undefined);
    // Routing raises the `latencyMs` of a server that fails.
    assert.equal(call(chooser, 1000, failing, three.with(0, server(0, { latencyMs: 99 })))[0], 0);
    call(chooser, 2000, firstIsFast);
    assert.ok(call(chooser, 1000, firstIsFast)[0] > 980);
  }
});

Deno.test("an inconclusive attempt can raise a prediction, but not lower it", () => {
  const chooser = trained(() => answer(5));
  const before = chooser.predictMs(three[0], 100)!;
  chooser.observe(three[0], 100)({ status: "inconclusive", tookMs: 0 });
  assert.equal(chooser.predictMs(three[0], 100), before);
  chooser.observe(three[0], 100)({ status: "inconclusive", tookMs: 50 });
  assert.ok(chooser.predictMs(three[0], 100)! > before);
});

Deno.test("a server that hangs loses its calls before any of them ends", () => {
  const chooser = trained(firstIsFast);
  for (let at = 0; at < 500; at++) chooser.observe(server(0, { inFlight: at % 3 }), 100)(answer(2));
  const servers = three.with(0, server(0, { inFlight: 100 }));
  assert.equal(call(chooser, 100, firstIsFast, servers)[0], 0);
});

Deno.test("equally fast servers share calls by weight", () => {
  const servers = [server(0), server(1, { weight: 0.5 })];
  const [heavy] = call(new LearnedChooser(), 3000, () => answer(5), servers);
  assert.ok(heavy > 1900 && heavy < 2100, `${heavy}`);
});

Deno.test("the least recently used servers and methods are forgotten", async () => {
  await using started = await startPlugin(plugin, {});
  const { observeAttempt: observe, predictLatency: predict } = started.value;
  const limits: [number, (at: number) => Parameters<NonNullable<typeof predict>>][] = [
    [maxServers, (at) => [server(at), { subject: "work" }]],
    [maxMethods, (at) => [server(0), { subject: "work", method: `m${at}` }]],
  ];
  for (const [limit, args] of limits) {
    for (let at = 0; at <= limit; at++) {
      for (let sample = 0; sample < 3; sample++) observe!(...args(at))!(answer(5));
    }
    assert.equal(predict!(...args(0)), undefined);
    assert.equal(Math.round(predict!(...args(1))!), 5);
  }
});
