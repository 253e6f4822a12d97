import assert from "node:assert/strict";
import { balancerConformance, candidates } from "../conformance/balancer.ts";
import type { Balancer, Candidate, Selection } from "../../core/contracts/services.ts";
import {
  healthSources,
  type MetricsSource,
  metricsSources,
} from "../../core/contracts/telemetry.ts";
import type { Plugin } from "../../core/kernel/plugin.ts";
import { seeded } from "../../tests/doubles/protocols/common.ts";
import { type StartOptions, startPlugin } from "../../tests/harness/start_plugin.ts";
import adaptive from "./adaptive.ts";
import adaptiveBandwidth from "./adaptive_bandwidth.ts";
import consistentHash from "./consistent_hash.ts";
import latency from "./latency.ts";
import learned from "./learned/plugin.ts";
import leastConnections from "./least_connections.ts";
import load from "./load.ts";
import locality from "./locality.ts";
import operation from "./operation.ts";
import roundRobin from "./round_robin.ts";
import sticky from "./sticky.ts";
import weighted from "./weighted.ts";

const byCost = [adaptive, adaptiveBandwidth, latency, leastConnections, load, locality];
for (const plugin of [...byCost, consistentHash, learned, roundRobin, sticky, weighted]) {
  balancerConformance(plugin);
}
balancerConformance(operation);

type BalancerCase = { plugin: Plugin<Balancer> } & StartOptions;

function startBalancer({ plugin, ...options }: BalancerCase) {
  return startPlugin(plugin, { ...options, host: { random: seeded(1) } });
}

/** How many of so many calls each node gets while nothing changes. */
async function shares(
  subject: BalancerCase,
  nodes: ReturnType<typeof candidates>,
  selection: Selection = { subject: "work" },
): Promise<number[]> {
  await using started = await startBalancer(subject);
  const counts = nodes.map(() => 0);
  for (let call = 0; call < 1200; call++) counts[started.value.select(nodes, selection)]++;
  return counts;
}

Deno.test("each preset minds what it is named after, and nothing of what it is not", async () => {
  const worse = {
    connections: { inFlight: 9 },
    latency: { latencyMs: 50 },
    load: { load: 0.9 },
    distance: { distance: 2 },
    bandwidth: { bandwidth: 1e6 },
  };
  const minds: [Plugin<Balancer>, (keyof typeof worse)[]][] = [
    [leastConnections, ["connections"]],
    [latency, ["connections", "latency"]],
    [load, ["connections", "load"]],
    [locality, ["connections", "distance"]],
    [adaptive, ["connections", "latency", "load", "distance"]],
    [adaptiveBandwidth, ["connections", "latency", "bandwidth"]],
  ];
  for (const [plugin, factors] of minds) {
    for (const [factor, given] of Object.entries(worse)) {
      const nodes = candidates(3);
      Object.assign(nodes[1], given);
      const [, share] = await shares({ plugin }, nodes);
      const what = `${plugin.name}, ${factor}: ${share}`;
      if (!factors.includes(factor as keyof typeof worse)) {
        assert.ok(share > 320 && share < 480, what);
      } else if (factor === "bandwidth") assert.ok(share > 740, what); // More of it is better.
      else assert.equal(share, 0, what); // It loses against each of the others.
    }
  }
});

Deno.test("exponents can be configured", async () => {
  const nodes = candidates(2);
  nodes[0].load = 1;
  assert.deepEqual(await shares({ plugin: adaptive }, nodes), [0, 1200]);
  const [busy] = await shares({ plugin: adaptive, config: { load: 0 } }, nodes);
  assert.ok(busy > 500);
  await assert.rejects(
    startBalancer({ plugin: adaptive, config: { latency: -1 } }),
    /latency/,
  );
});

Deno.test("round robin goes round, weighted goes by weights, each service on its own", async () => {
  const nodes = candidates(3);
  nodes[2].weight = 0.5;
  assert.deepEqual(await shares({ plugin: roundRobin }, nodes), [400, 400, 400]);
  assert.deepEqual(await shares({ plugin: weighted }, nodes), [480, 480, 240]);
  await using started = await startBalancer({ plugin: roundRobin });
  const chosen = ["a", "a", "b", "a", "b"].map((subject) =>
    started.value.select(nodes, { subject })
  );
  assert.deepEqual(chosen, [0, 1, 0, 2, 1]);
});

Deno.test("consistent hash keeps an affinity on one node, and spreads the calls that have none", async () => {
  const nodes = candidates(5);
  const selection = { subject: "work", affinity: "cart 7" };
  const kept = await shares({ plugin: consistentHash }, nodes, selection);
  assert.deepEqual(kept.toSorted((a, b) => b - a), [1200, 0, 0, 0, 0]);
  const spread = await shares({ plugin: consistentHash }, nodes);
  assert.ok(Math.min(...spread) > 180, `${spread}`);
  await using started = await startBalancer({ plugin: consistentHash });
  assert.equal(started.value.among!(selection), "all");
  assert.equal(started.value.among!({ subject: "work" }), "linked");
});

Deno.test("consistent hash bounds a node's load only if a bound is set", async () => {
  const nodes = candidates(3);
  const selection = { subject: "work", affinity: "cart 7" };
  const owner = (await shares({ plugin: consistentHash }, nodes, selection)).indexOf(1200);
  nodes[owner].inFlight = 100;
  for (const [config, kept] of [[{}, 1200], [{ bound: 2 }, 0], [{ leastBound: 50 }, 0]] as const) {
    assert.equal((await shares({ plugin: consistentHash, config }, nodes, selection))[owner], kept);
  }
});

Deno.test("sticky has a node in each destination, and keeps the last when the rules are cleared", async () => {
  await using started = await startBalancer({ plugin: sticky });
  const all = candidates(20);
  const choose = (nodes: readonly Candidate[], group?: string) =>
    nodes[started.value.select(nodes, { subject: "shop", group, affinity: "cart 7" })];
  const first = choose(all);
  const others = all.filter((it) => it !== first);
  const canary = choose(others, "canary");
  assert.equal(choose(all, "default"), first);
  assert.equal(choose(others, "canary"), canary);
  assert.equal(choose(all), canary);
});

Deno.test("operation leaves each method to its balancer, and says which does not run", async () => {
  const entries = [{ plugin: "first", value: { id: "first", select: () => 0 } }, {
    plugin: "last",
    value: { id: "last", select: (all: readonly unknown[]) => all.length - 1, among: () => "all" },
  }];
  const needs = { balancers: { entries: () => entries } };
  const config = { methods: { "shop/buy": "last", "buy": "first" }, otherwise: "first" };
  await using started = await startBalancer({ plugin: operation, config, needs });
  const { value, contributions } = started;
  const choose = (subject: string, method: string) =>
    value.select(candidates(4), { subject, method });
  assert.deepEqual([choose("shop", "buy"), choose("bar", "buy"), choose("bar", "sit")], [3, 0, 0]);
  assert.equal(value.among!({ subject: "shop", method: "buy" }), "all");
  const [health] = contributions.get(healthSources.id) as (() => { reason?: string })[];
  assert.equal(health().reason, undefined);
  entries.pop();
  assert.match(health().reason!, /balancer "last" is not running/);
  assert.ok(choose("shop", "buy") >= 0);
});

Deno.test("sticky keeps an affinity where it is while others come, for an hour, and moves it when its node is lost", async () => {
  let nowMs = 0;
  const host = { random: seeded(1), now: () => nowMs };
  await using started = await startPlugin(sticky, { host });
  const choose = (nodes: ReturnType<typeof candidates>, of = "cart 7") =>
    nodes[started.value.select(nodes, { subject: "shop", affinity: of })].id;
  const all = candidates(20);
  const few = all.slice(0, 10);
  const first = choose(few);
  for (let call = 0; call < 100; call++) assert.equal(choose(all), first);
  const second = choose(all.filter(({ id }) => id !== first));
  assert.notEqual(second, first);
  assert.equal(choose(all), second, "it does not go back");
  nowMs += 3_599_000;
  assert.equal(choose(all), second);
  // Everybody else is idle by now.
  all.find(({ id }) => id === second)!.inFlight = 1000;
  assert.equal(choose(all), second);
  nowMs += 3_600_001;
  assert.notEqual(choose(all), second);
});

for (const plugin of [consistentHash, sticky]) {
  Deno.test(`${plugin.name} spills what is too much for a node, unless the node has room`, async () => {
    let nowMs = 0;
    const host = { random: seeded(1), now: () => nowMs };
    await using started = await startPlugin(plugin, { host, config: { spillAbove: 10 } });
    const nodes = candidates(5);
    const selection = { subject: "shop", affinity: "cart 7" };
    /** Twice as many calls as are too much, for `seconds`: how many each node gets. */
    const calls = (seconds: number) => {
      const counts = nodes.map(() => 0);
      for (let call = 0; call < 20 * seconds; call++) {
        nowMs += 50;
        counts[started.value.select(nodes, selection)]++;
      }
      return counts.filter((it) => it > 0).toSorted((a, b) => b - a);
    };
    for (const node of nodes) node.load = 0.9;
    assert.deepEqual(calls(50), [1000], "not for a minute yet");
    calls(20);
    const [most, ...rest] = calls(50);
    assert.ok(most >= 490 && most <= 510, `${most}`);
    assert.ok(rest.length > 0);
    for (const node of nodes) node.load = 0.5;
    assert.deepEqual(calls(10), [200]);
  });

  Deno.test(`${plugin.name} counts a hot spot once for as long as it spills`, async () => {
    let nowMs = 0;
    const host = { random: seeded(1), now: () => nowMs };
    await using started = await startPlugin(plugin, { host, config: { spillAbove: 10 } });
    const [metrics] = started.contributions.get(metricsSources.id) as MetricsSource[];
    const nodes = candidates(5, { load: 0.9 });
    /** Calls of one affinity, twice as many as are too much for a node, for two minutes. */
    const detected = (affinity: string) => {
      for (let call = 0; call < 2400; call++) {
        nowMs += 50;
        started.value.select(nodes, { subject: "shop", affinity });
      }
      return metrics.read().hotspots_spilled;
    };
    assert.equal(metrics.read().hotspots_spilled, 0);
    assert.equal(detected("cart 7"), 1);
    assert.equal(detected("cart 7"), 1);
    nowMs += 600_000;
    assert.equal(detected("cart 7"), 2);
    nowMs += 600_000;
    assert.equal(detected("cart 8"), 3);
  });
}

Deno.test("consistent hash shares affinities by weight, and moves none for a node that is degraded", async () => {
  await using started = await startPlugin(consistentHash);
  const owners = (first: Partial<Candidate>) => {
    const nodes = candidates(4).map((it, at) => at === 0 ? { ...it, ...first } : it);
    return Array.from(
      { length: 7000 },
      (_, at) => started.value.select(nodes, { subject: "shop", affinity: `cart ${at}` }),
    );
  };
  const alike = owners({});
  const lighter = owners({ weight: 0.5 });
  const kept = lighter.filter((it) => it === 0).length;
  assert.ok(Math.abs(kept - 1000) < 120, `${kept}`);
  assert.ok(lighter.every((it, at) => it === alike[at] || alike[at] === 0), "others keep theirs");
  assert.deepEqual(owners({ weight: 0.5, health: "degraded" }), alike);
});

Deno.test("locality goes by the round trip where places tell nodes not apart, and not by its noise", async () => {
  await using started = await startPlugin(locality, { host: { random: seeded(1) } });
  const toFirst = (...trips: number[]) => {
    const nodes = candidates(2).map((it, at) => ({ ...it, roundTripMs: trips[at] }));
    return Array.from({ length: 200 }, () => started.value.select(nodes, { subject: "shop" }))
      .filter((it) => it === 0).length;
  };
  assert.equal(toFirst(8, 80), 200);
  assert.ok(Math.abs(toFirst(0.2, 1.5) - 100) < 30);
});
