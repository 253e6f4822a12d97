// Reloads each setting of the schema on all nodes at once, under load.
import assert from "node:assert/strict";
import { z } from "zod";
import { sameRaw, withValue } from "../../../core/kernel/config.ts";
import { capability, definePlugin } from "../../../core/kernel/plugin.ts";
import { defineQueue, defineService, defineSession } from "../../../mod.ts";
import { catalog } from "../../../plugins/catalog/mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1 } as const;
const counter = defineSession("counter", {
  version: 1,
  shards: 2,
  durability: "memory",
  state: z.int(),
  methods: { add: { input: z.int(), output: z.int() } },
});
const jobs = defineQueue("jobs", { version: 1, input: z.int() });
const clock = defineService("clock", {
  version: 1,
  methods: {
    ticks: { input: z.void(), stream: z.int(), endless: true },
    wait: { input: z.int(), output: z.void() },
  },
});
const broken = definePlugin({
  name: "broken",
  summary: "Fails to start.",
  provides: capability("broken"),
  needs: {},
  config: z.strictObject({}),
  setup: () => Promise.reject(new Error("broken")),
});
const seeds = { static: { seeds: ["a:7000"] } };
const base = {
  ...seeds,
  identity: { insecure: true, folder: false },
  swim: { insecure: true },
};

/** Values to try for a field, those closest to its default first. */
function candidates(schema): unknown[] {
  const usual = schema.default;
  return [
    ...typeof usual === "number" ? [usual + 1, usual - 1, usual * 0.9] : [],
    ...typeof usual === "string" ? [usual.replace(/^\d+/, (it) => `${it}.5`)] : [],
    ...schema.enum ?? [],
    ...[true, false, "0.0.0.0:7001", "7s", "4Gi", 100_000, 1400, 3, 0.5],
    ...[["a:7000", "b:7000"], ["zstd"], { colour: "red" }, [], {}],
  ];
}

/** Yields the path and a valid new value of each field below `schema`. */
function* changesOf(plugin, config, schema = plugin.schema(), path = []) {
  for (const [key, field] of Object.entries(schema.properties ?? {})) {
    const at = [...path, key];
    if (field.properties) yield* changesOf(plugin, config, field, at);
    const value = candidates(field).find((it) => {
      const parsed = plugin.parse(withValue(config, at, it));
      return parsed.ok && !sameRaw(parsed.value, plugin.parse(config).value);
    });
    if (value !== undefined) yield [at, value];
  }
}

/** Yields a change of each node setting and plugin option, and the removal of each plugin. */
async function* changes(node) {
  const ofNode = catalog.settings.schema().properties.node;
  yield* changesOf(catalog.settings, { baseDir: "/" }, ofNode, ["node"]);
  yield [["profiles", "sclerotia-sclerotia", "compression"], "high"];
  yield [["plugins", "sticky"], {}];
  for (const { id } of node.plugins().filter((it) => it.id in catalog.builtIns)) {
    const { default: plugin } = await catalog.builtIns[id]();
    for (const [path, value] of changesOf(plugin, base[id] ?? {})) {
      yield [["plugins", id, ...path], value];
    }
    yield [["plugins", id], false];
  }
}

/** These ask for an outage in this cluster, or name a real folder. */
const excluded = [
  "plugins.replication-log.minDatacenters",
  "plugins.mycnet.backups.folder",
  "plugins.files.root",
];

function serveClock(sim, node): void {
  node.serve(clock, {
    async *ticks() {
      for (let tick = 0;; tick++) yield await sim.run(200).then(() => tick);
    },
    wait: (ms) => sim.run(ms),
  });
}

extendedScenario("no reload loses state, fails a call or ends a watch", once, async (sim) => {
  const nodes = [];
  for (const name of "abc") {
    const { value } = await sim.node(name, simulatedNode({ plugins: { ...base, raft: true } }));
    value.host(counter, { create: () => 0, add: (step, context) => context.state += step });
    value.work(jobs, () => {});
    nodes.push(value);
  }
  const [a, b, c] = nodes;
  serveClock(sim, a);
  await sim.run(15_000);
  await using lock = await c.lock("held");
  await b.store("counts", z.int()).set("key", 0);
  const watch = c.store("counts", z.int()).watch("key")[Symbol.asyncIterator]();
  await watch.next();
  const ticks = b.client(clock).ticks()[Symbol.asyncIterator]();
  let count = 0;
  const use = async () => {
    count++;
    const [sum] = await Promise.all([
      a.session(counter, "key").add(1),
      b.store("counts", z.int()).set("key", count),
      c.queue(jobs).add(count),
    ]);
    assert.equal(sum, count);
    assert.equal((await watch.next()).value.value, count);
    assert.equal((await ticks.next()).value, count - 1);
    assert.equal(lock.signal.aborted, false);
  };
  const reload = (config) => Promise.allSettled(nodes.map((it) => it.reconfigure(config)));
  const outcomes = new Map();
  for await (const [path, value] of changes(a)) {
    const key = path.join(".");
    if (excluded.includes(key)) continue;
    const config = withValue({ plugins: base }, path, value);
    try {
      const [refused] = await Promise.all([
        reload(withValue(config, ["plugins", "broken"], { use: broken })),
        use(),
      ]);
      assert.ok(refused.every((it) => it.status === "rejected"));
      const [[{ value: report }]] = await Promise.all([reload(config), use()]);
      outcomes.set(key, report?.pending.map((it) => it.key));
    } catch (cause) {
      throw new Error(`${key} = ${JSON.stringify(value)}: ${cause.message}`, { cause });
    }
  }
  await reload({});
  await use();
  await Promise.all([watch.return(), ticks.return()]);
  assert.equal(a.health().pendingRestart, undefined);
  assert.ok(outcomes.size > 150, `only ${outcomes.size} settings`);
  for (const key of ["node.bindAddress", "node.stateDir", "plugins.tls", "plugins.sessions"]) {
    assert.deepEqual(outcomes.get(key), [key]);
  }
  for (const key of ["node.connectionTimeout", "node.maxConnections", "plugins.sticky"]) {
    assert.deepEqual(outcomes.get(key), [], key);
  }
});

async function startPair(sim) {
  const start = (name) => sim.node(name, simulatedNode({ plugins: { ...seeds, raft: true } }));
  const nodes = [(await start("a")).value, (await start("b")).value];
  serveClock(sim, nodes[0]);
  await sim.run(10_000);
  return nodes;
}

async function pendingOf(node, config): Promise<string[]> {
  return (await node.reconfigure(config)).pending.map((it) => it.key);
}

const moved = { node: { bindAddress: "0.0.0.0:7001" } };

scenario("a change waits during a long call, and is live on an idle node", once, async (sim) => {
  const [a, b] = await startPair(sim);
  const call = b.client(clock).wait(20_000, { timeout: "1m" });
  await sim.run(100);
  for (const node of [a, b]) assert.deepEqual(await pendingOf(node, moved), ["node.bindAddress"]);
  await call;
  for (const node of [a, b]) assert.deepEqual(await pendingOf(node, moved), []);
  assert.deepEqual(a.addresses, ["tls://a:7001"]);
});

scenario("a change waits during a request of the application", once, async (sim) => {
  const [a, b] = await startPair(sim);
  a.handle("custom.slow", (it) => sim.run(20_000).then(() => it));
  const request = b.request("a", "custom.slow", new Uint8Array(1), { timeout: "1m" });
  await sim.run(100);
  for (const node of [a, b]) assert.deepEqual(await pendingOf(node, moved), ["node.bindAddress"]);
  await request;
  for (const node of [a, b]) assert.deepEqual(await pendingOf(node, moved), []);
});

scenario("a restart of a transport fails no short call", once, async (sim) => {
  const [a, b] = await startPair(sim);
  await b.client(clock).wait(200);
  const call = b.client(clock).wait(200);
  await sim.run(100);
  assert.deepEqual(await pendingOf(a, { plugins: { tls: { bindAddress: "0.0.0.0:7000" } } }), []);
  await call;
  await b.client(clock).wait(200);
});

scenario("a voter keeps the data of other nodes, and its advertised port", once, async (sim) => {
  const [a, b] = await startPair(sim);
  await b.store("counts", z.int()).set("key", 1);
  const node = { ...moved.node, advertiseAddress: "a:7001", rack: "r2" };
  assert.deepEqual(await pendingOf(a, { node }), ["node.bindAddress", "node.advertiseAddress"]);
  assert.deepEqual([a.self.rack, a.addresses], ["r2", ["tls://a:7000"]]);
});
