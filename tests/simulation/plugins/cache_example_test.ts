// What examples/cache does beyond the suite of promises: refreshes, policy, health and settings.
import assert from "node:assert/strict";
import { z } from "zod";
import { caches, defineCache } from "../../../examples/cache/api.ts";
import plugin from "../../../examples/cache/plugin.ts";
import type { Node } from "../../../mod.ts";
import { admin } from "../../../plugin.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";

const options = { seeds: 1, runs: 1, stopNodes: false };
const token = "0123456789abcdef-test";
const rates = defineCache("rates", {
  version: 1,
  input: z.string(),
  value: z.int(),
  key: (currency) => currency,
});

function cacheEntry(refreshAfter: string) {
  const config = { caches: { rates: { refreshAfter, expireAfter: "5m" } }, maxRefreshes: 1 };
  return { use: plugin, config };
}

/** Three servers and a client. A load takes 2 s, and returns its number. */
async function start(sim: Simulation) {
  const origin = { loads: 0, fault: undefined as (() => Promise<void>) | undefined };
  const load = async () => {
    const number = ++origin.loads;
    await origin.fault?.();
    await new Promise((resolve) => setTimeout(resolve, 2000));
    return number;
  };
  const names = ["a", "b", "c"];
  const plugins = {
    static: { seeds: names.map((name) => `${name}:7000`) },
    file: {},
    admin: { listen: false, token },
    cache: cacheEntry("10s"),
  };
  const servers: SimNode<Node>[] = [];
  for (const name of names) {
    const boot = simulatedNode({ plugins: { ...plugins, raft: { bootstrap: name === "a" } } });
    const server = await sim.node(name, async (host, context) => {
      const node = await boot(host, context);
      node.with(caches, (it) => it.serve(rates, load));
      return node;
    });
    servers.push(server);
  }
  const bootClient = simulatedNode({ node: { type: "hyphae" }, plugins: { ...plugins, raft: {} } });
  const client = await sim.node("client", bootClient);
  await sim.run(20_000);
  const get = (currency = "EUR") => sim.track("get", client.value.get(caches).get(rates, currency));
  const reasons = () => servers.flatMap((it) => it.value.health().reasons).join("\n");
  return { origin, servers, client, get, reasons };
}

scenario("callers share one load, and get the old value during a refresh", options, async (sim) => {
  const { origin, servers, get } = await start(sim);
  const all = servers.map((it) => it.value.get(caches).get(rates, "EUR"));
  assert.deepEqual(await sim.track("gets", Promise.all(all)), [1, 1, 1]);
  await sim.run(10_000);
  assert.deepEqual([await get(), await get()], [1, 1]);
  await sim.run(3000);
  assert.equal(await get(), 2);
  assert.equal(origin.loads, 2);

  const headers = { authorization: `Bearer ${token}` };
  const totals: Record<string, number> = {};
  for (const server of servers) {
    const request = new Request("http://localhost/metrics", { headers });
    const response = await sim.track("metrics", server.value.get(admin).fetch(request));
    const samples = /^cache_gets_total\{cache="rates",result="(\w+)"\} (\d+)$/gm;
    for (const [, result, count] of (await response.text()).matchAll(samples)) {
      totals[result] = (totals[result] ?? 0) + Number(count);
    }
  }
  assert.deepEqual(totals, { fresh: 3, stale: 2, miss: 1 });
});

scenario("a refresh does not bring back an entry that was invalidated", options, async (sim) => {
  const { client, get } = await start(sim);
  await get();
  await sim.run(10_000);
  await get();
  await sim.track("invalidate", client.value.get(caches).invalidate(rates, "EUR"));
  await sim.run(3000);
  assert.equal(await get(), 3);
});

extendedScenario(
  "a refresh is stored although all nodes stop while it runs",
  options,
  async (sim) => {
    const { servers, get } = await start(sim);
    await get();
    await sim.run(10_000);
    await get();
    await Promise.all(servers.map((it) => it.stop()));
    await Promise.all(servers.map((it) => it.start()));
    await sim.run(20_000);
    assert.equal(await get(), 2);
  },
);

extendedScenario(
  "new settings apply at once, and spare a running refresh",
  options,
  async (sim) => {
    const { origin, servers, get } = await start(sim);
    await get();
    await sim.run(10_000);
    await get();
    for (const { value: node } of servers) {
      await sim.track("reload", node.reconfigure({ plugins: { cache: cacheEntry("1m") } }));
    }
    await sim.run(30_000);
    assert.equal(await get(), 2);
    assert.equal(origin.loads, 2);
  },
);

scenario("health names a refresh that hangs, until the origin is back", options, async (sim) => {
  const { origin, get, reasons } = await start(sim);
  await get();
  await sim.run(10_000);
  origin.fault = () => new Promise(() => {});
  assert.equal(await get(), 1);
  await sim.run(6000);
  assert.match(reasons(), /"rates" returns old values.*timed out/);
  origin.fault = undefined;
  await get();
  await sim.run(60_000);
  assert.equal(reasons(), "");
  assert.equal(await get(), 3);
});

scenario("a client can neither set a value nor read beyond its keys", options, async (sim) => {
  const { servers, client, get } = await start(sim);
  const entry = client.value.session(rates.type, "EUR");
  const replaced = sim.track("replace", entry.replace({ id: "any", value: 0 }));
  await assert.rejects(replaced, { code: "permission_denied" });

  const policy = { allow: [{ nodes: ["client"], only: true, call: ["cache.rates/get:EUR"] }] };
  for (const { value: node } of servers) {
    await sim.track("reload", node.reconfigure({ plugins: { policy } }));
  }
  assert.equal(await get("EUR"), 1);
  await assert.rejects(get("USD"), { code: "permission_denied" });
  await assert.rejects(sim.track("get", entry.get("USD")), { code: "invalid_argument" });
});
