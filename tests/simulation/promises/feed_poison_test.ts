// What follows when a change, or the end of a listing, keeps killing the process of a consumer.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { shards as shardRuntime } from "../../../plugins/data/shards/contract.ts";
import type { Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { Cluster, once, sleep } from "../queues/fixture.ts";

const noteWith = (shards: number, history: "1h" | "1m") =>
  defineSession("note", {
    version: 1,
    shards,
    history,
    state: z.int(),
    methods: { set: { input: z.int(), output: z.void() } },
  });
const note = noteWith(4, "1h");

function startHost(sim: Simulation, type = note): Promise<Cluster> {
  return Cluster.start(sim, "a", (node) => {
    node.host(type, { create: () => 0, set: (value, context) => void (context.state = value) });
  });
}

/** Ends the calling process, which a supervisor starts again. */
function killWorker(sim: Simulation, name = "w"): Promise<never> {
  sim.crash(name);
  sim.scheduler.after(1000, () => void sim.restart(name));
  return new Promise(() => {});
}

/** Retries the consumer as an operator does. Returns true if anything was parked. */
async function retry(cluster: Cluster): Promise<boolean> {
  const shards = await cluster.node.get(shardRuntime).open("note");
  return (await shards.askAll("retryConsumer", { name: "copy" })).includes(true);
}

function blamedKeys(sim: Simulation): Set<unknown> {
  const blamed = sim.logs.filter((it) => /fails at one key/.test(it.message));
  return new Set(blamed.map((it) => it.fields.key));
}

scenario("a poison change parks its shard alone, until a retry", once, async (sim) => {
  const cluster = await startHost(sim);
  const copied = new Set<string>();
  let kills = 0;
  let isFixed = false;
  const worker = await cluster.add("w", (node) => {
    node.follow(note, "copy", async (changes) => {
      await sleep(200);
      if (!isFixed && changes.some(({ key }) => key === "poison")) {
        kills++;
        await killWorker(sim);
      }
      for (const { key } of changes) copied.add(key);
    });
  }, "sclerotia");
  await sim.run(5000);
  const keys = Array.from({ length: 40 }, (_, at) => at === 20 ? "poison" : `key ${at}`);
  await Promise.all(keys.map((key) => cluster.node.session(note, key).set(1)));
  await sim.run(150_000);
  assert.equal(kills, 4);
  assert.ok(copied.size >= 30, `only ${copied.size} changes were handled`);
  assert.match(worker.value.health().reasons.join(), /"copy".*Deploy a fixed handler.*retry/);
  assert.deepEqual(blamedKeys(sim), new Set(["poison"]));

  await worker.stop();
  await worker.start();
  await sim.run(60_000);
  assert.equal(kills, 4, "a restart allows no attempt");
  assert.ok(await retry(cluster));
  await sim.run(60_000);
  assert.equal(kills, 5, "a retry allows one attempt");

  isFixed = true;
  await worker.stop();
  assert.ok(await retry(cluster), "a retry waits for a node that runs the consumer");
  await worker.start();
  await sim.run(60_000);
  assert.ok(!await retry(cluster));
  assert.deepEqual(copied, new Set(keys));
  assert.deepEqual(worker.value.health().reasons, []);
});

scenario("an onListed that kills its process is parked, and blames no key", once, async (sim) => {
  const cluster = await startHost(sim);
  await cluster.node.session(note, "first").set(1);
  const copied = new Set<string>();
  let kills = 0;
  let returns = 0;
  let isFixed = false;
  const onListed = async () => {
    if (isFixed) return returns++;
    kills++;
    await cluster.node.session(note, `innocent ${kills}`).set(1);
    await sleep(200);
    await killWorker(sim);
  };
  const worker = await cluster.add("w", (node) => {
    node.follow(note, "copy", (changes) => {
      for (const { key } of changes) copied.add(key);
    }, { onListed });
  }, "sclerotia");
  await sim.run(90_000);
  assert.equal(kills, 4);
  assert.equal(copied.size, 1 + kills, "changes go on");
  assert.match(worker.value.health().reasons.join(), /"copy" of "note" fails/);
  assert.ok(sim.logs.some((it) => it.fields.error?.includes("4 times in a row in onListed")));
  assert.ok(!sim.logs.some((it) => /fails at one key/.test(it.message)));

  await retry(cluster);
  await sim.run(40_000);
  assert.equal(kills, 5, "a retry allows one attempt");
  isFixed = true;
  await retry(cluster);
  await sim.run(10_000);
  assert.equal(returns, 1);
  assert.deepEqual(worker.value.health().reasons, []);
});

scenario("an onResumed that kills its process is parked too", once, async (sim) => {
  const cluster = await startHost(sim);
  await cluster.node.session(note, "first").set(1);
  let kills = 0;
  const onResumed = async () => {
    kills++;
    await sleep(200);
    await killWorker(sim);
  };
  const worker = await cluster.add("w", (node) => {
    node.follow(note, "copy", () => {}, { onResumed });
  }, "sclerotia");
  await sim.run(3000);
  await worker.stop();
  await worker.start();
  await sim.run(90_000);
  // A node that resumes assumes one loss, since it cannot tell a stop from a crash.
  assert.equal(kills, 3);
  assert.ok(sim.logs.some((it) => it.fields.error?.includes("4 times in a row in onResumed")));
});

for (const culprit of ["change", "onListed"]) {
  scenario(`a parked ${culprit} outlasts a rolling deploy, until a retry`, once, async (sim) => {
    const cluster = await startHost(sim);
    const fixed = new Set<string>();
    let kills = 0;
    let successes = 0;
    const addWorker = (name: string) =>
      cluster.add(name, (node) => {
        const isFixed = fixed.has(name);
        const work = async () => {
          await sleep(200);
          if (isFixed) return void successes++;
          kills++;
          await killWorker(sim, name);
        };
        if (culprit === "change") node.follow(note, "copy", work);
        else node.follow(note, "copy", () => {}, { onListed: work });
      }, "sclerotia");
    const workers = [await addWorker("w1"), await addWorker("w2")];
    await cluster.node.session(note, "poison").set(1);
    await sim.run(120_000);
    assert.equal(kills, 4);

    // The node that runs the consumer goes first, and hands it to one with the old code.
    const problemsOf = (worker: typeof workers[0]) => worker.value.health().reasons;
    for (const worker of workers.toSorted((a, b) => problemsOf(b).length - problemsOf(a).length)) {
      fixed.add(worker.name);
      await worker.stop();
      await worker.start();
      await sim.run(30_000);
    }
    assert.deepEqual([kills, successes], [4, 0]);
    await retry(cluster);
    await sim.run(30_000);
    assert.deepEqual([kills, successes], [4, 1]);
    assert.deepEqual(workers.flatMap(problemsOf), []);
  });
}

scenario("an onListed stays parked when its node resigns, or lists again", once, async (sim) => {
  const brief = noteWith(1, "1m");
  const cluster = await startHost(sim, brief);
  const listings = new Set<string>();
  let kills = 0;
  const onListed = async () => {
    await sleep(200);
    kills++;
    await killWorker(sim);
  };
  await cluster.add("w", (node) => {
    node.follow(brief, "copy", (_changes, { listing }) => {
      listings.add(listing);
      if (listings.size === 1) throw new Error("the database is down");
    }, { onListed });
  }, "sclerotia");
  await sim.run(60_000);
  assert.equal(kills, 4);
  await cluster.node.session(brief, "key").set(1);
  await sim.run(240_000);
  assert.deepEqual([kills, listings.size], [4, 2]);
});

scenario("a shard stays parked at its key when its changes expire", once, async (sim) => {
  const brief = noteWith(1, "1m");
  const cluster = await startHost(sim, brief);
  const copied = new Set<string>();
  let kills = 0;
  let isFixed = false;
  await cluster.add("w", (node) => {
    node.follow(brief, "copy", async (changes) => {
      await sleep(200);
      if (!isFixed && changes.some(({ key }) => key === "poison")) {
        kills++;
        await killWorker(sim);
      }
      for (const { key } of changes) copied.add(key);
    }, { onListed: () => {} });
  }, "sclerotia");
  await sim.run(5000);
  await cluster.node.session(brief, "poison").set(1);
  for (let value = 1; value <= 5; value++) {
    await sim.run(45_000);
    await cluster.node.session(brief, "innocent").set(value);
  }
  assert.ok(sim.logs.filter((it) => /starts with a listing/.test(it.message)).length > 1);
  assert.equal(kills, 4);
  assert.deepEqual(blamedKeys(sim), new Set(["poison"]));

  isFixed = true;
  await retry(cluster);
  await sim.run(30_000);
  assert.deepEqual(copied, new Set(["innocent", "poison"]));
});

scenario("a callback that asks for a new listing has lost no process", once, async (sim) => {
  const cluster = await startHost(sim);
  let handlerRestarts = 0;
  let listedRestarts = 0;
  let isListed = false;
  const worker = await cluster.add("w", (node) => {
    node.follow(note, "copy", (_changes, { restart }) => {
      if (handlerRestarts++ < 6) restart();
    }, {
      onListed: ({ restart }) => {
        // The first call is cut short by the crash.
        if (listedRestarts++ === 0) return new Promise(() => {});
        if (handlerRestarts <= 6 || listedRestarts < 12) restart();
        else isListed = true;
      },
    });
  }, "sclerotia");
  await sim.run(5000);
  void killWorker(sim);
  await cluster.node.session(note, "key").set(1);
  await sim.run(60_000);
  assert.ok(isListed);
  assert.deepEqual(worker.value.health().reasons, []);
});
