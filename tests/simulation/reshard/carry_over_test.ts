// What a type keeps when it is resharded.
import assert from "node:assert/strict";
import { z } from "zod";
import { backups } from "../../../core/contracts/backups.ts";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { sessions } from "../../../core/contracts/session_provider.ts";
import { defineTable } from "../../../mod.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { assertHeals } from "../liveness.ts";
import { once, patient } from "../sessions/fixture.ts";
import { alone, Copy, entriesOf, note } from "../sessions/history_fixture.ts";
import { ProgramCluster } from "../sessions/program.ts";
import { account, accountWith, keysOf, World } from "./fixture.ts";

const keys = keysOf(40);

extendedScenario("states, indexes and unique values survive both directions", once, async (sim) => {
  const world = await World.start(sim, "abc");
  await world.addToEach(keys, 500);
  for (const key of keys) await world.session(key).claim(`${key}@example.com`);
  const layouts = [{ shards: 7, partitioned: true }, { shards: 1 }, {
    shards: 3,
    partitioned: false,
  }];
  for (const layout of layouts) {
    const phases = new Set();
    const report = await world.reshard({ ...layout, onProgress: (it) => phases.add(it.phase) });
    assert.equal([...phases].join(), "checked,preparing,closing,copying,switching,indexing,done");
    assert.equal(report.copiedSessions, keys.length);
    assert.ok(report.pauseMs < 1000, `${report.pauseMs}`);
    assert.equal(world.cluster.routes("account").shards, layout.shards);
    await world.assertBalances(keys, 500);
    const all = world.cluster.node("c").sessions(account);
    assert.equal(await all.count(), keys.length);
    assert.equal(await all.index("byKind", { kind: "plain" }).count(), keys.length);
    const owner = await all.index("byEmail", { email: "org2/7@example.com" }).first();
    assert.equal(owner.key, "org2/7");
    for (const key of keys.slice(1)) {
      await assert.rejects(world.session(keys[0]).claim(`${key}@example.com`), {
        code: "unique_violation",
      });
    }
  }
  await world.assertSwept(3);
  await assertHeals(sim, [...world.cluster.nodes.values()]);
});

extendedScenario(
  "calls, transactions, timers and jobs take effect once",
  { ...once, seeds: 3 },
  async (sim) => {
    const world = await World.start(sim, "abc");
    await world.addToEach(keys, 0);
    for (const [at, key] of keys.entries()) await world.session(key).renewIn(1000 + 75 * at);
    const expected = new Map(keys.map((it) => [it, 0]));
    let isOver = false;
    const repeat = async (step) => {
      for (let at = 0; !isOver; at++) await step(at);
    };
    const load = [..."abc"].flatMap((name, own) => {
      const node = world.cluster.node(name);
      const transfer = async (at) => {
        const from = keys[(at + own) % 40];
        const to = keys[(7 * at + own + 1) % 40];
        await node.transaction(async (tx) => {
          await tx.session(account, from).add(-3);
          await tx.session(account, to).add(3);
        }, patient);
        expected.set(from, expected.get(from) - 3);
        expected.set(to, expected.get(to) + 3);
        await sim.run(30);
      };
      const add = async (at) => {
        const key = keys[(3 * at + own) % 40];
        await Promise.all([1, 1].map((it) => world.session(key, node).add(it, patient)));
        expected.set(key, expected.get(key) + 2);
        await sim.run(30);
      };
      return [repeat(transfer), repeat(add)];
    });
    for (const shards of [5, 3, 4]) {
      await sim.run(900);
      await world.reshard({ shards });
    }
    isOver = true;
    await Promise.all(load);
    await sim.run(10_000);
    for (const key of keys) {
      assert.equal(
        await world.session(key).balance(),
        expected.get(key),
        key,
      );
    }
    assert.deepEqual([...world.charged.values()].sort(), keys.toSorted());
  },
);

extendedScenario(
  "a call whose answer was lost before the switch is not run again",
  once,
  async (sim) => {
    const world = await World.start(sim, "abcd", account, "abc");
    const caller = world.cluster.node("d");
    await world.session("k", caller).add(1);
    const hanging = world.session("k").hang(300);
    await sim.run(50);
    const added = world.session("k", caller).add(1, patient);
    await sim.run(100);
    sim.partition(["d"], ["a", "b", "c"]);
    await hanging;
    await sim.run(100);
    assert.equal(await world.session("k").balance(undefined, patient), 2);
    await sim.run(15_000);
    await world.reshard({ shards: 5 });
    sim.heal();
    assert.equal(await added, 2);
    assert.equal(await world.session("k").balance(), 2);
  },
);

scenario("idempotency keys and expiry carry over", once, async (sim) => {
  const world = await World.start(sim, "a", accountWith({ expireAfter: "1m" }));
  const add = (key) => world.session(key).add(1, { idempotencyKey: `"${key}"` });
  for (const key of [...keys, 'a"b\\']) await add(key);
  await world.reshard({ shards: 5 });
  for (const key of [...keys, 'a"b\\']) assert.equal(await add(key), 1);
  await sim.run(100_000);
  assert.equal(await world.node.sessions(world.type).count(), 0);
});

extendedScenario("subscriptions and live queries go on", once, async (sim) => {
  const world = await World.start(sim, "abc");
  const reader = world.cluster.node("b");
  await world.addToEach(keys.slice(0, 8), 1);
  const events = keys.slice(0, 8).map((key) => {
    const seen = [];
    void (async () => {
      for await (const it of world.session(key, reader).subscribe()) seen.push(it.value);
    })().catch((error) => seen.push(error.message));
    return seen;
  });
  let listed = [];
  void (async () => {
    const query = reader.sessions(account).index("byKind", { kind: "plain" });
    for await (const page of query.watch({ limit: 100 })) listed = page;
  })().catch(() => {});
  await sim.run(500);
  for (const [at, shards] of [6, 1].entries()) {
    await world.reshard({ shards });
    await world.addToEach(keys.slice(0, 8), 1);
    await sim.run(3000);
    for (const key of keys.slice(8 + 6 * at, 14 + 6 * at)) {
      const before = listed.length;
      await world.session(key).add(1);
      await sim.run(1000);
      assert.equal(listed.length, before + 1);
    }
  }
  assert.deepEqual(events, events.map(() => [2, 3]));
});

scenario("a listing and a query continue in the new shards", once, async (sim) => {
  const world = await World.start(sim, "a");
  const many = keysOf(1500);
  await world.addToEach(many, 1);
  const all = world.node.sessions(account);
  const listed = [];
  let counted;
  const onProgress = ({ phase }) => {
    if (phase === "copying") counted ??= all.index("byKind", { kind: "plain" }).count();
  };
  for await (const { key } of all.list()) {
    if (listed.push(key) === 10) await world.reshard({ shards: 5, onProgress });
  }
  assert.deepEqual(listed, many.toSorted());
  assert.equal(await counted, many.length);
});

scenario("a deleted session's event numbers are not used again", once, async (sim) => {
  const world = await World.start(sim, "a");
  for (let count = 0; count < 5; count++) await world.session("k").add(1);
  await world.session("k").remove();
  await world.reshard({ shards: 5 });
  const events = world.session("k").subscribe()[Symbol.asyncIterator]();
  const first = events.next();
  await sim.run(100);
  await world.session("k").add(1);
  assert.ok((await first).value.sequence > 5);
  await events.return();
});

extendedScenario("partitions answer when a type gains or loses them", once, async (sim) => {
  const partitioned = accountWith({ partitioned: true });
  const world = await World.start(sim, "a");
  await world.addToEach(keys, 1);
  const check = async () => {
    const partition = world.node.sessions(partitioned).partition("org1");
    assert.equal(await partition.count(), 8);
    assert.equal((await Array.fromAsync(partition.list())).length, 8);
    assert.equal(await partition.index("byKind", { kind: "plain" }).count(), 8);
  };
  await assert.rejects(check(), { remedy: /sessions reshard account --partitioned/ });
  await world.reshard({ partitioned: true, shards: 4 });
  await check();
  await world.cluster.deploy("a", world.program(partitioned));
  await world.reshard({ partitioned: false });
  await check();
});

extendedScenario(
  "hosts follow the stored layout through restarts, and status notes it",
  once,
  async (sim) => {
    const world = await World.start(sim, "abcd", account, "abc");
    await world.addToEach(keys, 1);
    await world.cluster.nodes.get("c").stop();
    await sim.run(20_000);
    await world.reshard({ shards: 6 });
    await world.addToEach(keys, 1);
    await world.cluster.start("c", world.program(account));
    await world.cluster.deploy("d", world.program(accountWith({ shards: 9 })));
    await world.assertSwept(6);
    for (const node of world.cluster.nodes.values()) node.crash();
    await Promise.all(Array.from(world.cluster.nodes.values(), (it) => it.start()));
    await world.assertBalances(keys, 2);
    await assertHeals(sim, [...world.cluster.nodes.values()]);
    const logs = await world.node.get(replicationLog).status();
    assert.match(
      logs.find((it) => it.name === "account").advice.join(),
      /resharded to 6 shards, but its definition says 2 shards/,
    );
  },
);

scenario("backups from before and after restore, and a drop starts over", once, async (sim) => {
  const world = await World.start(sim, "a");
  const take = () => Array.fromAsync(world.node.get(backups).take());
  const restore = (file) =>
    world.node.get(backups).restore(() => ReadableStream.from(file), { overwrite: true });
  await world.addToEach(keys, 1);
  const before = await take();
  await world.reshard({ shards: 5 });
  await world.addToEach(keys, 1);
  const after = await take();
  await restore(before);
  await world.assertBalances(keys, 1);
  await restore(after);
  await world.assertBalances(keys, 2);

  await assert.rejects(world.node.get(replicationLog).drop("account"), /still hosted/);
  await world.assertBalances(keys, 2);
  await world.cluster.hosted.get("a")[Symbol.asyncDispose]();
  await world.node.get(replicationLog).drop("account");
  await world.cluster.deploy("a", world.program(account));
  await world.assertBalances(keys, 0);
  await world.assertSwept(2);
});

extendedScenario("a memory-only type and a table keep their data", once, async (sim) => {
  const world = await World.start(sim, "abc", accountWith({ durability: "memory", indexes: {} }));
  await world.addToEach(keys, 1);
  await world.reshard({ shards: 5 });
  await sim.run(10_000);
  await world.assertBalances(keys, 1);

  const users = defineTable("user", { state: z.object({ name: z.string() }) });
  await world.node.host(users).whenReady();
  for (const key of keys) await world.node.table(users).put(key, { name: key });
  await world.node.get(sessions).reshard("user", { shards: 16 });
  assert.deepEqual(await world.node.table(users).getMany(keys), keys.map((name) => ({ name })));
});

scenario("a history is given up only on request, and consumers list again", once, async (sim) => {
  const node = await alone(sim);
  const copy = new Copy();
  copy.follow(node);
  for (const key of ["a", "b", "c", "d"]) await node.session(note, key).set(1);
  await sim.run(2000);
  const [{ position }] = await entriesOf(node, "d");
  const reshard = (options) => node.get(sessions).reshard("note", options);
  await assert.rejects(reshard({ shards: 5 }), { code: "conflict", remedy: /--drop-history/ });
  for (const [at, shards] of [5, 2].entries()) {
    await reshard({ shards, dropHistory: true });
    assert.deepEqual(await entriesOf(node, "a"), []);
    await node.session(note, "a").set(2 + at);
    await sim.run(5000);
    assert.equal(copy.listings, 2 + at);
  }
  await node.session(note, "b").remove(false);
  await sim.run(2000);
  assert.deepEqual(copy.values, { a: 3, c: 1, d: 1 });
  const entries = await entriesOf(node, "a");
  assert.equal(entries.length, 1);
  assert.ok(entries[0].position > position);
});

extendedScenario(
  "status recommends the command for a type with too few shards",
  once,
  async (sim) => {
    const cluster = await ProgramCluster.start(
      sim,
      "abcd",
      new World(sim, account).program(account),
    );
    const logs = await cluster.node("a").get(replicationLog).status();
    const { advice } = logs.find((it) => it.name === "account");
    assert.match(advice.join(), /`mycnet sessions reshard account --shards 16`/);
  },
);

extendedScenario("a transaction whose body outlasts a resharding runs again", once, async (sim) => {
  const world = await World.start(sim, "abc");
  const { node } = world;
  const groups = Array.from({ length: 8 }, (_, at) => keys.slice(3 * at, 3 * at + 1 + at % 3));
  for (const [round, layouts] of [[5], [3, 1]].entries()) {
    const switched = Promise.withResolvers<void>();
    const runs = groups.map((own, at) =>
      node.transaction(async (tx) => {
        for (const key of own) await tx.session(account, key).add(1);
        await switched.promise;
      }, { timeout: "50s", ...at >= 4 && { idempotencyKey: `${round} ${at}` } })
    );
    await sim.run(500);
    for (const shards of layouts) await world.reshard({ shards });
    switched.resolve();
    await Promise.all(runs);
    await world.assertBalances(groups.flat(), round + 1);
  }
});
