// A resharding that is refused, cancelled or interrupted.
import assert from "node:assert/strict";
import { backups } from "../../../core/contracts/backups.ts";
import { coordination } from "../../../core/contracts/coordination.ts";
import { replicationLog, shardsTable } from "../../../core/contracts/replication_log.ts";
import { sessions } from "../../../core/contracts/session_provider.ts";
import { databases } from "../../../core/contracts/store.ts";
import { transactions } from "../../../core/contracts/transactions.ts";
import { formatRecord } from "../../../plugins/shared/node/cluster_format.ts";
import { ShardParticipant } from "../../../plugins/data/shards/transactions/shard_participant.ts";
import { sampledPairs } from "../../harness/seeds.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { assertHeals } from "../liveness.ts";
import { once, patient } from "../sessions/fixture.ts";
import { hosting, note } from "../sessions/history_fixture.ts";
import { account, accountWith, charges, keysOf, World } from "./fixture.ts";

const keys = keysOf(30);
const phases = ["preparing", "closing", "copying", "switching", "indexing"];

/** Returns an `onProgress` that acts at the start of a phase. */
function atPhase(phase: string, act: () => void) {
  let hasActed = false;
  return (report) => {
    if (report.phase !== phase || hasActed) return;
    hasActed = true;
    act();
  };
}

async function assertIntact(world: World, shards: number[]): Promise<void> {
  await world.assertBalances(keys, 1);
  await world.addToEach(keys, 1);
  const count = world.cluster.routes("account").shards;
  assert.ok(shards.includes(count), `${count}`);
  await assertHeals(world.sim, [...world.cluster.nodes.values()]);
  await world.assertSwept(count);
  await world.assertBalances(keys, 2);
  assert.equal(await world.node.sessions(account).index("byKind", { kind: "plain" }).count(), 30);
}

const crashes = [["its node", "a"], ["another host", "b"], ["all", "abc"]];
for (const [phase, [victim, names]] of sampledPairs(phases, crashes)) {
  extendedScenario(
    `the type recovers from a crash of ${victim} while ${phase}`,
    once,
    async (sim) => {
      const world = await World.start(sim, "abc");
      await world.addToEach(keys, 1);
      const victims = [...names].map((it) => world.cluster.nodes.get(it));
      const reached = Promise.withResolvers();
      const onProgress = atPhase(phase, reached.resolve);
      const outcome = world.reshard({ shards: 5, onProgress }).catch((error) => error);
      await reached.promise;
      await sim.run(sim.random.pick([0, 1, 3]));
      for (const it of victims) it.crash();
      // The others go on without the node.
      if (names.length === 1) await world.assertBalances(keys, 1);
      if (names === "b") assert.equal((await outcome).phase, "done");
      await Promise.all(victims.map((it) => it.start()));
      await assertIntact(world, phase === "indexing" || names === "b" ? [5] : [2, 5]);
    },
  );
}

extendedScenario("it can be cancelled until the switch, and run again", once, async (sim) => {
  const world = await World.start(sim, "abc");
  await world.addToEach(keys, 1);
  for (const phase of phases.slice(0, -1)) {
    const stop = new AbortController();
    const onProgress = atPhase(phase, () => stop.abort());
    await assert.rejects(world.reshard({ shards: 5, signal: stop.signal, onProgress }));
    const sinceMs = sim.now;
    await world.assertBalances(keys, 1);
    assert.ok(sim.now - sinceMs < 2000);
  }
  await world.assertSwept(2);
  const stop = new AbortController();
  const onProgress = atPhase("indexing", () => stop.abort());
  assert.equal(
    (await world.reshard({ shards: 5, signal: stop.signal, onProgress })).phase,
    "indexing",
  );
  await assertIntact(world, [5]);
});

extendedScenario(
  "a node that is cut off while it copies cannot switch later",
  once,
  async (sim) => {
    const world = await World.start(sim, "abc");
    await world.addToEach(keys, 0);
    const reached = Promise.withResolvers();
    const onProgress = atPhase("switching", () => {
      sim.partition(["a"], ["b", "c"]);
      reached.resolve();
    });
    const outcome = world.reshard({ shards: 5, onProgress }).catch((error) => error);
    await reached.promise;
    await Promise.all(keys.map((it) => world.session(it, world.cluster.node("b")).add(1, patient)));
    sim.heal();
    assert.ok(await outcome instanceof Error);
    await assertIntact(world, [2]);
  },
);

scenario("a handler that does not end has the old shards opened again", once, async (sim) => {
  const world = await World.start(sim, "a");
  await world.addToEach(keys, 1);
  const hanging = world.session("slow").hang(20_000, patient);
  await sim.run(100);
  await assert.rejects(world.reshard({ shards: 5 }), { code: "timeout", message: /a handler/ });
  await hanging;
  await world.assertBalances(keys, 1);
  await world.assertSwept(2);
});

scenario("what cannot be resharded is refused before anything closes", once, async (sim) => {
  const world = await World.start(sim, "a");
  const { node } = world;
  await world.addToEach(keys, 1);
  await node.queue(charges).add("x");
  const reshard = (type, options) => node.get(sessions).reshard(type, options);
  await assert.rejects(reshard("acount", { shards: 4 }), { code: "not_found" });
  await assert.rejects(reshard("account", { shards: 0 }), /shards/);
  await assert.rejects(reshard("mycnet.queues", { shards: 4 }), { code: "invalid_argument" });
  assert.equal((await reshard("account", { shards: 2 })).phase, "unchanged");
  const estimate = await reshard("account", { shards: 4, dryRun: true });
  assert.deepEqual([estimate.phase, estimate.sessions], ["checked", 30]);
  assert.ok(estimate.estimatedPauseMs > 0);

  const file = await Array.fromAsync(node.get(backups).take());
  await node.get(backups).restore(() => ReadableStream.from(file), {
    overwrite: true,
    paused: true,
  });
  await assert.rejects(reshard("account", { shards: 4 }), { remedy: /--unpause/ });
  assert.equal((await node.get(replicationLog).status())[0].generation, undefined);
});

extendedScenario("it is refused while a host has no room for the new shards", once, async (sim) => {
  const world = await World.start(sim, "abc");
  const large = "x".repeat(100_000);
  for (const key of keys) await world.session(key).describe(large);
  const onB = world.cluster.node("b").get(databases);
  onB.reserveBytes = () => 10_000_000;
  onB.freeBytes = () => 12_000_000;
  const phases = [];
  await assert.rejects(world.reshard({ shards: 5, onProgress: (it) => phases.push(it.phase) }), {
    code: "too_large",
    message: /do not fit on "b": it needs about 14 MB, and has 12 MB free/,
  });
  assert.deepEqual(phases, []);
  onB.freeBytes = () => 15_000_000;
  assert.equal((await world.reshard({ shards: 5 })).phase, "done");
});

for (const change of [{ shards: 1 }, { shards: 5 }, { partitioned: true }]) {
  const title = `a definition that has ${JSON.stringify(change)} already is refused at once`;
  scenario(title, once, async (sim) => {
    const world = await World.start(sim, "ab", account, "a");
    await world.addToEach(keys, 1);
    await world.cluster.nodes.get("a").stop();
    world.cluster.programs.set("a", world.program(accountWith(change)));
    await world.cluster.nodes.get("a").start();
    await sim.run(5000);
    for (const name of "ab") {
      const sinceMs = sim.now;
      await assert.rejects(world.reshard(change, name), {
        code: "conflict",
        remedy: /Deploy the definition with 2 shards/,
      });
      assert.ok(sim.now - sinceMs < 1000, `${sim.now - sinceMs} ms`);
    }
    await world.cluster.deploy("a", world.program(account));
    assert.equal((await world.reshard(change)).phase, "done");
    await world.assertBalances(keys, 1);
  });
}

extendedScenario(
  "hosts repeat a switch that a restore of the records has undone",
  once,
  async (sim) => {
    const world = await World.start(sim, "abc");
    await world.addToEach(keys, 0);
    const read = async () =>
      (await world.node.get(coordination).read(shardsTable, { prefix: "account/" })).entries;
    const before = await read();
    await world.reshard({ shards: 5 });
    await world.addToEach(keys, 1);
    await sim.run(10_000);
    for (const name of "abc") await world.cluster.hosted.get(name)[Symbol.asyncDispose]();
    const values = new Map((await read()).map((it) => [it.key, undefined]));
    for (const { key, value } of before) values.set(key, value);
    const writes = Array.from(values, ([key, value]) => ({ table: shardsTable, key, value }));
    const compared = [{ ...formatRecord, revision: 0 }];
    await world.node.get(coordination).commit({ if: compared, then: writes, else: writes });
    for (const node of world.cluster.nodes.values()) node.crash();
    await Promise.all(Array.from(world.cluster.nodes.values(), (it) => it.start()));
    await assertIntact(world, [5]);
  },
);

extendedScenario(
  "a participant that waits for a replaced shard's decision is aborted",
  once,
  async (sim) => {
    const world = await World.start(sim, "abcde", account, "ab");
    await world.cluster.deploy("c", hosting(note));
    await world.addToEach(keys, 1);
    const { control } = ShardParticipant.prototype;
    const deciding = Promise.withResolvers();
    ShardParticipant.prototype.control = function (input, context) {
      if (input[0] !== "decide") return control.call(this, input, context);
      deciding.resolve();
      return new Promise(() => {});
    };
    try {
      void world.cluster.node("e").transaction(async (tx) => {
        await tx.session(account, keys[0]).add(100);
        await tx.session(note, "n").set(1);
      }).catch(() => {});
      await deciding.promise;
    } finally {
      ShardParticipant.prototype.control = control;
    }
    for (const name of "ce") world.cluster.nodes.get(name).crash();
    await sim.run(10_000);
    await world.reshard({ shards: 1 });
    for (const name of "ce") await world.cluster.nodes.get(name).start();
    await world.node.session(note, "n").write("free", patient);
    assert.equal((await world.node.sessions(note).list().next()).value.state.n, 0);
    await sim.run(20_000);
    assert.deepEqual(await world.node.get(transactions).pending(), []);
    await world.assertBalances(keys, 1);
  },
);
