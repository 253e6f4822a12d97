import assert from "node:assert/strict";
import fc from "fast-check";
import { seeded } from "../../tests/doubles/protocols/common.ts";
import { cheaperOfTwo, costOf, type Exponents, RoundRobin } from "./mod.ts";
import { run, TestServer, testServers } from "../../tests/doubles/protocols/balancing.ts";

const none: Exponents = { connections: 0, latency: 0, load: 0, distance: 0, bandwidth: 0 };
const adaptive: Exponents = { connections: 3, latency: 3, load: 2, distance: 2, bandwidth: 0 };
const server = (given: Partial<TestServer>) => new TestServer("s", { latencyMs: 1, ...given });

Deno.test("costs are in the same order whatever all exponents are multiplied by", () => {
  const some = fc.record({
    inFlight: fc.nat(1000),
    latencyMs: fc.double({ min: 0.1, max: 1e4, noNaN: true }),
    load: fc.double({ min: 0, max: 1, noNaN: true }),
    distance: fc.constantFrom(1, 2, 4),
  }).map(server);
  const tenth = { connections: 0.3, latency: 0.3, load: 0.2, distance: 0.2, bandwidth: 0 };
  fc.assert(fc.property(some, some, (a, b) => {
    const apart = costOf(a, tenth) / costOf(b, tenth);
    if (Math.abs(apart - 1) < 1e-9) return;
    assert.equal(costOf(a, adaptive) < costOf(b, adaptive), apart < 1);
  }));
});

Deno.test("each factor raises the cost by its exponent, and bandwidth lowers it", () => {
  const idle = server({});
  const factor = (given: Partial<TestServer>, exponents: Partial<Exponents>) =>
    costOf(server(given), { ...none, ...exponents }) / costOf(idle, { ...none, ...exponents });
  assert.equal(factor({ inFlight: 3 }, { connections: 2 }), 16);
  assert.equal(factor({ inFlight: 3, weight: 0.5 }, { connections: 1 }), 7);
  assert.equal(factor({ latencyMs: 5 }, { latency: 1 }), 5);
  assert.equal(factor({ load: 1 }, { load: 3 }), 8);
  assert.equal(factor({ distance: 4 }, { distance: 0.5 }), 2);
  assert.equal(factor({ bandwidth: 9 }, { bandwidth: 1 }), 0.1);
  assert.equal(factor({ inFlight: 9, latencyMs: 9, load: 1, distance: 9 }, {}), 1);
});

Deno.test("an idle cluster shares by weight", () => {
  const servers = testServers(5);
  servers[1].weight = 0.5;
  servers[4].weight = 0.1;
  const random = seeded(1);
  const counts = [0, 0, 0, 0, 0];
  const draws = 36_000;
  const exponents = { ...none, connections: 1 };
  for (let i = 0; i < draws; i++) counts[cheaperOfTwo(servers, exponents, random)]++;
  const weights = servers.reduce((sum, it) => sum + it.weight, 0);
  for (const [at, { weight }] of servers.entries()) {
    const expected = draws * weight / weights;
    assert.ok(Math.abs(counts[at] - expected) < 5 * Math.sqrt(expected), `${counts}`);
  }
});

Deno.test("equally fast servers share by weight, however busy they are", () => {
  const tenLight = [1, ...Array(9).fill(0.01)];
  for (const weights of [[1, 0.01], [1, 0.33], [1, 1, 0.5, 0.1], [0.02, 0.01], tenLight]) {
    for (const users of [1, 2, 5, 50]) {
      const random = seeded(7);
      const servers = weights.map((weight) => server({ weight, load: weight / 2 }));
      const open: TestServer[] = [];
      const calls = 10_000;
      for (let call = 0; call < calls; call++) {
        if (open.length === users) open.shift()!.inFlight--;
        const chosen = servers[cheaperOfTwo(servers, adaptive, random)];
        chosen.inFlight++;
        chosen.asked++;
        open.push(chosen);
      }
      const total = weights.reduce((sum, it) => sum + it);
      for (const { weight, asked } of servers) {
        const expected = calls * weight / total;
        const margin = 0.15 * expected + 3 * Math.sqrt(expected);
        assert.ok(Math.abs(asked - expected) < margin, `${weights}, ${users} users: ${asked}`);
      }
    }
  }
});

Deno.test("a heavy server that is slow loses its calls to a light one", () => {
  const servers = [server({ latencyMs: 100 }), server({ latencyMs: 10, weight: 0.01 })];
  const random = seeded(8);
  for (let i = 0; i < 20; i++) assert.equal(cheaperOfTwo(servers, adaptive, random), 1);
});

Deno.test("as many requests as servers leave no server with more than four", () => {
  // With one choice the fullest would have 6 or 7, with two ln ln n / ln 2 + O(1): about 3.
  const servers = testServers(1000);
  const random = seeded(2);
  for (let i = 0; i < 1000; i++) {
    servers[cheaperOfTwo(servers, { ...none, connections: 1 }, random)].inFlight++;
  }
  const fullest = Math.max(...servers.map((it) => it.inFlight));
  assert.ok(fullest <= 4, `${fullest}`);
});

Deno.test("a server of which nothing is known gets one request until it answers", () => {
  const servers = [server({}), server({ latencyMs: 0 })];
  const random = seeded(3);
  assert.equal(cheaperOfTwo(servers, adaptive, random), 1);
  servers[1].inFlight++;
  servers[0].inFlight = 500;
  for (let i = 0; i < 20; i++) assert.equal(cheaperOfTwo(servers, adaptive, random), 0);
});

Deno.test("servers that are nearly as fast as each other share the work", () => {
  const random = seeded(6);
  const servers = [0.3, 0.4, 0.5, 3, 4].map((latencyMs) => server({ latencyMs }));
  const counts = servers.map(() => 0);
  for (let i = 0; i < 5000; i++) counts[cheaperOfTwo(servers, adaptive, random)]++;
  const [fast, , alsoFast, slow, alsoSlow] = counts;
  assert.ok(Math.abs(fast - alsoFast) < 200, `${counts}`);
  assert.ok(Math.abs(slow - alsoSlow) < 100, `${counts}`);
  assert.ok(alsoFast > 3 * slow, `${counts}`);
});

/** The slowest of a hundred, with nine good servers and perhaps one more. */
function ninetyNinth(takes: (random: () => number) => (ms: number) => number, tenth?: object) {
  const random = seeded(4);
  const servers = testServers(9);
  if (tenth !== undefined) servers.push(new TestServer("t", tenth));
  const select = (it: readonly TestServer[]) => cheaperOfTwo(it, adaptive, random);
  const calls = 40_000;
  const everyMs = 1 / (9 * 0.6);
  const times = run(servers, { calls, everyMs, select, random, takes: takes(random) });
  return { ms: times[Math.floor(times.length * 0.99)], share: servers.at(-1)!.asked / calls };
}

Deno.test("one server of ten that takes ten times as long does not show in p99", () => {
  const services = {
    steady: () => (ms: number) => ms,
    exponential: (random: () => number) => (ms: number) => -ms * Math.log(1 - random()),
    bursty: (random: () => number) => (ms: number) => random() < 0.01 ? 30 * ms : 0.7 * ms,
  };
  for (const [name, takes] of Object.entries(services)) {
    const { ms, share } = ninetyNinth(takes, { serviceMs: 10 });
    const without = ninetyNinth(takes).ms;
    assert.ok(ms <= 1.2 * without, `${name}: ${ms} ms, without it ${without}, ${share} of calls`);
  }
});

Deno.test("a server that fails at once gets next to no calls", () => {
  const { share } = ninetyNinth(() => (ms) => ms, { failing: true });
  assert.ok(share < 0.002, `${share}`);
});

Deno.test("in turn, a slow server gets its part and falls behind for ever", () => {
  const turns = new RoundRobin();
  const random = seeded(5);
  const servers = [...testServers(9), new TestServer("t", { serviceMs: 10 })];
  const times = run(servers, {
    calls: 10_000,
    everyMs: 1 / (9 * 0.6),
    select: (it) => turns.next(it),
    random,
  });
  assert.ok(times[9900] > 1000, "what the other tests compare with");
});
