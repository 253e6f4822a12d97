// What shards do after damage and stalls, one case at a time, and what health says meanwhile.
import assert from "node:assert/strict";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { metricFamilies } from "../../../core/contracts/telemetry.ts";
import { damageJournal } from "../damaged_disk.ts";
import { options } from "./disk_faults.ts";
import { DiskWorld, keys } from "./disk_fixture.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { watchHealth } from "../liveness.ts";
import { LogWorld } from "./fixture.ts";

const once = { ...options, seeds: 1 };
const health = (node) => node.value.health().reports["replication-log"].reason ?? "healthy";

async function gauge(node, name: string): Promise<number | undefined> {
  let value;
  await using _found = node.value.with(metricFamilies, (it) => {
    if (it.name === `mycnet_shards_${name}`) value = it.read()[0]?.value;
  });
  return value;
}

extendedScenario(
  "an old copy of a host's files does not win by starting first",
  once,
  async (sim) => {
    using world = await DiskWorld.start(sim, "abc");
    const old = world.ownerOf(keys[0]);
    await world.disks.get(old)!.backUp();
    await world.changeAll();
    for (const host of world.hosts) host.crash();
    await world.disks.get(old)!.damage(["shard journal", "sessions.db"], "older");
    await old.start();
    await sim.run(20_000);
    assert.match(health(old), /cannot serve any shard of "account"/);
    for (const host of world.hosts) if (host !== old) await host.start();
    await world.heal();
    await world.assertIntact();
  },
);

scenario("a restarted copy waits for another member, or for an operator", once, async (sim) => {
  const world = await LogWorld.start(sim, "xy", { voters: "v" });
  await world.appendToAll();
  for (const name of "xy") sim.crash(name);
  await sim.restart("x");
  await world.add("z");
  await sim.run(20_000);
  assert.deepEqual(world.applied.flatMap((_, shard) => world.primaries(shard)), []);
  assert.match(health(world.nodes.x), /"x" has restarted.*start one of "y".*accept-loss numbers/);
  const logs = world.nodes.v.value.get(replicationLog);
  assert.deepEqual(await logs.acceptLoss("numbers"), [0, 1, 2, 3]);
  await world.assertIntact();
});

scenario("a new shard whose creator is wiped before it answers starts again", once, async (sim) => {
  const world = new LogWorld(sim, { voters: "v", definition: { shards: 16 } });
  for (const name of "vxyz") await world.add(name);
  const routes = world.nodes.v.value.get(replicationLog).routes("numbers");
  await sim.until(() => routes.owner(1) !== undefined, 30_000);
  const creator = world.nodes[routes.owner(1)!];
  creator.crash();
  creator.wipe();
  world.stored.delete(creator.name);
  await creator.start();
  await sim.run(30_000);
  for (const name of "xyz") assert.equal(health(world.nodes[name]), "healthy");
  await world.appendToAll();
  await world.assertIntact();
});

scenario(
  "a new shard does not wait for a creator that died before it answered",
  once,
  async (sim) => {
    const world = new LogWorld(sim, { voters: "v", definition: { shards: 16 } });
    for (const name of "vxyz") await world.add(name);
    const routes = world.nodes.v.value.get(replicationLog).routes("numbers");
    await sim.until(() => routes.owner(1) !== undefined, 30_000);
    const creator = world.nodes[routes.owner(1)!];
    creator.crash();
    await sim.run(15_000);
    await world.appendToAll();
    await creator.start();
    await sim.run(30_000);
    for (const name of "xyz") assert.equal(health(world.nodes[name]), "healthy");
    await world.assertIntact();
  },
);

scenario("a damaged journal is kept, and rebuilt from the other hosts", once, async (sim) => {
  using world = await DiskWorld.start(sim, "abc");
  const host = world.ownerOf(keys[0]);
  await world.changeAll();
  host.crash();
  await damageJournal(host);
  await host.start();
  await world.heal();
  await world.assertIntact();
  const { fields } = sim.logs.find((it) => /journal .* is damaged/.test(it.message))!;
  assert.ok(host.disk.peek(fields.kept[0].replace("file/", "")));
});

scenario("the only copy refuses to answer from a damaged journal", once, async (sim) => {
  using world = await DiskWorld.start(sim, "a");
  const [host] = world.hosts;
  for (let id = 0; id < 10; id++) await world.session("k").book(id);
  host.crash();
  await damageJournal(host);
  await host.start();
  await sim.run(10_000);
  await assert.rejects(world.session("k").entries(), {
    code: "state_lost",
    message: /accept-loss/,
  });
  assert.match(health(host), /3 shards out of service \(0, 1, 2\).*gone or damaged.*backup/);
  await host.value.get(replicationLog).acceptLoss("account");
  await world.heal();
  host.crash();
  await host.start();
  const entries = await world.session("k").entries(undefined, { timeout: "30s" });
  assert.deepEqual(entries.slice(0, 4), [0, 1, 2, 3], "the entries before the damage are saved");
});

scenario("damage that a running primary reads moves its calls on", once, async (sim) => {
  using world = await DiskWorld.start(sim, "abc");
  await world.changeAll();
  const host = world.ownerOf(keys[0]);
  await host.stop();
  await host.start();
  await world.heal();
  await sim.until(() => world.ownerOf(keys[0]) === host);
  world.disks.get(host)!.rot();
  assert.equal((await world.session(keys[0]).entries()).length, 1);
  await world.heal();
  await world.assertIntact();
  assert.ok(sim.logs.some((it) => /Replaced the damaged session database/.test(it.message)));
});

scenario("a backup that is dropped while idle comes back without traffic", once, async (sim) => {
  using world = await DiskWorld.start(sim, "abc");
  for (let ms = 1800; ms <= 2100; ms += 100) {
    sim.pause("c", ms);
    await sim.run(1200);
    sim.pause("b", 1000); // So the change that drops c is stored only when c is back.
    await sim.run(4000);
    await world.heal();
  }
});

scenario("a pause during a write is not a slow disk", once, async (sim) => {
  using world = await DiskWorld.start(sim, "abc");
  world.hosts[1].disk.delayMs = 20;
  const changed = world.changeAll();
  await sim.run(10);
  sim.pause("b", 12_000);
  await changed;
  await world.heal(25_000);
  assert.ok(!sim.logs.some((it) => /disk/.test(JSON.stringify([it.message, it.fields]))));
});

scenario("health and metrics name shards that are short of copies", once, async (sim) => {
  using world = await DiskWorld.start(sim, "abc");
  const [a, , c] = world.hosts;
  using watch = watchHealth(sim, world.nodes);
  c.crash();
  await sim.run(10_000);
  assert.deepEqual([health(a), await gauge(a, "short_of_copies")], ["healthy", 3]);
  await sim.run(25_000);
  assert.match(health(a), /3 shards short of copies \(0, 1, 2\).*2 of 3 in sync; start or re/);
  assert.ok(watch.checks > 0);
  await c.start();
  await world.heal();
  assert.equal(await gauge(a, "short_of_copies"), 0);
});

scenario("hosts without a copy report a shard whose members are all down", once, async (sim) => {
  const world = await LogWorld.start(sim, "wxyz", { voters: "v", config: { copies: 2 } });
  using watch = watchHealth(sim, Object.values(world.nodes), 2);
  for (const { node } of (await world.status()).shards[0].copies) {
    sim.crash(node);
  }
  await sim.run(35_000);
  const left = world.nodes[world.hosts[0]];
  assert.match(health(left), /out of service \(0\b.*none of its in-sync copies is running/);
  assert.ok(watch.checks > 0 && await gauge(left, "unavailable") > 0);
});

scenario("health names shards that cannot fail over without a quorum", once, async (sim) => {
  const world = await LogWorld.start(sim, "xyz", { voters: "v" });
  using watch = watchHealth(sim, Object.values(world.nodes));
  for (const name of "vx") sim.crash(name);
  await sim.run(35_000);
  assert.match(health(world.nodes.y), /out of service.*"x", which is down.*Raft quorum/);
  assert.ok(watch.checks > 0);
});

scenario("a caller reports a log whose hosts are all down", once, async (sim) => {
  const world = await LogWorld.start(sim, "xy", { voters: "v" });
  const { v } = world.nodes;
  v.value.get(replicationLog).routes("numbers");
  for (const name of "xy") sim.crash(name, { connections: "silent" });
  await sim.run(30_000);
  assert.match(health(v), /"numbers" has all shards out of service/);
  assert.equal(await gauge(v, "unavailable"), 4);
  await sim.restart("x");
  await sim.until(() => health(v) === "healthy", 30_000);
});

scenario(
  "a host that cannot open the only copies counts them as unavailable",
  once,
  async (sim) => {
    const world = await LogWorld.start(sim, "x", { voters: "v" });
    const { x } = world.nodes;
    x.crash();
    x.disk.failing = true;
    await x.start();
    await sim.run(3000);
    assert.equal(await gauge(x, "unavailable"), 4);
  },
);
