// How topics share links and memory, and whom a publisher waits for.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineService, defineTopic } from "../../../mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1, stopNodes: false };
const blob = defineTopic("blob.{key}", z.instanceof(Uint8Array));
const alarm = defineTopic("alarm", z.number());
const any = { key: "any" };
const client = { type: "hyphae", bindAddress: false } as const;
const linkOf = (megabits, ms) => ({
  bytesPerSecond: megabits * 125_000,
  delay: { kind: "constant", ms },
});

async function start(sim, name, node = {}, plugins = {}) {
  const options = { node, plugins: { static: { seeds: ["hub:7000"] }, ...plugins } };
  return (await sim.node(name, simulatedNode(options))).value;
}

/** Returns bytes that do not compress. */
function noise(length) {
  const bytes = new Uint8Array(length);
  for (let at = 0; at < length; at += 65_536) {
    crypto.getRandomValues(bytes.subarray(at, at + 65_536));
  }
  return bytes;
}

async function count(node, params = {}) {
  const seen = { values: 0, gaps: 0 };
  await node.subscribe(blob, params, () => seen.values++, { onGap: () => seen.gaps++ });
  return seen;
}

for (const [values, bytes, megabits] of [[3000, 4000, 100], [12, 1_000_000, 1]]) {
  scenario(
    `a link of ${megabits} Mbit/s loses none of ${values} values of ${bytes} bytes`,
    once,
    async (sim) => {
      const hub = await start(sim, "hub");
      const seen = await count(await start(sim, "a"));
      sim.link("hub", "a", linkOf(megabits, 20));
      const value = noise(bytes);
      for (let n = 0; n < values; n++) await hub.publish(blob, any, value);
      await sim.until(() => seen.values === values || seen.gaps > 0, 120_000);
      assert.deepEqual(seen, { values, gaps: 0 });
    },
  );
}

scenario("publishes that are not awaited all arrive, and none is refused", once, async (sim) => {
  const hub = await start(sim, "hub");
  const seen = await count(await start(sim, "a"));
  const value = noise(1_000_000);
  await Promise.all(Array.from({ length: 20 }, () => hub.publish(blob, any, value)));
  await sim.run(5000);
  assert.deepEqual(seen, { values: 20, gaps: 0 });
});

scenario(
  "only a subscriber that is several times slower than another gets gaps",
  once,
  async (sim) => {
    const hub = await start(sim, "hub");
    const seen = {};
    for (const [name, megabits] of Object.entries({ fast: 100, slower: 50, slowest: 2 })) {
      seen[name] = await count(await start(sim, name));
      sim.link("hub", name, linkOf(megabits, 2));
    }
    const value = noise(40_000);
    const sinceMs = sim.now;
    for (let n = 0; n < 500; n++) await hub.publish(blob, any, value);
    await sim.until(() => seen.slower.values === 500 || seen.slower.gaps > 0);
    assert.ok(sim.now - sinceMs < 5000, `it took ${sim.now - sinceMs} ms`);
    assert.deepEqual([seen.fast, seen.slower], Array(2).fill({ values: 500, gaps: 0 }));
    assert.ok(seen.slowest.gaps > 0);
  },
);

scenario("calls and a quiet topic overtake a topic that fills a slow link", once, async (sim) => {
  const echo = defineService("echo", {
    version: 1,
    methods: { ping: { input: z.void(), output: z.void() } },
  });
  const hub = await start(sim, "hub");
  const camera = await start(sim, "camera");
  sim.link("hub", "camera", linkOf(1, 20));
  hub.serve(echo, { ping() {} });
  await count(hub);
  const delays = [];
  await hub.subscribe(alarm, {}, (atMs) => delays.push(sim.now - atMs));
  await camera.publish(alarm, {}, sim.now);
  const value = noise(10_000);
  for (let n = 0; n < 1500; n++) void camera.publish(blob, any, value);
  for (let round = 0; round < 10; round++) {
    await sim.run(2000);
    await camera.publish(alarm, {}, sim.now);
    await camera.client(echo).ping(undefined, { timeout: 1000 });
  }
  await sim.run(2000);
  assert.equal(delays.length, 11);
  assert.ok(Math.max(...delays) < 1500, `${delays}`);
});

scenario("a stop waits for a queue that moves, and for a client to dial in", once, async (sim) => {
  await start(sim, "hub");
  const seen = await count(await start(sim, "dashboard", client));
  const job = await start(sim, "job", { type: "rhizomorph" });
  sim.link("job", "dashboard", linkOf(8, 20));
  const value = noise(100_000);
  for (let n = 0; n < 30; n++) await job.publish(blob, any, value);
  await sim.stop("job");
  await sim.run(10_000);
  assert.deepEqual(seen, { values: 30, gaps: 0 });
});

scenario("stuck handlers share a budget, which leaves a short backlog alone", once, async (sim) => {
  const hub = await start(sim, "hub", { memoryLimit: "256Mi" });
  const gate = Promise.withResolvers<void>();
  const seen = {};
  for (const key of ["short", "a", "b", "c", "d"]) {
    const it = seen[key] = { values: 0, dropped: 0 };
    const onGap = ({ dropped }) => it.dropped += dropped;
    await hub.subscribe(blob, { key }, () => gate.promise.then(() => it.values++), { onGap });
  }
  for (const key of Object.keys(seen)) {
    for (let n = 0; n < (key === "short" ? 3 : 15); n++) {
      await hub.publish(blob, { key }, new Uint8Array(1_000_000));
    }
  }
  gate.resolve();
  await sim.run(1000);
  const { short, ...long } = seen;
  assert.deepEqual(short, { values: 3, dropped: 0 });
  for (const { values, dropped } of Object.values(long)) assert.equal(values + dropped, 15);
  assert.ok(Object.values(long).reduce((sum, it) => sum + it.values, 0) <= 34);
});

scenario("a confined publisher is sent only the filters that it may match", once, async (sim) => {
  const rule = { types: ["hyphae"], only: true, publish: ["blob.{id}"] };
  const hub = await start(sim, "hub", {}, { policy: { allow: [rule] } });
  await Promise.all(Array.from({ length: 2000 }, () => count(hub, { key: crypto.randomUUID() })));
  const seen = await count(hub, { key: "device" });
  const device = await start(sim, "device", client);
  await sim.run(5000);
  const { sent } = sim.network.machine("hub");
  const before = sent.bytes;
  await device.publish(blob, { key: "device" }, noise(1));
  await sim.run(3000);
  assert.equal(seen.values, 1);
  assert.ok(sent.bytes - before < 5000, `the hub sent ${sent.bytes - before} bytes`);
});

scenario(
  "a subscriber that cannot reach a publisher says so, and gets a gap",
  once,
  async (sim) => {
    await start(sim, "hub");
    const listener = await start(sim, "listener", client);
    const seen = await count(listener);
    const script = await start(sim, "script", client);
    await script.publish(blob, any, noise(1));
    await sim.run(15_000);
    assert.deepEqual(seen, { values: 0, gaps: 1 });
    assert.match(listener.health().reasons.join(), /cannot reach the publisher "script".*relay/);
    assert.ok(
      sim.logs.some((it) => it.node === "listener" && /Cannot reach a publisher/.test(it.message)),
    );

    await sim.stop("script");
    await sim.until(() => listener.health().status === "healthy", 10_000);
  },
);

scenario(
  "the next value waits for an asynchronous onGap, also after a value of another schema",
  once,
  async (sim) => {
    const hub = await start(sim, "hub");
    const seen = [];
    const onGap = async (gap) => {
      await new Promise((resolve) => setTimeout(resolve, 1000));
      seen.push(gap);
    };
    await (await start(sim, "a")).subscribe(alarm, {}, (it) => seen.push(it), { onGap });
    await hub.publish(defineTopic(alarm.name, z.string()), {}, "new");
    await hub.publish(alarm, {}, 2);
    await sim.run(3000);
    assert.deepEqual(seen, [{ reason: "schema", from: "hub" }, 2]);
  },
);
