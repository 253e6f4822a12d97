/** Application code reads the clock of the node that runs it, whoever registered or called it. */
import assert from "node:assert/strict";
import { z } from "zod";
import { defineService, defineSession, type Node } from "../../../mod.ts";
import { simulate, simulatedNode, type Simulation } from "../../../simulation.ts";

const hourMs = 3_600_000;
const delay = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));

/** Returns how many hours the caller's clock is ahead, before and after a timer. */
async function hoursAhead(sim: Simulation): Promise<number> {
  const read = () => (Date.now() - Date.UTC(2026, 0) - Math.floor(sim.now)) / hourMs;
  const before = read();
  await delay(5);
  assert.equal(read(), before);
  return before;
}

const clock = defineService("clock", {
  version: 1,
  methods: {
    read: { input: z.void(), output: z.number() },
    watch: { input: z.void(), stream: z.number() },
  },
});

/** Starts `a` and `b`, whose clocks are one and two hours ahead. */
async function pair(sim: Simulation): Promise<[Node, Node]> {
  const start = simulatedNode({ plugins: { static: { seeds: ["a:7000"] } } });
  const [a, b] = [await sim.node("a", start), await sim.node("b", start)];
  a.clock.skew(hourMs);
  b.clock.skew(2 * hourMs);
  return [a.value, b.value];
}

Deno.test("service and message handlers run on their node's clock, for local and remote callers", async () => {
  await simulate({ seed: 1 }, async (sim) => {
    const [a, b] = await pair(sim);
    a.serve(clock, {
      read: () => hoursAhead(sim),
      async *watch() {
        for (let i = 0; i < 40; i++) yield await hoursAhead(sim);
      },
    });
    a.handle("custom.read", async () => Uint8Array.of(await hoursAhead(sim)));
    const inMiddleware = new Set<number>();
    for (const node of [a, b]) {
      const { read, watch } = node.client(clock);
      assert.deepEqual(await Promise.all([read(), hoursAhead(sim)]), [1, 0]);
      assert.deepEqual(new Set(await Array.fromAsync(watch())), new Set([1]));
      assert.deepEqual(await node.request("a", "custom.read", new Uint8Array()), Uint8Array.of(1));
    }
    b.use(async (_call, next) => {
      inMiddleware.add(await hoursAhead(sim));
      return await next();
    });
    await b.client(clock).read();
    assert.deepEqual(inMiddleware, new Set([2]));
    assert.equal(await hoursAhead(sim), 0);
  });
});

Deno.test("a handler's timer stops with its node, and the timer of the calling scenario does not", async () => {
  await simulate({ seed: 1 }, async (sim) => {
    const [a] = await pair(sim);
    let beats = 0;
    a.serve(clock, { read: () => Number(setInterval(() => beats++, 100)), watch: () => [] });
    await a.client(clock).read();
    setTimeout(() => sim.crash("a"), 250);
    await delay(1000);
    assert.equal(beats, 2);
  });
});

const seat = defineSession("seat", {
  version: 1,
  shards: 1,
  state: z.object({ at: z.date() }),
  methods: {
    hold: { input: z.void(), output: z.date() },
    expire: { input: z.void(), output: z.void() },
  },
});

Deno.test("sessions, their timers, transactions, cron jobs, leaders and store updates run on the node's clock", async () => {
  await simulate({ seed: 1 }, async (sim) => {
    // The start function wraps the node, as an application's does.
    const { value: { node } } = await sim.node("a", async (host, context) => {
      const node = await simulatedNode({ plugins: { raft: true } })(host, context);
      return { node, stop: () => node.stop() };
    });
    sim.clock("a").skew(hourMs);
    const seen: Record<string, number> = {};
    const note = async (where: string) => void (seen[where] = await hoursAhead(sim));
    node.host(seat, {
      create: () => ({ at: new Date() }),
      async hold(_, { state, setTimer }) {
        await note("session");
        setTimer("expire", { method: "expire", after: "1s" });
        return state.at = new Date();
      },
      expire: () => note("timer"),
    });
    node.cron("job", "* * * * * *", () => note("cron"));
    node.elect("leader", async ({ signal }) => {
      await note("leader");
      await new Promise((resolve) => signal.addEventListener("abort", resolve));
    });
    await sim.run(6000);
    const heldAt = await node.session(seat, "A1").hold();
    assert.equal(Math.round((heldAt.getTime() - Date.now()) / hourMs), 1);
    assert.equal(seen.session, 1);
    await node.transaction(async (tx) => {
      await tx.session(seat, "A2").hold();
      await note("transaction");
    });
    await node.store("counts", z.int()).update("n", () => (void note("update"), 1));
    await sim.run(2000);
    assert.deepEqual(seen, { session: 1, timer: 1, cron: 1, leader: 1, transaction: 1, update: 1 });
  });
});

Deno.test("a queued handler runs on its node's clock after the scenario cancels the call before it", async () => {
  await simulate({ seed: 1, runs: 1 }, async (sim) => {
    const { value: node } = await sim.node("a", simulatedNode({ plugins: { raft: true } }));
    sim.clock("a").skew(hourMs);
    const seen: number[] = [];
    node.host(seat, {
      create: () => ({ at: new Date() }),
      async hold(_, { state }) {
        seen.push(await hoursAhead(sim));
        await delay(100);
        return state.at;
      },
      expire: () => {},
    });
    await sim.run(6000);
    const { hold } = node.session(seat, "A1");
    const blockers = [
      (signal: AbortSignal) => hold(undefined, { signal }),
      (signal: AbortSignal) =>
        node.transaction((tx) => tx.session(seat, "A1").hold().then(() => delay(500)), { signal }),
    ];
    for (const block of blockers) {
      const controller = new AbortController();
      const cancelled = assert.rejects(block(controller.signal));
      await sim.run(50);
      const queued = hold();
      await sim.run(10);
      controller.abort();
      await Promise.all([cancelled, queued]);
    }
    assert.deepEqual(seen, [1, 1, 1, 1]);
  });
});
