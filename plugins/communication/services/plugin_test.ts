import assert from "node:assert/strict";
import { Removals } from "@mycnet/protocols/removals";
import { z } from "zod";
import { identity } from "../../../core/contracts/identity.ts";
import { type Settings, settings } from "../../../core/contracts/node.ts";
import { peers } from "../../../core/contracts/peers.ts";
import { services } from "../../../core/contracts/services.ts";
import { healthSources, metricsSources } from "../../../core/contracts/telemetry.ts";
import { type Transport, transport } from "../../../core/contracts/transport.ts";
import type { Host } from "../../../core/kernel/host.ts";
import { Kernel } from "../../../core/kernel/kernel.ts";
import { capability, definePlugin, live, providePlugin } from "../../../core/kernel/plugin.ts";
import latentPlugin from "../../spores/latent.ts";
import sporesPlugin from "../../spores/plugin.ts";
import policyPlugin from "../../cluster/identity/policy.ts";
import { cluster, FakeNetwork, server } from "../../../tests/doubles/services.ts";
import { defineService } from "../../../service.ts";
import servicesPlugin from "./plugin.ts";

const greeter = defineService("greeter", {
  version: 1,
  methods: { hello: { input: z.string(), output: z.string() } },
});

/** A kernel with the plugin over fake peers, and what it needs to be declared. */
function declared(host: Host) {
  const network = new FakeNetwork();
  const node = network.add("a");
  const { self } = node.peers;
  // The fake node's own layer goes, so that the plugin's takes its place.
  const free = node.layer[Symbol.asyncDispose]();
  node.latent[Symbol.dispose]();
  network.nodes.delete("a");
  const id = {
    self,
    credentials: undefined,
    onCredentials: () => ({ [Symbol.dispose]: () => {} }),
    surpass: () => false,
    removals: new Removals(),
    sign: () => ({ signature: new Uint8Array(0), chain: [] }),
    verify: () => ({ ok: true, principal: undefined }) as const,
  };
  const listening = definePlugin<Transport, { address: string }, Record<never, never>>({
    name: "fake_transport",
    summary: "Only says where it listens.",
    provides: transport,
    needs: {},
    config: z.strictObject({ address: z.string() }),
    setup: ({ config }) => ({
      id: "fake",
      scheme: "fake",
      addresses: [config.address],
      dial: () => Promise.reject(new Error("not here")),
      accept: () => ({ [Symbol.dispose]: () => {} }),
    }),
  });
  const peersEntry = { id: "peers", plugin: providePlugin("peers", peers, node.peers), config: {} };
  const identityEntry = {
    id: "identity",
    plugin: providePlugin("identity", identity, id),
    config: {},
  };
  const place = { id: "a", stateDir: "no such folder" } as Settings;
  const settingsEntry = {
    id: "settings",
    plugin: providePlugin("settings", settings, place),
    config: {},
  };
  const entries = (services: Record<string, unknown>, address?: string) => [
    settingsEntry,
    peersEntry,
    identityEntry,
    { id: "policy", plugin: policyPlugin, config: {} },
    { id: "spores", plugin: sporesPlugin, config: {} },
    { id: "latent", plugin: latentPlugin, config: {} },
    { id: "services", plugin: servicesPlugin, config: services },
    ...(address === undefined ? [] : [{ id: "fake", plugin: listening, config: { address } }]),
  ];
  return { network, free, entries, peers: node.peers, kernel: new Kernel(host) };
}

Deno.test("the plugin provides the whole layer, and says where others reach the node", async () => {
  const { network, free, entries, kernel, peers } = declared(new FakeNetwork().clock);
  await using _ = network;
  await free;
  await using running = kernel;
  peers.addresses = ["fake://here:1"];
  await running.apply(entries({}, "fake://any:1"));
  const layer = running.get(services);
  assert.deepEqual(layer.records()[0].addresses, ["fake://here:1"]);
  peers.addresses = ["fake://there:2"];
  await running.apply(entries({}, "fake://any:2"));
  assert.equal(running.get(services), layer);
  assert.deepEqual(layer.records()[0].addresses, ["fake://there:2"]);
  peers.addresses = [];
  await running.apply(entries({}));
  assert.deepEqual(layer.records()[0].addresses, []);
});

Deno.test("every setting changes while services are being served", async () => {
  const { network, free, entries, kernel } = declared(new FakeNetwork().clock);
  await using _ = network;
  await free;
  await using running = kernel;
  await running.apply(entries({ maxConcurrentCalls: 1 }));
  const layer = running.get(services);
  const gate = Promise.withResolvers<string>();
  layer.serve(greeter, { hello: () => gate.promise });
  const client = layer.client(greeter);
  const first = client.hello("1");
  const refused = await client.hello("2", { attempts: 1 }).catch((it) => it);
  assert.equal(refused.code, "overloaded");
  await running.apply(entries({ maxConcurrentCalls: 2 }));
  assert.equal(running.get(services), layer);
  const second = client.hello("3");
  gate.resolve("done");
  assert.deepEqual(await Promise.all([first, second]), ["done", "done"]);
  await running.apply(entries({ maxConcurrentCalls: 2, resultTtl: "1m" }));
  assert.equal(running.get(services), layer);
});

Deno.test("the plugin reports its health and its metrics", async () => {
  const { network, free, entries, kernel } = declared(new FakeNetwork().clock);
  await using _ = network;
  await free;
  await using running = kernel;
  const seen: Record<string, number> = {};
  const reader = definePlugin({
    name: "reader",
    summary: "Reads what others contribute.",
    provides: capability<() => readonly string[]>("reader"),
    needs: {
      health: live(healthSources),
      metrics: live(metricsSources),
    },
    config: z.strictObject({}),
    setup: ({ needs }) => () => {
      for (const { read } of needs.metrics) Object.assign(seen, read());
      return [...needs.health].map((it) => it().status);
    },
  });
  await running.apply([...entries({}), { id: "reader", plugin: reader, config: {} }]);
  const layer = running.get(services);
  layer.serve(greeter, { hello: (it) => it });
  await layer.client(greeter).hello("x");
  assert.deepEqual(running.get(capability<() => readonly string[]>("reader"))(), [
    "healthy",
    "healthy",
    "healthy",
    "healthy",
    "healthy",
    "healthy",
  ]);
  assert.equal(seen.calls_made, 1);
  assert.equal(seen.calls_served, 1);
  assert.equal(seen.calls_retried, 0);
  assert.equal(seen.directory_records, 1);
});

Deno.test("a configuration that makes no sense is refused, naming the field", () => {
  const message = (config: unknown) => {
    const parsed = servicesPlugin.parse(config);
    return parsed.ok ? "" : parsed.issues.map((it) => `${it.path.join(".")} ${it.message}`).join();
  };
  assert.equal(message({}), "");
  assert.match(message({ maxConcurrentCalls: 0 }), /maxConcurrentCalls/);
  assert.match(message({ drainTimeout: "soon" }), /drainTimeout.*"5s"/);
  assert.match(message({ maxConcurentCalls: 5 }), /maxConcurentCalls/);
});

Deno.test("whoever waits for a service hears of it at once, or at the end of the time", async () => {
  const { network, caller, nodes: [one] } = cluster(1);
  await using _network = network;
  const outcomes: string[] = [];
  const wait = (name: string, timeoutMs: number, signal?: AbortSignal) =>
    caller.layer.appears("work", { timeoutMs, ...(signal && { signal }) })
      .then((found) => outcomes.push(`${name} ${found}`));
  const abort = new AbortController();
  wait("short", 100);
  wait("aborted", 1000, abort.signal);
  wait("long", 1000);
  wait("none", 0);
  abort.abort();
  await network.clock.advance(150);
  assert.deepEqual(outcomes, ["none false", "aborted false", "short false"]);
  server(one);
  await network.settle();
  assert.deepEqual(outcomes.slice(3), ["long true"]);
  await wait("late", 1000);
  assert.equal(outcomes.at(-1), "late true");
  const [{ name }] = caller.layer.list()[0].service.methods;
  assert.equal(await caller.layer.appears("work", { timeoutMs: 0, method: name }), true);
  assert.equal(await caller.layer.appears("work", { timeoutMs: 0, method: "absent" }), false);
});
