// How topics share links and memory, and whom a publisher waits for.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineService, defineTopic } from "../../../mod.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { any, blob, blobs, client, count, linkOf, noise, once, start, worker } from "./fixture.ts";

const alarm = defineTopic("alarm", z.number());
/** Gives a budget of 32 MiB. */
const small = { memoryLimit: "256Mi" };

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

scenario("a publish resolves although later ones keep the queue full", once, async (sim) => {
  const hub = await start(sim, "hub");
  const seen = await count(await start(sim, "a"));
  sim.link("hub", "a", linkOf(16, 2));
  const value = noise(100_000);
  const resolved = new Set<number>();
  // The link carries two thirds of these. The queue is full after about 130.
  for (let n = 0; n < 300; n++) {
    void hub.publish(blob, any, value).then(() => resolved.add(n));
    await sim.run(33);
  }
  const summary = `${resolved.size} resolved, ${seen.values} arrived`;
  assert.ok(resolved.size >= 0.9 * seen.values, summary);
  assert.ok(!resolved.has(299));
});

extendedScenario(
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

for (const topicCount of [1, 40]) {
  scenario(
    `a burst on ${topicCount} topics loses only what exceeds the budget`,
    once,
    async (sim) => {
      const hub = await start(sim, "hub", small);
      const topics = Array.from({ length: topicCount }, (_, n) => blobs(`t${n}`));
      const seen = await count(await start(sim, "a"), {}, topics);
      for (const it of topics) await hub.publish(it, any, noise(1));
      await sim.run(3000);
      const publish = (_, n) => hub.publish(topics[n % topicCount], any, new Uint8Array(1_000_000));
      await Promise.all(Array.from({ length: 40 }, publish));
      await sim.run(10_000);
      assert.equal(seen.values - topicCount, 33);
    },
  );
}

extendedScenario(
  "an awaited loop over many topics and nodes stays within the budget",
  once,
  async (sim) => {
    const hub = await start(sim, "hub", small);
    const topics = Array.from({ length: 80 }, (_, n) => blobs(`t${n}`));
    const all = [];
    for (const name of "abcdef") {
      all.push(await count(await start(sim, name, worker), {}, topics));
      sim.link("hub", name, linkOf(100, 1));
    }
    for (const it of topics) await hub.publish(it, any, noise(1));
    await sim.run(3000);
    const value = noise(20_000);
    for (let n = 0; n < 480; n++) await hub.publish(topics[n % 80], any, value);
    await sim.run(20_000);
    assert.deepEqual(all, Array(6).fill({ values: 80 + 480, gaps: 0 }));
  },
);

scenario("a fast node that takes no values does not make another lag", once, async (sim) => {
  const hub = await start(sim, "hub");
  await count(await start(sim, "idle"), { key: "other" });
  const seen = await count(await start(sim, "taker"), any);
  sim.link("hub", "idle", linkOf(1000, 1));
  sim.link("hub", "taker", linkOf(20, 5));
  const value = noise(40_000);
  await hub.publish(blob, { key: "other" }, value);
  await sim.run(5000);
  for (let n = 0; n < 500; n++) await hub.publish(blob, any, value);
  await sim.run(10_000);
  assert.deepEqual(seen, { values: 500, gaps: 0 });
});

extendedScenario(
  "a node that lags on one topic is still waited for on another",
  once,
  async (sim) => {
    const rows = blobs("rows");
    const hub = await start(sim, "hub");
    await count(await start(sim, "fast"));
    const slow = await start(sim, "slow");
    await count(slow);
    const seen = await count(slow, {}, [rows]);
    sim.link("hub", "fast", linkOf(120, 1));
    sim.link("hub", "slow", linkOf(20, 5));
    const value = noise(40_000);
    let isOver = false;
    const keepBusy = async () => {
      while (!isOver) await hub.publish(blob, any, value);
    };
    const busy = keepBusy();
    await sim.run(1500);
    for (let n = 0; n < 200; n++) await hub.publish(rows, any, value);
    isOver = true;
    await busy;
    await sim.run(10_000);
    assert.deepEqual(seen, { values: 200, gaps: 0 });
  },
);

scenario("a quick handler on the publisher's node gets all of a loop", once, async (sim) => {
  const hub = await start(sim, "hub");
  let values = 0;
  await hub.subscribe(alarm, {}, () => values++, { backlog: 100 });
  for (let n = 0; n < 5000; n++) await hub.publish(alarm, {}, n);
  await sim.run(1000);
  assert.equal(values, 5000);
});

scenario(
  "a handler that publishes to its own topic gets one value at a time",
  once,
  async (sim) => {
    const hub = await start(sim, "hub");
    const a = await start(sim, "a");
    const steps = [];
    await a.subscribe(alarm, {}, async (n) => {
      steps.push(`start ${n}`);
      if (n === 1) await a.publish(alarm, {}, 2);
      await new Promise((resolve) => setTimeout(resolve, 100 / n));
      steps.push(`end ${n}`);
    });
    await hub.publish(alarm, {}, 1);
    await sim.run(8000);
    assert.deepEqual(steps, ["start 1", "end 1", "start 2", "end 2"]);
  },
);
