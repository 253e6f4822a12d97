// Nodes with random sets of plugins either work beside default nodes, or name the missing plugin.
import assert from "node:assert/strict";
import { z } from "zod";
import {
  defineQueue,
  defineService,
  defineSession,
  defineTopic,
  defineWorkflow,
} from "../../mod.ts";
import { table } from "../../plugins/catalog/table.ts";
import { simulatedNode } from "../../simulation.ts";
import { scenario } from "./harness.ts";

/** These need a server, a port or a folder of this machine, or replace a simulated part. */
const unsimulated = [
  ...["identity", "static", "memory", "tcp", "quic", "dns", "etcd", "consul", "kubernetes"],
  ...["etcd-coordination", "kubernetes-join", "volume-join", "seed", "vm", "partition"],
  ...["admin", "http-gateway", "graphql", "public-gateway", "probes", "tls"],
];
const candidates = Object.keys(table).filter((it) => !unsimulated.includes(it));
const configs = { swim: { insecure: true }, replication: { tracking: "comparison" } };
const seeds = ["a:7000", "b:7000", "c:7000"];
const types = ["sclerotia", "rhizomorph", "hyphae"];

const number = { input: z.int(), output: z.int() };
const echoOf = (node) => defineService(`echo-${node}`, { version: 1, methods: { echo: number } });
const counter = defineSession("counter", {
  version: 1,
  shards: 2,
  state: z.object({ count: z.int() }),
  methods: { add: number },
});
const doubles = defineQueue("doubles", { version: 1, input: z.int(), output: z.int() });
const triples = defineWorkflow("triples", { version: 1, shards: 1, ...number });

/** What a program can do, by the plugin that it needs. */
const uses = {
  async "services"(node, other) {
    assert.equal(await node.client(echoOf("a")).echo(1), 1);
    if (node.id.startsWith("hyphae")) return; // The default policy lets it only call.
    node.serve(echoOf(node.id), { echo: (it) => it });
    assert.equal(await other.client(echoOf(node.id)).echo(2), 2);
  },
  async "mycnet.topics"(node, other) {
    const topic = defineTopic("seen.{by}", z.int());
    const seen = Promise.withResolvers();
    await using _subscription = await node.subscribe(topic, { by: node.id }, seen.resolve);
    await other.publish(topic, { by: node.id }, 1);
    assert.equal(await seen.promise, 1);
  },
  async "mycnet.locks"(node) {
    await using _lock = await node.lock(node.id);
  },
  async "mycnet.stores"(node, other) {
    await other.store("flags", z.int()).set(node.id, 1);
    assert.equal(await node.store("flags", z.int()).get(node.id), 1);
  },
  async "sessions"(node) {
    assert.equal(await node.session(counter, node.id).add(1), 1);
    assert.equal(await node.transaction((tx) => tx.session(counter, node.id).add(1)), 2);
  },
  async "mycnet.queues"(node) {
    const job = await node.queue(doubles).add(2);
    assert.equal(await node.queue(doubles).result(job.id), 4);
  },
  async "mycnet.workflows"(node) {
    await node.workflow(triples, node.id).start(2);
    assert.equal(await node.workflow(triples, node.id).result(), 6);
  },
};

async function startDefaults(sim) {
  const plugins = { static: { seeds }, raft: true, swim: configs.swim };
  const nodes = [];
  for (const name of "abc") {
    const { value: node } = await sim.node(name, simulatedNode({ plugins }));
    node.serve(echoOf(name), { echo: (it) => it });
    node.host(counter, { create: () => ({ count: 0 }), add: (n, { state }) => state.count += n });
    node.host(triples, (n) => 3 * n);
    node.work(doubles, (n) => 2 * n);
    nodes.push(node);
  }
  await sim.run(15_000);
  return nodes;
}

function drawPlugins(random) {
  const plugins = {};
  const share = random.pick([0.03, 0.1, 0.4]);
  for (const name of candidates) {
    if (random.chance(share)) plugins[name] = configs[name] ?? {};
    else if (random.chance(0.02)) plugins[name] = false;
  }
  return plugins;
}

/** Asserts that an error names a plugin that is absent, and the line that brings it back. */
function assertNamesPlugin(error, plugins, running = []) {
  const [, name] = /^(?:Add|Remove) "([^"]+)"/.exec(error.remedy) ??
    /^mycnet\.plugins\.(\S+): cannot be disabled/.exec(error.message) ?? [];
  if (name === undefined) throw error;
  assert.ok(!plugins[name] && !running.includes(name), `${name} runs: ${error.message}`);
}

scenario(
  "a node with any set of plugins works or names one",
  { seeds: 10, runs: 1 },
  async (sim) => {
    const defaults = await startDefaults(sim);
    const started = [];
    for (const type of [...types, ...types]) {
      const name = `${type}-${sim.nodes.length}`;
      const plugins = drawPlugins(sim.random);
      const options = {
        defaults: false,
        node: { type },
        plugins: { ...plugins, static: { seeds } },
      };
      await sim.node(name, simulatedNode(options)).then(
        (it) => started.push({ node: it.value, plugins }),
        (error) => assertNamesPlugin(error, plugins),
      );
    }
    await sim.run(20_000);
    for (const { node, plugins } of started) {
      const running = node.plugins().map((it) => it.id);
      const isWhole = !Object.values(plugins).includes(false);
      for (const [plugin, use] of Object.entries(uses)) {
        await use(node, defaults[0]).catch((error) => {
          error.message += ` (${plugin} on ${node.id} with ${JSON.stringify(plugins)})`;
          if (isWhole && running.includes(plugin)) throw error;
          assertNamesPlugin(error, plugins, running);
        });
      }
    }
    await sim.run(70_000);
    for (const { node, plugins } of [...defaults.map((node) => ({ node })), ...started]) {
      const namesDisabled = (reason) =>
        plugins?.[/"([^"]+)" is not running/.exec(reason)?.[1]] === false;
      const reasons = node.health().reasons.filter((it) => !namesDisabled(it));
      assert.deepEqual(reasons, [], `${node.id} with ${JSON.stringify(plugins)}`);
      // Without gossip, a node that was never linked stays "joining".
      const failed = node.members().filter((it) => !["alive", "joining"].includes(it.state));
      assert.deepEqual(failed.map((it) => it.id), [], node.id);
    }
  },
);
