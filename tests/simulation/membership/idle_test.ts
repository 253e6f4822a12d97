// What an idle cluster costs, and that it still notices failures.
import assert from "node:assert/strict";
import { peers } from "../../../core/contracts/peers.ts";
import { electionWon } from "../../../plugins/cluster/coordination/raft/election_observer.ts";
import { smallClusterNodes } from "../../../plugins/shared/node/cluster_size.ts";
import { simulate, simulatedNode } from "../../../simulation.ts";
import { cluster, once, write } from "../coordination/fixture.ts";
import { scenario, work, World } from "../harness.ts";

/** Long enough for links to become dormant. */
const settleMs = 20_000;

Deno.test("an idle node has few timers and packets per minute", async () => {
  const limits = { a: [750, 700], b: [550, 480], c: [550, 480], worker: [290, 220] };
  const { trace, value: fromMs } = await simulate({ seed: 1 }, async (sim) => {
    const shared = {
      static: { seeds: ["a:7000", "b:7000", "c:7000"] },
      // In the simulator a name and its address are two paths, which Raft members would probe.
      peers: { paths: { enabled: false } },
      swim: { encryptKey: new Uint8Array(32).fill(7).toBase64(), join: ["a:7946"] },
    };
    for (const name of "abc") {
      const plugins = { ...shared, file: {}, raft: { bootstrap: name === "a" } };
      await sim.node(name, simulatedNode({ plugins }));
    }
    const plugins = { ...shared, raft: {} };
    await sim.node("worker", simulatedNode({ node: { type: "rhizomorph" }, plugins }));
    await sim.run(1.5 * settleMs);
    const fromMs = sim.now;
    await sim.run(60_000);
    return fromMs;
  });
  const minute = trace.filter((it) => parseFloat(it) > fromMs && parseFloat(it) < fromMs + 60_000);
  for (const [at, [name, [maxTimers, maxPackets]]] of Object.entries(limits).entries()) {
    const timers = minute.filter((it) => it.includes(` ${name} timer `)).length;
    const received = new RegExp(`>(${name}|10.0.0.${at + 1}):\\d+ (?!datagram sent)`);
    const packets = minute.filter((it) => received.test(it)).length;
    assert(timers > 0 && timers <= maxTimers, `${name} ran ${timers} timers`);
    assert(packets > 0 && packets <= maxPackets, `${name} received ${packets} packets`);
  }
});

for (const [connections, withinMs] of [["reset", 500], ["silent", 2500]] as const) {
  scenario(
    `an idle group replaces a leader within ${withinMs} ms if its connections are ${connections}`,
    once,
    async (sim) => {
      const [user, a, b, c] = await cluster(sim);
      const lock = await user.value.lock("held");
      await sim.run(settleMs + sim.random.below(4000));
      let isReplaced = false;
      for (const { host } of [b, c]) host.on(electionWon, () => void (isReplaced = true));
      a.crash({ connections });
      await sim.until(() => isReplaced, withinMs);
      await sim.run(15_000);
      assert(lock.held);
      await write(user, "table");
    },
  );
}

scenario("a call on a dormant link finds a silent node within 1.7 s", once, async (sim) => {
  const { servers: [server], callers: [caller] } = await World.start(sim, {
    servers: 1,
    callers: 1,
  });
  const client = caller.value.client(work);
  await client.once({ id: 1 });
  await sim.run(settleMs);
  server.crash({ connections: "silent" });
  client.once({ id: 2 }).catch(() => {});
  await sim.run(1700);
  assert.equal(caller.value.get(peers).healthStatistics!("s1")?.health, "unhealthy");
});

scenario(
  "a call that failed in a partition of a dormant link does not run when it heals",
  { seeds: 3, runs: 1 },
  async (sim) => {
    const world = await World.start(sim, { servers: 1, callers: 1 });
    const client = world.callers[0].value.client(work);
    await client.once({ id: 1 });
    await sim.run(settleMs + sim.random.below(5000));
    const partition = sim.partition(["s1"], ["c1"]);
    await assert.rejects(client.once({ id: 2 }, { timeout: "2s" }), { code: "deadline_exceeded" });
    partition[Symbol.dispose]();
    await sim.run(5000);
    await client.once({ id: 3 });
    assert.deepEqual([...world.book.executions.keys()], [1, 3]);
  },
);

scenario("both ends of a dormant link forget lost pings within 150 s", once, async (sim) => {
  const start = simulatedNode({ plugins: { static: { seeds: ["10.0.0.1:7000"] } } });
  const [{ value: a }, { value: b }] = [await sim.node("a", start), await sim.node("b", start)];
  await sim.run(settleMs);
  const health = () => [a.members()[0].health, b.members()[0].health].join();
  const cut = sim.partition(["a"], ["b"]);
  await sim.until(() => health() === "unhealthy,unhealthy");
  cut[Symbol.dispose]();
  await sim.until(() => health() === "degraded,degraded");
  await sim.run(60_000);
  assert.equal(health(), "degraded,degraded");
  await sim.run(90_000);
  assert.equal(health(), "healthy,healthy");
});

// A seed pings many links in one wake-up, but each unprompted packet wakes it by itself.
Deno.test("idle workers write to their seed only when it has pinged them", async () => {
  const seed = "10.0.0.1:7000";
  const { trace, value: fromMs } = await simulate({ seed: 1, runs: 1 }, async (sim) => {
    const onePath = { paths: { enabled: false } };
    await sim.node("seed", simulatedNode({ plugins: { peers: onePath } }));
    const plugins = { static: { seeds: [seed] }, peers: onePath };
    for (let worker = 0; worker <= smallClusterNodes; worker++) {
      await sim.node(`w${worker}`, simulatedNode({ node: { type: "rhizomorph" }, plugins }));
    }
    await sim.run(1.5 * settleMs);
    const fromMs = sim.now;
    await sim.run(60_000);
    return fromMs;
  });
  const minute = trace.filter((it) => parseFloat(it) > fromMs && parseFloat(it) < fromMs + 60_000);
  const pingedMs = new Map<string, number>();
  let unprompted = 0;
  for (const line of minute) {
    const [, from, to] = / net (\S+)>(\S+) /.exec(line) ?? [];
    if (from === seed) pingedMs.set(to, parseFloat(line));
    if (to === seed && parseFloat(line) - (pingedMs.get(from) ?? 0) > 20) unprompted++;
  }
  assert.equal(pingedMs.size, smallClusterNodes + 1);
  assert.equal(unprompted, 0);
});

scenario("both ends of a dormant link find it silent within 7.2 s", { seeds: 3 }, async (sim) => {
  const start = simulatedNode({ plugins: { static: { seeds: ["10.0.0.1:7000"] } } });
  const nodes = [await sim.node("a", start), await sim.node("b", start)];
  await sim.run(settleMs + sim.random.below(30_000));
  sim.partition(["a"], ["b"]);
  await sim.until(() => nodes.every((it) => it.value.members()[0].health === "unhealthy"), 7200);
});
