// The shared journal with long segments, stuck logs and little room.
import assert from "node:assert/strict";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { MycnetError } from "../../../core/kernel/errors.ts";
import { storeOf } from "../coordination/damage.ts";
import { journalsOf } from "../damaged_disk.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { options } from "./disk_faults.ts";
import { ManyLogs } from "./many_logs.ts";

const once = { ...options, seeds: 1 };

async function assertSurvivesPowerFailure(world: ManyLogs): Promise<void> {
  world.nodes.x.crash({ loseUnsynced: true });
  await world.nodes.x.start();
  await world.assertIntact();
}

/** Gives the files of the shards a capacity. */
function limitDisk(world: ManyLogs, capacity: number): Disposable {
  const { x } = world.nodes;
  const stores = Object.getPrototypeOf(storeOf(x));
  const check = async (name: string, bytes: number) => {
    if (!name.startsWith("shards")) return;
    const others = (await world.files("x")).filter((it) => it !== name);
    const used = others.reduce((sum, it) => sum + (x.disk.peek(it)?.length ?? 0), 0);
    if (used + bytes > capacity) throw new MycnetError("unavailable", "no space left on device");
  };
  const { reserve, write } = stores;
  stores.reserve = async function (name, bytes) {
    await check(name, bytes);
    return await reserve.call(this, name, bytes);
  };
  stores.write = async function (name, bytes, ...rest) {
    await check(name, bytes.length);
    return await write.call(this, name, bytes, ...rest);
  };
  return { [Symbol.dispose]: () => void Object.assign(stores, { reserve, write }) };
}

extendedScenario("a long segment that was truncated counts as damaged", once, async (sim) => {
  const world = await ManyLogs.start(sim, { hosts: "x", logs: ["a", "b"], shards: 640 });
  const { x } = world.nodes;
  const used = (file: string) => x.disk.peek(file)!.findLastIndex((it) => it !== 0) + 1;
  const file = "shards-00000002.journal";
  while (!x.disk.peek(file) || used(file) < 4.2e6) await world.append("a", 0, 700_000);
  await sim.run(2000);
  const cut = Math.ceil(used(file) / 512) * 512 + 100;
  for (let at = 0; at < 5; at++) await world.append("b");
  x.crash();
  await storeOf(x).write(file, x.disk.peek(file)!.slice(0, cut));
  await x.start();
  await sim.run(1000);
  assert.ok(sim.logs.some((it) => /is damaged/.test(it.message)));
});

scenario(
  "the backlog of one log does not cost another a segment for each append",
  once,
  async (sim) => {
    const world = await ManyLogs.start(sim, { hosts: "xy", logs: ["stuck"] });
    const { x, y } = world.nodes;
    const lastSegment = async () => Number(/\d{8}/.exec((await journalsOf(x)).at(-1)!)![0]);
    world.hostOn(x.value, "x", "healthy");
    await sim.run(5000);
    const shard = [0, 1].find((it) => world.primaryOf("stuck", it).name === "x")!;
    y.crash();
    for (let at = 0; at < 5; at++) world.append("stuck", shard, 1_000_000).catch(() => {});
    await sim.run(10_000);
    const before = await lastSegment();
    for (let at = 0; at < 20; at++) await world.append("healthy");
    assert.ok(await lastSegment() <= before + 2);
  },
);

scenario("a log that is not hosted blocks no other on a small disk", once, async (sim) => {
  const world = await ManyLogs.start(sim, { hosts: "x", logs: ["busy", "old"] });
  using _limit = limitDisk(world, 30 * 2 ** 20);
  await world.fill("old", 0.75);
  await world.unhost("old");
  await world.fill("busy", 10);
});

scenario("drops free a full disk", once, async (sim) => {
  const world = await ManyLogs.start(sim, { hosts: "x", logs: ["busy", "old1", "old2"] });
  const { x, v } = world.nodes;
  for (const log of ["old1", "old2"]) {
    await world.fill(log, 0.5);
    await world.unhost(log);
  }
  await world.fill("busy", 9);
  x.disk.full = true;
  world.fill("busy", 2).catch(() => {});
  await sim.run(5000);
  for (const log of ["old1", "old2"]) await v.value.get(replicationLog).drop(log);
  await sim.run(20_000);
  const left = async () => (await world.files("x")).filter((it) => it.includes("old"));
  assert.deepEqual((await left()).filter((it) => x.disk.peek(it)!.length > 512), []);
  x.disk.full = false;
  await sim.run(20_000);
  assert.deepEqual(await left(), []);
  assert.deepEqual(await world.filesWith("x", "of old"), []);
});

for (const when of ["serves", "joins"]) {
  scenario(`a checkpoint that hangs while a log ${when} holds up no other`, once, async (sim) => {
    const world = await ManyLogs.start(sim, { hosts: "x", logs: ["busy", "quiet"] });
    await world.append("quiet");
    if (when === "joins") {
      world.unstorable.add("quiet");
      await world.unhost("quiet");
      await world.fill("busy", 2);
      world.unstorable.clear();
      world.host("quiet");
    }
    world.hanging.add("quiet");
    for (let at = 0; at < 14; at++) {
      await world.fill("busy", 1);
      await sim.run(2000);
    }
    assert.ok((await journalsOf(world.nodes.x)).length <= 6);
    assert.match(`${world.nodes.x.value.health().reasons}`, /"quiet".*a checkpoint is overdue/);
    world.hanging.clear();
    await world.assertIntact();
    await world.append("quiet");
    await assertSurvivesPowerFailure(world);
  });
}

scenario("a drop finishes although the checkpoint of another log hangs", once, async (sim) => {
  const world = await ManyLogs.start(sim, { hosts: "x", logs: ["other", "old"] });
  for (const log of world.wanted) await world.append(log);
  await world.unhost("old");
  world.hanging.add("other");
  await world.nodes.v.value.get(replicationLog).drop("old");
  await sim.run(60_000);
  assert.deepEqual(await world.filesWith("x", "of old"), []);
  world.hanging.clear();
  await assertSurvivesPowerFailure(world);
});

for (const isParked of [true, false]) {
  const name = `a log that is ${
    isParked ? "" : "not "
  }parked can be hosted and read on a full disk`;
  scenario(name, once, async (sim) => {
    const world = await ManyLogs.start(sim, { hosts: "x", logs: ["busy", "old"] });
    const { x } = world.nodes;
    await world.append("old");
    if (!isParked) world.unstorable.add("old");
    await world.unhost("old");
    await world.fill("busy", 1);
    x.disk.full = !isParked;
    await world.fill("busy", 0.25);
    await sim.run(1000);
    x.disk.full = true;
    await world.append("busy", 0, 500_000); // Past the middle, where the next segment is reserved.
    assert.equal((await world.files("x")).some((it) => it.endsWith(".parked")), isParked);
    world.host("old");
    await sim.run(10_000);
    assert.match(`${x.value.health().reasons}`, /disk is full/);
    await world.primaryOf("old", 0).primary.committed();
    x.disk.full = false;
    world.unstorable.clear();
    await assertSurvivesPowerFailure(world);
  });
}

scenario("a checkpoint stores one shard of a small log at a time", once, async (sim) => {
  const world = await ManyLogs.start(sim, { hosts: "x", logs: ["log"], shards: 12 });
  for (let shard = 0; shard < 12; shard++) await world.append("log", shard);
  world.checkpoints.most = 0;
  await world.fill("log", 5);
  await sim.run(2000);
  assert.equal(world.checkpoints.most, 1);
  await assertSurvivesPowerFailure(world);
});

scenario("on a slow disk, the shards of a checkpoint wait for it together", once, async (sim) => {
  const world = await ManyLogs.start(sim, { hosts: "x", logs: ["log"], shards: 32 });
  for (let shard = 0; shard < 32; shard++) await world.append("log", shard);
  world.checkpointMs = 500;
  await world.fill("log", 5);
  await sim.run(3000);
  assert.equal(world.checkpoints.running, 0, "one after the other, they would take 16 s");
  assert.ok(world.checkpoints.most > 1);
  await assertSurvivesPowerFailure(world);
});
