// The promises of topics, between whole nodes.
import assert from "node:assert/strict";
import { z } from "zod";
import { topics } from "../../../core/mod.ts";
import { defineTopic, type Node, type NodeOptions, type TopicGap } from "../../../mod.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { lossy, scenario } from "../harness.ts";

const once = { seeds: 1 };
const reading = defineTopic("reading.{site}.{device}", z.object({ n: z.int() }));
const d7 = { site: "ams", device: "d7" };
const client = { type: "hyphae", bindAddress: false } as const;
const range = (length: number, from = 0) => Array.from({ length }, (_, at) => from + at);
const metric = (node: Node, name: string) => node.metrics().communication[`topic_${name}`];

function program(node: NodeOptions["node"] = {}, plugins: NodeOptions["plugins"] = {}) {
  return simulatedNode({ node, plugins: { static: { seeds: ["hub:7000"] }, ...plugins } });
}

async function start(sim: Simulation, name: string, ...options: Parameters<typeof program>) {
  return (await sim.node(name, program(...options))).value;
}

/** Subscribes, and records the numbers and gaps in the order of their arrival. */
async function listen(node: Node, params = {}) {
  const seen: (number | TopicGap)[] = [];
  const onGap = (gap: TopicGap) => seen.push(gap);
  const subscription = await node.subscribe(reading, params, ({ n }) => seen.push(n), { onGap });
  return { seen, subscription };
}

async function publish(node: Node, numbers: readonly number[], params = d7) {
  for (const n of numbers) await node.publish(reading, params, { n });
}

scenario("values arrive once, in order and as they were at the call", { seeds: 3 }, async (sim) => {
  const hub = await start(sim, "hub");
  const worker = await start(sim, "worker", { type: "rhizomorph" });
  const script = await start(sim, "script", client);
  const all = await Promise.all([hub, worker, worker, script].map((it) => listen(it)));
  const value = { n: 0 };
  for (; value.n < 3000; value.n++) void hub.publish(reading, d7, value);
  await sim.run(3000);
  for (const { seen } of all) assert.deepEqual(seen, range(3000));
  assert.equal(metric(hub, "values_sent"), 6000, "one copy for each node");
  assert.equal(metric(worker, "values_delivered"), 6000);
});

scenario("a subscription holds at once, also without a link", { seeds: 3 }, async (sim) => {
  await start(sim, "hub");
  const [a, b] = [await start(sim, "a"), await start(sim, "b")];
  const script = await start(sim, "script", client);
  for (const node of [a, script]) await publish(node, [-1]);
  await sim.run(3000);
  for (const site of ["ams", "*", "a.b", ""]) {
    const { seen, subscription } = await listen(b, { site });
    await publish(a, [1], { site, device: "x" });
    await publish(script, [1], { site, device: "x" });
    await publish(a, [2], { site: "other", device: site });
    await sim.run(500);
    assert.deepEqual(seen, [1, 1]);
    await subscription[Symbol.asyncDispose]();
  }
  await sim.run(500);
  const sent = metric(a, "values_sent");
  await publish(a, range(10));
  await sim.run(500);
  assert.equal(metric(a, "values_sent"), sent, "nothing is sent that nobody wants");
});

scenario("a script's values are sent before it stops", once, async (sim) => {
  const { seen } = await listen(await start(sim, "hub"));
  const script = await sim.node("script", program(client));
  await publish(script.value, range(5));
  await script.stop();
  await sim.run(3000);
  assert.deepEqual(seen, range(5));
});

scenario("clients reach each other through a relay, also after idling", once, async (sim) => {
  const plugins = { relay: {}, peers: { idleTimeout: "10s" } };
  await start(sim, "hub", {}, plugins);
  const [a, b] = [await start(sim, "a", client, plugins), await start(sim, "b", client, plugins)];
  const { seen } = await listen(b);
  await publish(a, [0]);
  await sim.run(40_000);
  await publish(a, [1]);
  await sim.run(2000);
  assert.deepEqual(seen, [0, 1]);
});

scenario("a handler that hangs or throws holds up nothing else", once, async (sim) => {
  const [hub, a] = [await start(sim, "hub"), await start(sim, "a")];
  const slow: unknown[] = [];
  const gate = Promise.withResolvers<void>();
  await a.subscribe(reading, {}, ({ n }) => slow.push(n) && gate.promise, {
    backlog: 3,
    onGap: (gap) => slow.push(gap),
  });
  await a.subscribe(reading, {}, () => assert.fail("broken"));
  await a.subscribe(defineTopic(reading.name, z.string()), {}, () => assert.fail("invalid"));
  const { seen } = await listen(a);
  await publish(hub, range(10));
  await sim.run(1000);
  assert.deepEqual(seen, range(10));
  gate.resolve();
  await sim.run(100);
  assert.deepEqual(slow, [0, { reason: "backlog", dropped: 6 }, 7, 8, 9]);
  const counts = ["values_dropped", "handler_errors", "values_invalid"].map((it) => metric(a, it));
  assert.deepEqual(counts, [6, 10, 10]);
});

scenario("a broken link is reported before the next value", { seeds: 2 }, async (sim) => {
  const [hub, a] = [await start(sim, "hub"), await start(sim, "a")];
  const { seen } = await listen(a);
  await publish(hub, [0]);
  await sim.run(1000);
  sim.partition(["hub"], ["a"]);
  await publish(hub, [1]);
  await sim.run(60_000);
  sim.heal();
  await sim.run(40_000);
  await publish(hub, [2]);
  await sim.run(1000);
  assert.deepEqual(seen.filter(Number.isInteger), [0, 2]);
  assert.deepEqual(seen.slice(-2), [{ reason: "link", from: "hub" }, 2]);
  assert.equal(metric(hub, "values_lost"), 1);
});

scenario("resets repeat nothing, and hide no loss", { seeds: 5 }, async (sim) => {
  const hub = await start(sim, "hub");
  const script = await start(sim, "script", client);
  sim.link("hub", "script", lossy);
  const { seen } = await listen(script);
  for (const n of range(200)) {
    await publish(hub, [n]);
    if (n % 40 === 20) sim.reset("hub", "script");
    await sim.run(sim.random.pick([1, 10, 100]));
  }
  await sim.until(() => seen.at(-1) === 199);
  let last = -1;
  for (const [at, it] of seen.entries()) {
    if (typeof it !== "number") continue;
    assert.ok(it === last + 1 || it > last && typeof seen[at - 1] === "object", `${last}, ${it}`);
    last = it;
  }
});

scenario("a publisher holds a bounded queue for a silent node", once, async (sim) => {
  const [hub, a] = [await start(sim, "hub"), await start(sim, "a")];
  const blob = defineTopic("blob", z.instanceof(Uint8Array));
  await a.subscribe(blob, {}, () => {});
  await hub.publish(blob, {}, new Uint8Array(1));
  await sim.run(1000);
  sim.partition(["hub"], ["a"]);
  const sinceMs = sim.now;
  for (const _ of range(24)) await hub.publish(blob, {}, new Uint8Array(1_000_000));
  assert.ok(sim.now - sinceMs < 3000, "it waits only until the link is found to be silent");
  assert.ok(metric(hub, "values_lost") >= 2);
  await assert.rejects(hub.publish(blob, {}, new Uint8Array(2 << 20)), { code: "too_large" });
  sim.heal();
});

scenario("topics go on after a reload or restart of either side", once, async (sim) => {
  await start(sim, "hub");
  const [a, b] = [await sim.node("a", program()), await sim.node("b", program())];
  let { seen } = await listen(b.value);
  let next = 0;
  const assertArrives = async () => {
    await publish(a.value, [++next]);
    await sim.run(3000);
    assert.equal(seen.at(-1), next);
  };
  await assertArrives();
  for (const { value: node } of [a, b]) {
    const before = node.get(topics);
    await node.reconfigure({ node: { bindAddress: "0.0.0.0:7001" } }, { force: true });
    assert.notEqual(node.get(topics), before);
    await sim.run(3000);
    await assertArrives();
  }
  await sim.restart("a");
  await assertArrives();
  await sim.restart("b");
  ({ seen } = await listen(b.value));
  await assertArrives();
});

scenario("mistakes name their field, and unused topics leave no trace", once, async (sim) => {
  const hub = await start(sim, "hub");
  const mistakes: [() => unknown, RegExp][] = [
    [() => hub.publish(reading, { site: "ams" }, { n: 1 }), /params\.device is missing/],
    [() => hub.publish(reading, d7, { n: "1" }), /was not published: n: /],
    [() => hub.subscribe(reading, { sit: "ams" }, () => {}), /params\.sit is unknown/],
    [() => hub.subscribe(reading, { site: undefined }, () => {}), /params\.site is not a string/],
    [() => hub.subscribe(reading, {}, () => {}, { backlog: 0 }), /backlog/],
    [() => defineTopic("reading.*", z.int()), /name "reading\.\*" is invalid/],
    [() => defineTopic("a.{b}.{b}", z.int()), /twice/],
  ];
  for (const [mistake, message] of mistakes) {
    await assert.rejects(Promise.try(mistake), { code: "invalid_argument", message });
  }
  assert.equal(hub.services()[0].topics, undefined);
});

scenario("a first value that a long partition has lost is reported", once, async (sim) => {
  const hub = await start(sim, "hub");
  const other = await start(sim, "other");
  const { seen } = await listen(other);
  await sim.run(10_000);
  sim.partition(["hub"], ["other"]);
  await publish(hub, [1]);
  await sim.run(400_000); // The subscriber's record expires.
  sim.heal();
  await sim.run(120_000);
  await publish(hub, [2]);
  await sim.run(1000);
  assert.deepEqual(seen, [{ reason: "link", from: "hub" }, 2]);
});

scenario("a publisher that starts while it is cut off reports a gap", once, async (sim) => {
  await start(sim, "hub");
  const { seen } = await listen(await start(sim, "other"));
  await sim.run(10_000);
  await sim.stop("hub");
  sim.partition(["hub"], ["other"]);
  await sim.restart("hub");
  const restarted = sim.nodes[0].value;
  await publish(restarted, [1]);
  await sim.run(10_000);
  sim.heal();
  await sim.run(60_000);
  await publish(restarted, [2]);
  await sim.run(1000);
  assert.deepEqual(seen, [{ reason: "link", from: "hub" }, 2]);
});

scenario("a script that stops with unsent values says so", once, async (sim) => {
  await start(sim, "hub");
  await listen(await start(sim, "listener", client));
  await publish(await start(sim, "script", client), [1]);
  await sim.stop("script");
  const warnings = sim.logs.filter((it) => it.node === "script" && it.level === "warn");
  assert.match(JSON.stringify(warnings), /Dropped values.*"listener".*add a relay/);
});

scenario("a stop lets handlers finish what has arrived, within its time", once, async (sim) => {
  const hub = await start(sim, "hub");
  const a = await start(sim, "a");
  const handled = defineTopic("handled", z.int());
  const seen: number[] = [];
  await hub.subscribe(handled, {}, (n) => seen.push(n));
  await a.subscribe(reading, {}, async ({ n }) => {
    await new Promise((resolve) => setTimeout(resolve, 500));
    await a.publish(handled, {}, n);
  });
  await a.subscribe(reading, {}, () => new Promise(() => {}));
  await publish(hub, range(4));
  await sim.run(100);
  const sinceMs = sim.now;
  sim.scheduler.after(1500, () => void publish(hub, [4]));
  await sim.stop("a");
  assert.ok(sim.now - sinceMs < 6000, `the stop took ${sim.now - sinceMs} ms`);
  assert.deepEqual(seen, range(4));
});
