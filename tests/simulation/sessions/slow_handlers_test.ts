// Slow handlers: planned moves wait for them, and one that is given up learns of it.
import assert from "node:assert/strict";
import { z } from "zod";
import { type CallContext, codeOf, defineService, defineSession, type Node } from "../../../mod.ts";
import type { Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { once } from "./fixture.ts";
import { type Program, ProgramCluster, sleep } from "./program.ts";

const order = defineSession("order", {
  version: 1,
  shards: 4,
  state: z.object({ paid: z.int() }),
  methods: {
    pay: { input: z.number(), output: z.int(), timeout: "9m" },
    payLater: { input: z.number(), output: z.void() },
  },
});

/** Hosts orders, and records each run of a payment. */
function payments(sim: Simulation) {
  const runs: { key: string; node: string; signal: AbortSignal }[] = [];
  const program: Program = (node) =>
    node.host(order, {
      create: () => ({ paid: 0 }),
      async pay(ms, { key, state, signal }) {
        const earlier = runs.findLast((it) => it.key === key);
        if (earlier?.signal.aborted === false && ms > 0) sim.fail(`two runs of ${key} overlap`);
        if (ms > 0) runs.push({ key, node: node.id, signal });
        await sleep(ms);
        return ++state.paid;
      },
      payLater: (input, { setTimer }) => setTimer("pay", { method: "pay", input, after: 0 }),
    });
  return { runs, program };
}

const keysOf = (prefix: string) => Array.from({ length: 12 }, (_, at) => `${prefix}${at}`);

scenario(
  "rebalancing waits for slow calls and timers, and other keys answer",
  once,
  async (sim) => {
    const { runs, program } = payments(sim);
    const cluster = await ProgramCluster.start(sim, "abc", program, "a");
    const session = (key: string) => cluster.node("b").session(order, key);
    const slow = Promise.all(keysOf("call").map((key) => session(key).pay(30_000)));
    for (const key of keysOf("timer")) await session(key).payLater(45_000);
    for (const name of "bc") program(cluster.node(name));
    for (let round = 1; round <= 25; round++) {
      const quick = keysOf("quick").map((key) => session(key).pay(0, { timeout: "3s" }));
      assert.deepEqual(new Set(await Promise.all(quick)), new Set([round]));
      await sim.run(1000);
    }
    assert.deepEqual(new Set(await slow), new Set([1]));
    await sim.until(() => new Set(cluster.owners("order")).size > 1, 30_000);
    await sim.run(50_000);
    assert.equal(runs.length, 24);
    assert.ok(runs.every((it) => !it.signal.aborted));
  },
);

for (const [handlerMs, movedWithinMs] of [[800, 10_000], [10_000, 320_000]]) {
  extendedScenario(
    `a shard moves under overlapping handlers of ${handlerMs} ms`,
    once,
    async (sim) => {
      const { runs, program } = payments(sim);
      const cluster = await ProgramCluster.start(sim, "abc", program, "a");
      const calls = [];
      const hostedAt = sim.now + 2 * handlerMs;
      let at = 0;
      for (let isAdded = false; new Set(cluster.owners("order")).size === 1;) {
        // The shards take turns, so that none is ever idle.
        while (cluster.routes("order").shardOf(`k${++at}`) !== calls.length % 4);
        calls.push(cluster.node("b").session(order, `k${at}`).pay(handlerMs));
        await sim.run(handlerMs / 12);
        if (!isAdded && (isAdded = sim.now >= hostedAt)) {
          for (const it of "bc") program(cluster.node(it));
        }
        assert.ok(sim.now < hostedAt + movedWithinMs, "no shard has moved");
      }
      assert.deepEqual(new Set(await Promise.all(calls)), new Set([1]));
      assert.equal(runs.length, calls.length);
    },
  );
}

const orderWithNotes = defineSession("order", {
  ...order.session,
  version: 2,
  methods: { ...order.methods, note: { input: z.void(), output: z.void() } },
});

/** Upgrades node a, and returns its client of a key on an old host, and other keys of that shard. */
async function besideCanary(sim: Simulation, program: Program) {
  const cluster = await ProgramCluster.start(sim, "abc", program);
  await cluster.deploy("a", (node) =>
    node.host(orderWithNotes, {
      create: () => ({ paid: 0 }),
      pay: (ms, { state }) => sleep(ms).then(() => ++state.paid),
      payLater() {},
      note() {},
    }));
  const key = cluster.keyOn("order", "c");
  const routes = cluster.routes("order");
  const neighbours = Array.from({ length: 400 }, (_, at) => `n${at}`)
    .filter((it) => routes.shardOf(it) === routes.shardOf(key))
    .map((it) => cluster.node("b").session(order, it));
  return { session: cluster.node("a").session(orderWithNotes, key), neighbours };
}

extendedScenario("a new method is answered beside a stream of slow calls", once, async (sim) => {
  const { runs, program } = payments(sim);
  const { session, neighbours } = await besideCanary(sim, program);
  const calls: Promise<unknown>[] = [];
  for (const [at, neighbour] of neighbours.slice(0, 20).entries()) {
    calls.push(neighbour.pay(3000));
    if (at === 6) calls.push(session.note(), session.payLater(0));
    await sim.run(1000);
  }
  await Promise.all(calls);
  assert.ok(runs.every((it) => !it.signal.aborted));
});

extendedScenario(
  "a call that waits for a newer host fails no later call of its key",
  once,
  async (sim) => {
    const { runs, program } = payments(sim);
    const { session, neighbours: [earlier, slow, timed] } = await besideCanary(sim, program);
    await earlier.pay(2500);
    const payment = slow.pay(120_000);
    await sim.run(100);
    const note = assert.rejects(session.note(), {
      code: "unavailable",
      mayHaveRun: false,
      message: /needs version 2.*later calls/,
    });
    await sim.run(500);
    await Promise.all([note, session.payLater(0, { timeout: "2s" }), timed.payLater(1)]);
    // Slow handlers are held back only while a call waits for the move.
    await sim.until(() => runs.length === 3, 5000);
    await payment;
  },
);

scenario(
  "a drain waits for its timeout, and then aborts a handler before it runs again",
  once,
  async (
    sim,
  ) => {
    const { runs, program } = payments(sim);
    const cluster = await ProgramCluster.start(sim, "abc", program);
    const owner = cluster.owners("order")[0];
    const caller = cluster.node(owner === "a" ? "b" : "a");
    const [short, long, timer] = ["s", "l", "t"].map((it) => cluster.keyOn("order", owner, it));
    const calls = [
      caller.session(order, short).pay(15_000),
      caller.session(order, long).pay(60_000),
    ];
    await caller.session(order, timer).payLater(60_000);
    await sim.run(500);
    const startedAt = sim.now;
    await cluster.node(owner).drain({ timeout: "20s" });
    assert.ok(sim.now - startedAt > 19_000 && sim.now - startedAt < 20_500);
    assert.deepEqual(await Promise.all(calls), [1, 1]);
    const aborted = (key: string) =>
      runs.filter((it) => it.key === key).map((it) => it.signal.aborted);
    assert.deepEqual([short, long, timer].map(aborted), [[false], [true, false], [true, false]]);
    assert.ok(!sim.logs.some((it) => it.message.includes("timer failed")));
  },
);

scenario("a stop under a stream of slow calls runs none of them twice", once, async (sim) => {
  const { runs, program } = payments(sim);
  const cluster = await ProgramCluster.start(sim, "abc", program);
  const owner = cluster.owners("order")[0];
  const caller = cluster.node(owner === "a" ? "b" : "a");
  const calls = [];
  let stopped;
  while (calls.length < 120) {
    calls.push(caller.session(order, `k${calls.length}`).pay(3000, { timeout: "15s" }));
    await sim.run(100);
    if (calls.length === 50) stopped = sim.stop(owner);
  }
  await Promise.all([stopped, ...calls]);
  assert.equal(runs.length, calls.length);
});

scenario("a stop gives handlers the configured drain timeout", once, async (sim) => {
  const { runs, program } = payments(sim);
  const plugins = { services: { drainTimeout: "30s" } };
  const cluster = await ProgramCluster.start(sim, "abc", program, "abc", plugins);
  const owner = cluster.ownerOf("order", "k");
  const call = cluster.node(owner === "a" ? "b" : "a").session(order, "k").pay(20_000);
  await sim.run(500);
  await Promise.all([sim.stop(owner), call]);
  assert.equal(runs.length, 1);
});

scenario("the only host also waits for its handlers when it stops hosting", once, async (sim) => {
  const { runs, program } = payments(sim);
  const cluster = await ProgramCluster.start(sim, "a", program);
  const session = (key = "k") => cluster.node("a").session(order, key);
  await session().payLater(3000);
  await sim.run(500);
  await cluster.deploy("a", program);
  assert.equal(await session().pay(0), 2);
  const call = session("other").pay(3000);
  await sim.run(500);
  await cluster.hosted.get("a")![Symbol.asyncDispose]();
  assert.equal(await call, 1);
  assert.deepEqual(runs.map((it) => it.signal.aborted), [false, false]);
});

// The same handler runs in a service, a session and a timer, which must behave alike.

const method = { input: z.void(), output: z.void(), timeout: "1s" };
const plain = defineService("plain", { version: 1, methods: { run: method } });
const keyed = defineSession("keyed", {
  version: 1,
  shards: 1,
  state: z.object({}),
  methods: { run: method, schedule: method },
});
const inner = defineService("inner", {
  version: 1,
  methods: { wait: { input: z.number(), output: z.number(), timeout: "1m" } },
});

type Body = (context: CallContext, wait: (ms: number) => Promise<unknown>) => unknown;

async function eachKind(
  sim: Simulation,
  body: (seen: unknown[]) => Body,
  { cancelAfterMs = 0, kinds = ["service", "session", "timer"] } = {},
): Promise<unknown[]> {
  let current: Body;
  const run = (node: Node) => (_: void, context: CallContext & { clearTimer?(it: string): void }) =>
    current(context, (ms) => node.client(inner).wait(ms).catch(codeOf)) as void;
  const cluster = await ProgramCluster.start(sim, "a", (node) => {
    node.serve(plain, { run: run(node) });
    node.serve(inner, {
      async wait(ms, { deadline }) {
        const leftSeconds = Math.round(deadline() / 1000);
        await sleep(ms);
        return leftSeconds;
      },
    });
    return node.host(keyed, {
      create: () => ({}),
      run: run(node),
      schedule: (_, { setTimer }) => setTimer("t", { method: "run", after: 0, attempts: 1 }),
    });
  });
  const node = cluster.node("a");
  const results = [];
  for (const kind of kinds) {
    const seen: unknown[] = [];
    current = body(seen);
    const options = cancelAfterMs > 0 ? { signal: AbortSignal.timeout(cancelAfterMs) } : {};
    const call = kind === "service"
      ? node.client(plain).run
      : node.session(keyed, kind)[kind === "timer" ? "schedule" : "run"];
    await call(undefined, options).catch(() => {});
    await sim.run(10_000);
    results.push(seen);
  }
  for (const it of results) assert.deepEqual(it, results[0]);
  return results[0];
}

scenario("at its deadline, a handler's signal aborts and its calls fail", once, async (sim) => {
  const seen = await eachKind(sim, (seen) => async ({ signal }, wait) => {
    seen.push(await wait(0));
    seen.push(typeof await wait(5000));
    await sleep(100);
    seen.push(codeOf(signal.reason), typeof await wait(0));
  });
  assert.deepEqual(seen, [1, "string", "deadline_exceeded", "string"]);
});

scenario("a cancelled handler's signal aborts and its calls are cancelled", once, async (sim) => {
  const seen = await eachKind(sim, (seen) => async (context, wait) => {
    seen.push(await wait(800), codeOf(context.signal.reason), await wait(0));
  }, { cancelAfterMs: 200, kinds: ["service", "session"] });
  assert.deepEqual(seen, ["cancelled", "cancelled", "cancelled"]);
});

for (const fails of [false, true]) {
  const ending = fails ? "throws" : "returns";
  scenario(`calls that nobody awaits go on after the handler ${ending}`, once, async (sim) => {
    const seen = await eachKind(sim, (seen) => ({ signal }, wait) => {
      wait(500).then((it) => seen.push(it));
      queueMicrotask(() => wait(2000).then((it) => seen.push(it, signal.aborted)));
      if (fails) throw new Error("declined");
    });
    assert.deepEqual(seen, [1, 60, false]);
  });
}

scenario("a call that is cancelled while it waits for its key does not run", once, async (sim) => {
  const { runs, program } = payments(sim);
  const cluster = await ProgramCluster.start(sim, "ab", program, "a");
  const first = cluster.node("a").session(order, "k").pay(2000);
  await sim.run(100);
  const signal = AbortSignal.timeout(500);
  await assert.rejects(cluster.node("b").session(order, "k").pay(1, { signal }), {
    code: "aborted",
  });
  await first;
  await sim.run(1000);
  assert.equal(runs.length, 1);
});
