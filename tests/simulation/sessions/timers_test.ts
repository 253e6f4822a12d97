// Repeating timers, limits on attempts, and the limit on timers that run at once.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession, type HostSessionOptions } from "../../../mod.ts";
import type { Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { once } from "./fixture.ts";
import { ProgramCluster, sleep } from "./program.ts";

const alarm = defineSession("alarm", {
  version: 1,
  shards: 4,
  expireAfter: "1h",
  state: z.object({ rings: z.int() }),
  methods: {
    set: { input: z.any(), output: z.void() },
    ring: { input: z.void(), output: z.void() },
    rings: { input: z.void(), output: z.int(), readOnly: true },
  },
});

async function start(sim: Simulation, names: string, options?: HostSessionOptions) {
  const world = {
    /** The wall-clock time of each run. */
    runs: [] as number[],
    onRing: (_context: { clearTimer(name: string): void }): unknown => undefined,
  };
  const cluster = await ProgramCluster.start(sim, names, (node) =>
    node.host(alarm, {
      create: () => ({ rings: 0 }),
      set: (timer, { setTimer }) => setTimer("t", { method: "ring", ...timer }),
      async ring(_, context) {
        world.runs.push(Date.now());
        await world.onRing(context);
        context.state.rings++;
      },
      rings: (_, { state }) => state.rings,
    }, options));
  const session = (key = "k") => cluster.node(names.at(-1)!).session(alarm, key);
  return Object.assign(world, { cluster, session });
}

scenario("a repeating timer keeps its rhythm, skips missed runs and can clear itself", once, async (
  sim,
) => {
  const world = await start(sim, "a");
  const setAt = Date.now();
  const seconds = () => world.runs.map((it) => Math.round((it - setAt) / 1000));
  world.onRing = () => sleep(3000);
  await world.session().set({ every: "10s" });
  await sim.run(35_000);
  sim.crash("a");
  await sim.run(37_000);
  await world.cluster.nodes.get("a")!.start();
  await sim.until(() => world.runs.length === 5);
  world.onRing = ({ clearTimer }) => clearTimer("t");
  await sim.run(60_000);
  assert.deepEqual(seconds().toSpliced(3, 1), [10, 20, 30, 80, 90]);
  assert.equal(await world.session().rings(), 6);
});

extendedScenario("a repeating timer does not keep its session from expiring", {
  ...once,
  maxVirtualMs: 6e6,
}, async (sim) => {
  const world = await start(sim, "a");
  await world.session().set({ every: "10m", after: 0 });
  await world.session("read").set({ after: 0 });
  for (let round = 0; round < 3; round++) {
    await sim.run(28 * 60_000);
    assert.equal(await world.session("read").rings(), 1);
  }
  assert.equal(await world.session().rings(), 0);
  assert.equal(world.runs.length, 1 + 7);
});

scenario("a timer that has used up its attempts is reported and stops", once, async (sim) => {
  const world = await start(sim, "a");
  // Only failures in a row count.
  world.onRing = () => world.runs.length === 3 ? undefined : Promise.reject(new Error("declined"));
  await world.session().set({ every: "20s", attempts: 3 });
  await sim.run(200_000);
  assert.equal(world.runs.length, 6);
  const reports = sim.logs.filter((it) => it.message.includes("used up its attempts"));
  assert.deepEqual(reports.map(({ fields: { key, timer } }) => [key, timer]), [["k", "t"]]);
  assert.equal(await world.session().rings(), 1);
});

scenario(
  "any delay that is computed from a date works, also after a restart",
  once,
  async (sim) => {
    const world = await start(sim, "a");
    const soon = [-5000, -0.5, 0, 0.25, 1500.75, "-3s", "0s", new Date(0), new Date(-8.64e15)];
    const far = [2 ** 31, 400 * 86_400_000.5, "90d", new Date(8.64e15), 1e300];
    for (const [at, after] of [...soon, ...far].entries()) {
      await world.session(`${at}`).set({
        after,
      });
    }
    await sim.run(3000);
    await sim.stop("a");
    await world.cluster.nodes.get("a")!.start();
    await sim.run(120_000);
    assert.equal(world.runs.length, soon.length);
    const invalid = [{ after: NaN }, {}, { every: 0 }, { every: -1 }];
    for (const timer of [...invalid, { after: 1, attempts: 0 }]) {
      await assert.rejects(world.session().set(timer), { code: "internal" });
    }
  },
);

scenario("maxConcurrentTimers holds across shards, and waiting timers block no call", once, async (
  sim,
) => {
  const world = await start(sim, "a", { maxConcurrentTimers: 3 });
  let [running, most] = [0, 0];
  world.onRing = async () => {
    most = Math.max(most, ++running);
    await sleep(200);
    running--;
  };
  const after = new Date(Date.now() + 5000);
  await Promise.all(Array.from({ length: 600 }, (_, at) => world.session(`${at}`).set({ after })));
  await sim.run(6000);
  await world.session("599").set({ after: "1d" }, { timeout: 500 });
  await sim.run(60_000);
  assert.deepEqual([most, world.runs.length], [3, 599]);
  assert.throws(
    () => world.cluster.node("a").host(alarm, {} as never, { maxConcurrentTimers: 0 }),
    {
      message: /maxConcurrentTimers/,
    },
  );
});

scenario("a timer that waits for its key leaves its slot to other keys", once, async (sim) => {
  const none = { input: z.void(), output: z.void() };
  const till = defineSession("till", {
    version: 1,
    state: z.object({}),
    methods: { set: { ...none, input: z.int() }, tick: none, pay: { ...none, input: z.int() } },
  });
  const started: string[] = [];
  const cluster = await ProgramCluster.start(sim, "a", (node) =>
    node.host(till, {
      create: () => ({}),
      set: (after, { setTimer }) => setTimer("t", { method: "tick", after }),
      tick: async (_, { key }) => void await sleep(started.push(key) && 1000),
      pay: async (ms) => void await sleep(ms),
    }, { maxConcurrentTimers: 1 }));
  const session = (key: string) => cluster.node("a").session(till, key);
  await session("first").set(100);
  await session("busy").set(300);
  await session("idle").set(2000);
  await sim.run(600);
  // The key is taken while its timer waits for the slot, and then is never free.
  let isOver = false;
  const payers = [1, 2].map(async () => {
    while (!isOver) await session("busy").pay(5000, { timeout: "60s" });
  });
  await sim.run(2000);
  assert.deepEqual(started, ["first", "idle"]);
  await sim.run(10_000);
  assert.deepEqual(started, ["first", "idle", "busy"]);
  isOver = true;
  await Promise.all(payers);
});
