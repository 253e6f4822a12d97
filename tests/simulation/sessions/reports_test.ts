// Faults that were reported for similar systems, replayed against sessions and transactions.
import assert from "node:assert/strict";
import { defineSession } from "../../../mod.ts";
import { ShardCopy } from "../../../plugins/data/shards/store/copy/shard_copy.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { list, listParts, once, patient, SessionWorld } from "./fixture.ts";

const keys = (count: number) => Array.from({ length: count }, (_, at) => `key${at}`);
const oneShard = defineSession("list", { ...listParts, shards: 1 });

// https://github.com/dapr/dapr/issues/4500
scenario(
  "timers that fell due during downtime run once each, a few at a time",
  once,
  async (sim) => {
    const world = await SessionWorld.start(sim, "a", oneShard);
    world.script = ({ setTimer }) => setTimer("tick", { method: "script", after: "20s" });
    await Promise.all(keys(500).map((key) => world.session(key).script(undefined, patient)));
    let [running, peak, finished] = [0, 0, 0];
    world.script = async () => {
      peak = Math.max(peak, ++running);
      await sim.run(500);
      running--;
      finished++;
    };
    await world.restartAll(30_000);
    await sim.until(() => running > 0);
    await world.session("other").push(1, patient);
    assert.ok(finished < 500, "a call does not wait for the backlog");
    await sim.until(() => finished === 500);
    await sim.run(5000);
    assert.deepEqual([peak, finished], [128, 500]);
  },
);

// https://github.com/systemd/systemd/issues/6036
for (const stepMs of [3_600_000, -3_600_000]) {
  scenario(`a timer set after a clock step of ${stepMs} ms fires on time`, once, async (sim) => {
    const world = await SessionWorld.start(sim, "a", oneShard);
    const set = (key: string, after: number) =>
      world.run(key, ({ setTimer }) => setTimer("tick", { method: "push", input: 1, after }));
    await set("earlier", 50_000);
    await sim.run(100);
    sim.clock("a").step(stepMs);
    await set("later", 1000);
    await sim.run(2000);
    assert.deepEqual(await world.session("later").read(), [1]);
  });
}

// https://github.com/dotnet/orleans/issues/2419
scenario(
  "timers survive a deploy that renames their type or removes their method",
  once,
  async (sim) => {
    const world = await SessionWorld.start(sim, "a");
    await world.run("key", ({ setTimer }) => {
      setTimer("first", { method: "slowPush", input: { item: 1, ms: 0 }, after: "5s" });
      setTimer("second", { method: "push", input: 2, after: "6s" });
    });
    world.definition = defineSession("renamed", listParts) as never;
    await world.restartAll();
    await assert.rejects(world.session("key").read(undefined, { timeout: "8s" }), {
      message: /list/,
    });
    const { slowPush: _, ...methods } = listParts.methods;
    world.definition = defineSession("list", { ...listParts, methods }) as never;
    await world.restartAll();
    await sim.run(10_000);
    assert.deepEqual(await world.session("key").read(undefined, patient), [2]);
    world.definition = list;
    await world.restartAll();
    await sim.run(30_000);
    assert.deepEqual(await world.session("key").read(undefined, patient), [2, 1]);
  },
);

// https://github.com/akka/akka-core/issues/27647
scenario(
  "a handler that never returns blocks neither its shard nor a handover",
  once,
  async (sim) => {
    const world = await SessionWorld.start(sim, "abc", oneShard);
    world.session("stuck").slowPush({ item: 1, ms: 2e9 }, patient).catch(() => {});
    await sim.run(100);
    assert.equal(await world.session("other").push(1, { timeout: "1s" }), 1);
    const stopped = world.ownerOf("stuck").stop();
    await sim.run(100);
    assert.equal(await world.session("other").push(2, { timeout: "4s" }), 2);
    await stopped;
  },
);

// https://github.com/citusdata/citus/issues/1030
extendedScenario(
  "recovery that overtakes a paused coordinator keeps a transaction atomic",
  once,
  async (sim) => {
    const world = await SessionWorld.start(sim, "abc");
    const committed: number[] = [];
    for (let item = 0; item < 10; item++) {
      const outcome = world.caller.value.transaction(async (tx) => {
        for (const key of keys(6)) await tx.session(list, key).push(item);
        sim.run(item * 2).then(() => sim.pause("user", 4000));
      }, { timeout: "2s" }).then(() => committed.push(item), () => {});
      await sim.run(5000);
      await outcome;
    }
    const [first, ...others] = await Promise.all(
      keys(6).map((key) => world.session(key).read(undefined, patient)),
    );
    for (const it of others) assert.deepEqual(it, first);
    assert.ok(committed.every((it) => first.includes(it)));
    assert.ok(first.length > 0 && first.length < 10, `${first}`);
  },
);

// https://github.com/dapr/dapr/issues/4801
scenario("expired sessions leave no events, timers or idempotency keys", once, async (sim) => {
  const rows = new Set<string>();
  const { applyAll } = ShardCopy.prototype;
  using _spy = { [Symbol.dispose]: () => void (ShardCopy.prototype.applyAll = applyAll) };
  ShardCopy.prototype.applyAll = function (changes, sequence) {
    for (const { key, value } of changes.flatMap((it) => it.rows)) {
      value ? rows.add(key) : rows.delete(key);
    }
    applyAll.call(this, changes, sequence);
  };
  const definition = defineSession("list", { ...listParts, shards: 1, expireAfter: "1m" });
  const world = await SessionWorld.start(sim, "a", definition);
  await Promise.all(
    keys(50).map(async (key) => {
      await world.session(key).push(1, { idempotencyKey: "once" });
      await world.run(
        key,
        ({ setTimer }) => setTimer("t", { method: "push", input: 2, after: 10 }),
      );
    }),
  );
  assert.ok(rows.size >= 150);
  for (const name of ["a", world.caller.name]) sim.clock(name).step(24 * 3_600_000);
  await sim.run(12 * 60_000);
  assert.deepEqual([...rows].sort(), ["floor", "rule"], "only the shard's own rows are left");
});
