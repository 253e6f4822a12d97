// Jobs, timers, steps and bodies that kill their process are set aside, and all other work finishes.
import assert from "node:assert/strict";
import { defineSession } from "../../../mod.ts";
import { lossesOf, withLosses } from "../../../plugins/data/shards/rows/stored_timers.ts";
import { shards as shardRuntime } from "../../../plugins/data/shards/contract.ts";
import { scenario } from "../harness.ts";
import { assertHeals } from "../liveness.ts";
import { Cluster, many, once, queueOf, sleep } from "../queues/fixture.ts";
import {
  addNeighbours,
  alarm,
  alarmParts,
  assertFinished,
  flow,
  jobs,
  kinds,
  setAsideInLog,
  World,
} from "./world.ts";

const options = { ...once, stopNodes: false };

scenario(
  "poison of all kinds is found under random restarts",
  { ...options, seeds: 10 },
  async (sim) => {
    const world = await World.start(sim, "abc");
    const { random } = sim;
    const culprits = [1, 2].map((at) => [random.pick(kinds), `bad ${at}`]);
    const neighbours: string[] = [];
    for (const [kind, id] of culprits) {
      neighbours.push(...await addNeighbours(world, `beside ${id}`));
      world.poison.add(id);
      await world.add(kind, id).catch(() => world.add(kind, id));
      await sim.run(random.below(4000));
      const host = random.pick(world.cluster.hosts);
      if (host.state === "running") {
        await host.stop().catch(() => {});
        if (host.state === "stopped") await host.start();
      }
      await world.settle();
    }
    assertFinished(world, neighbours);
    assert.deepEqual(setAsideInLog(sim), ["bad 1", "bad 2"]);
    assert.ok(world.crashes.length <= 10, `${world.crashes}`);
    world.poison.clear();
    for (const [kind, id] of culprits) await world.retry(kind, id);
    await assertHeals(sim, world.cluster.hosts);
    await sim.until(() => culprits.every(([, id]) => world.finished.has(id)));
  },
);

for (const hosts of ["a", "abc"]) {
  scenario(
    `on ${hosts.length} hosts, work that many deploys interrupt is no suspect`,
    options,
    async (sim) => {
      const world = await World.start(sim, hosts);
      world.sound = () => sleep(280_000);
      const ids = ["job", "timer", "step"];
      for (const kind of ids) await world.add(kind, kind);
      for (let deploy = 0; deploy < 6; deploy++) {
        for (const host of world.cluster.hosts) {
          await sim.run(10_000);
          await host.stop();
          await host.start();
        }
      }
      await sim.run(600_000);
      assert.ok(ids.every((id) => world.started.filter((it) => it === id).length > 4));
      assertFinished(world, ids);
      assert.deepEqual(setAsideInLog(sim), []);
    },
  );
}

async function restartTwice(sim, worker): Promise<void> {
  for (const _ of [1, 2]) {
    await sim.run(8000);
    worker.crash();
    await worker.start();
  }
}

async function crashTwice(world: World): Promise<void> {
  for (const _ of [1, 2]) {
    await world.sim.until(() => world.started.length > 0);
    await world.sim.run(2000);
    world.kill("a");
    world.started.length = 0;
  }
}

for (const kind of ["job", "timer", "step"]) {
  scenario(
    `after two unrelated crashes, each ${kind} that ends lets two more run`,
    options,
    async (sim) => {
      const world = await World.start(sim, "a");
      world.sound = (id) => sleep(id === "fresh" ? 0 : 20_000);
      const ids = many(31).map(({ input }) => `${input}`);
      await Promise.all(ids.map((id) => world.add(kind, id)));
      await crashTwice(world);
      await sim.until(() => world.started.length > 0);
      await world.add(kind, "fresh");
      await sim.run(10_000);
      assert.deepEqual([world.started.length, [...world.finished]], [2, ["fresh"]]);
      await sim.run(5 * 20_000);
      assertFinished(world, ids);
    },
  );
}

for (const kind of ["job", "step", "timer"]) {
  scenario(
    `a ${kind} that waits for a suspect lends it its slot, and is not blamed`,
    options,
    async (sim) => {
      const world = await World.start(sim, "a");
      world.poison.add("bad");
      world.sound = (id, node) =>
        id === "parent"
          ? Promise.allSettled([
            node.queue(jobs).result("bad"),
            node.workflow(flow, "child").result(),
          ])
          : sleep(3000);
      await Promise.all([
        world.add(kind, "parent"),
        world.add("step", "child"),
        world.add("job", "bad"),
      ]);
      await world.settle();
      assertFinished(world, ["parent", "child"]);
      assert.deepEqual(setAsideInLog(sim), ["bad"]);
    },
  );
}

scenario("a queue whose suspects must wait keeps no slot from other work", options, async (sim) => {
  const world = await World.start(sim, "a");
  const limited = queueOf({ rate: { limit: 2, per: "1h" } }, "limited");
  const worker = await world.cluster.add("w", (node) => {
    node.work(limited, () => sleep(60_000));
    node.work(queueOf({}, "other"), (id) => sleep(30_000).then(() => void world.finished.add(id)));
  });
  await world.user.queue(limited).add(null);
  await world.user.queue(queueOf({}, "other")).add("other");
  await restartTwice(sim, worker);
  await sim.run(45_000);
  assertFinished(world, ["other"]);
  assert.equal((await world.user.queue(limited).status()).counts.waiting, 1);
});

scenario(
  "a suspect that hangs is named, and holds up the others for an hour",
  options,
  async (sim) => {
    const world = await World.start(sim, "a");
    let hanging;
    world.sound = () => sleep(20_000);
    for (const id of ["x", "y"]) await world.add("step", id);
    await crashTwice(world);
    world.sound = (id) => id === (hanging ??= id) ? new Promise(() => {}) : sleep(1);
    await sim.run(90_000);
    assert.match(
      world.cluster.reasons,
      /waits for a step of "[\w-]+"(;|$)/m,
    );
    await sim.run(3_600_000);
    assert.equal(world.finished.size, 1);
    assert.equal(world.cluster.reasons, "");
  },
);

scenario(
  "cancelling work that was set aside restores health, and undoes nothing",
  options,
  async (sim) => {
    const world = await World.start(sim, "a");
    for (const [kind, id] of [["job", "job"], ["body after a step", "run"], ["timer", "timer"]]) {
      world.poison.add(id);
      await world.add(kind, id);
      await world.settle();
    }
    const { node } = world.cluster;
    const run = node.workflow(flow, "run");
    await assert.rejects(run.result(), { code: "run_stuck", message: /lost 4 times in a row/ });
    await assert.rejects(run.skip(), { code: "conflict", message: /stuck in its body/ });
    await assert.rejects(run.cancel(), { code: "conflict", message: /stuck in its body/ });
    await world.settle();
    assert.equal((await run.get()).state, "stuck");
    assert.equal(world.crashes.length, 12);

    await run.cancel({ force: true });
    assert.equal(await node.queue(jobs).cancel("job"), true);
    world.poison.delete("timer");
    await node.session(alarm, "timer").set("timer");
    await assertHeals(sim, world.cluster.hosts, { copies: 1 });
  },
);

scenario("a suspect that waits for its queue's rate slows no other", options, async (sim) => {
  const world = await World.start(sim, "a");
  const limited = queueOf({ attempts: 3, rate: { limit: 2, per: "1h" } }, "limited");
  const other = queueOf({}, "other");
  const worker = await world.cluster.add("w", (node) => {
    node.work(limited, () => sleep(60_000));
    node.work(other, () => sleep(20_000), { concurrency: 100 });
  });
  await world.user.queue(limited).add(null);
  await world.user.queue(other).addMany(many(31));
  await restartTwice(sim, worker);
  await sim.run(110_000);
  assert.equal((await world.user.queue(other).status()).counts.completed, 31);
});

for (const limit of [{ concurrency: 1 }, { rate: { limit: 1, per: "2s" } }]) {
  scenario(
    `a backlog under ${Object.keys(limit)} does not starve a suspect`,
    options,
    async (sim) => {
      const world = await World.start(sim, "a");
      const limited = queueOf(limit, "limited");
      const worker = await world.cluster.add("w", (node) => {
        node.work(limited, (it) => sleep(it === "long" ? 20_000 : 100), { concurrency: 2 });
      });
      const queue = world.user.queue(limited);
      await queue.add("long", { id: "long" });
      await restartTwice(sim, worker);
      await queue.addMany(many(1000));
      await queue.result("long", { timeout: "30s" });
    },
  );
}

scenario("a suspect that reads a result at once keeps its slot", options, async (sim) => {
  const world = await World.start(sim, "a");
  const short = queueOf({ attempts: 3, timeout: "20s" }, "short");
  const long = queueOf({}, "long");
  await world.add("job", "done");
  const worker = await world.cluster.add("w", (node) => {
    node.work(long, () => sleep(60_000), { concurrency: 3 });
    node.work(short, () => sleep(15_000).then(() => node.queue(jobs).result("done")));
  });
  await world.user.queue(short).add(null, { id: "x" });
  await world.user.queue(long).addMany(many(3));
  await restartTwice(sim, worker);
  await world.user.queue(short).result("x");
});

scenario("a culprit that always waits for a result is set aside too", options, async (sim) => {
  const world = await World.start(sim, "a");
  const heavy = queueOf({ attempts: 100, backoff: "10ms" }, "heavy");
  await world.user.queue(jobs).add("later", { id: "later", delay: "1h" });
  await world.cluster.add("w", (node) => {
    node.work(heavy, () => {
      void sleep(3000).then(() => world.kill("w"));
      return node.queue(jobs).result("later");
    });
  });
  await world.user.queue(heavy).add(null, { id: "bad" });
  await assert.rejects(world.user.queue(heavy).result("bad"), /lost 8 times in a row/);
});

scenario("a job whose worker is only cut off is not set aside", options, async (sim) => {
  const world = await World.start(sim, "a");
  const long = queueOf({ attempts: 100, backoff: "10ms" }, "long");
  await world.cluster.add("w", (node) => node.work(long, (_, { signal }) => sleep(60_000, signal)));
  await world.user.queue(long).add(null, { id: "x" });
  for (let cuts = 0; cuts < 6; cuts++) {
    await sim.run(20_000);
    using _cut = sim.partition(["w"], ["a", "user"]);
    await sim.run(8000);
  }
  await world.user.queue(long).result("x");
  assert.equal((await world.user.queue(long).get("x")).attempts, 7);
});

for (const dies of [true, false]) {
  const name = `a timer that ${dies ? "kills its host after" : "only exceeds"} its timeout`;
  scenario(`${name} is ${dies ? "" : "not "}parked`, options, async (sim) => {
    const { set } = alarmParts.methods;
    const slow = defineSession("slow", { ...alarmParts, methods: { set, ring: set } });
    const world = new World(sim);
    const cluster = await Cluster.start(sim, "a", (node) =>
      node.host(slow, {
        create: () => null,
        set: (_, { setTimer }) => setTimer("ring", { method: "ring", after: "1s" }),
        async ring() {
          await sleep(8000);
          if (!dies) return new Promise(() => {});
          world.crashes.push("bad");
          world.kill("a");
        },
      }));
    await cluster.node.session(slow, "bad").set(null);
    await sim.run(3000);
    if (!dies) world.kill("a");
    await sim.run(600_000);
    assert.deepEqual(setAsideInLog(sim), dies ? ["bad"] : []);
    assert.ok(world.crashes.length <= 4);
  });
}

Deno.test("losses that release 4 has copied to a timer's next run do not count", () => {
  const timer = { name: "t", due: 5, method: "m", input: new Uint8Array(), failures: 0 };
  const parked = withLosses(timer, { count: 4, state: "parked" });
  assert.equal(lossesOf(parked).count, 4);
  assert.equal(lossesOf({ ...parked, due: 6 }), undefined);
});

scenario(
  "a suspect's last chance is not spoilt by a new culprit's second crash",
  options,
  async (sim) => {
    const world = await World.start(sim, "a");
    world.sound = () => sleep(4000);
    await world.add("timer", "sound");
    await crashTwice(world);
    await sim.until(() => world.started.includes("sound"));
    world.poison.add("bad");
    await world.add("job", "bad");
    await world.settle();
    assert.deepEqual(setAsideInLog(sim), ["bad"]);
    assertFinished(world, ["sound"]);
  },
);

scenario(
  "health reports parked timers, also after a restart, and none is due",
  options,
  async (sim) => {
    const world = await World.start(sim, "a");
    for (const id of ["x", "y"]) {
      world.poison.add(id);
      await world.add("timer", id);
    }
    await world.settle();
    await world.cluster.hosts[0].stop();
    await world.cluster.hosts[0].start();
    await sim.run(15_000);
    assert.match(world.cluster.reasons, /timers of "\w+" .* are parked/);
    const { open } = world.cluster.node.get(shardRuntime);
    const shards = await open(alarm.name);
    const [, , , , , [[, due]]] = await shards.ask(shards.shardOf("x"), "get", { key: "x" });
    assert.equal(due, 8.64e15, "release 4 would run it after a rollback");
  },
);
