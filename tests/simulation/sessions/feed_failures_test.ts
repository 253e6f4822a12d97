// A consumer makes progress through rate limits, refused keys and late writers.
import assert from "node:assert/strict";
import { backups } from "../../../core/contracts/backups.ts";
import { MycnetError } from "../../../mod.ts";
import { shards as shardRuntime } from "../../../plugins/data/shards/contract.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { once } from "./fixture.ts";
import { alone, Copy, healthOf, hosting, note, typeWith } from "./history_fixture.ts";
import { ProgramCluster, sleep } from "./program.ts";

const single = typeWith({ history: "1h", shards: 1 });
const importNumbers = (node, count) =>
  node.sessions(note).importMany(
    Array.from({ length: count }, (_, n) => ({ key: `k${n}`, state: { n } })),
  );

scenario("a consumer gets through a rate limit, listed or following", once, async (sim) => {
  const node = await alone(sim);
  await importNumbers(node, 300);
  const values = new Map();
  const requests = new Map();
  node.follow(note, "copy", (changes) => {
    const second = Math.floor(Date.now() / 1000);
    for (const { key, state } of changes) {
      requests.set(second, (requests.get(second) ?? 0) + 1);
      if (requests.get(second) > 20) throw new Error("429");
      values.set(key, state.n);
    }
  });
  await sim.run(60_000);
  assert.equal(values.size, 300);
  await node.sessions(note).updateMany({ prefix: "" }, (state) => void (state.n = -1));
  await sim.run(60_000);
  assert.deepEqual(new Set(values.values()), new Set([-1]));
  assert.doesNotMatch(await healthOf(node), /consumer/);
});

scenario("a batch that exceeds the timeout is split", once, async (sim) => {
  const node = await alone(sim, single);
  await importNumbers(node, 100);
  let isListed = false;
  node.follow(note, "copy", (changes) => sleep(100 * changes.length), {
    timeout: "3s",
    onListed: () => isListed = true,
  });
  await sim.run(60_000);
  assert.ok(isListed);
});

scenario("a key that fails alone holds only its shard, and loses no change", once, async (sim) => {
  const node = await alone(sim);
  const seen = [];
  let isBroken = true;
  node.follow(note, "copy", (changes) => {
    if (isBroken && changes.some((it) => it.key === "bad")) throw new Error("refused");
    seen.push(...changes);
  });
  await sim.run(1000);
  for (const n of [1, 2]) await node.session(note, "bad").set(n);
  await importNumbers(node, 30);
  await sim.run(30_000);
  assert.equal(new Set(seen.map((it) => it.shard)).size, 2);
  isBroken = false;
  await sim.run(30_000);
  assert.deepEqual(seen.filter((it) => it.key === "bad").map((it) => it.state.n), [1, 2]);
  assert.equal(seen.length, 32);
});

scenario("an operator lets a consumer go past a key", once, async (sim) => {
  const node = await alone(sim, single);
  await importNumbers(node, 5);
  const keys = [];
  node.follow(note, "copy", (changes) => {
    if (changes.some((it) => it.key === "k2")) throw new Error("refused");
    keys.push(...changes.map((it) => it.key));
  });
  await sim.run(10_000);
  assert.deepEqual(keys, ["k0", "k1"]);
  const { open } = node.get(shardRuntime);
  const shards = await open("note");
  await shards.ask(0, "setAside", { name: "copy", key: "k2" });
  await sim.run(40_000);
  assert.deepEqual(keys, ["k0", "k1", "k3", "k4"]);
  const listed = await shards.ask(0, "keysSetAside", { name: "copy" });
  assert.deepEqual(listed, [{ key: "k2", reason: "refused" }]);
});

extendedScenario(
  "keys that are set aside are bounded, and outlast a restart",
  once,
  async (sim) => {
    const cluster = await ProgramCluster.start(sim, "a", hosting(single));
    const values = new Map();
    let refusedBelow = 100;
    const follow = (node) =>
      node.follow(note, "copy", (changes, { setAside }) => {
        for (const { key, state } of changes) {
          if (state.n < refusedBelow) setAside(key, "too small");
          else values.set(key, state.n);
        }
      });
    await importNumbers(cluster.node("a"), 110);
    follow(cluster.node("a"));
    await sim.run(3000);
    await cluster.deploy("a", hosting(single));
    const node = cluster.node("a");
    follow(node);
    await node.session(note, "k0").set(500);
    await sim.run(20_000);
    assert.deepEqual([values.size, values.get("k0")], [11, 500]);
    assert.match(await healthOf(node), /99 keys are set aside/);
    for (const key of ["x", "y"]) await node.session(note, key).set(1);
    await sim.run(5000);
    assert.match(await healthOf(node), /fails/);
    refusedBelow = 0;
    await sim.run(60_000);
    assert.equal(values.size, 112);
    assert.doesNotMatch(await healthOf(node), /consumer/);
  },
);

scenario("a state that cannot be migrated is set aside until it is gone", once, async (sim) => {
  const cluster = await ProgramCluster.start(sim, "a", hosting(single));
  await cluster.node("a").session(note, "bad").set(Number.MAX_SAFE_INTEGER);
  await cluster.node("a").session(note, "good").set(1);
  const newer = typeWith({ history: "1h", shards: 1, stateVersion: 2 });
  await cluster.deploy("a", hosting(newer));
  const node = cluster.node("a");
  const copy = new Copy();
  copy.follow(node, newer);
  await sim.run(20_000);
  assert.deepEqual([copy.seen, copy.listings], [["good=100"], 1]);
  assert.match(await healthOf(node), /1 key is set aside/);
  await node.sessions(newer).deleteMany({ prefix: "bad" });
  await sim.run(2000);
  assert.deepEqual(copy.seen, ["good=100", "bad=undefined"]);
  assert.doesNotMatch(await healthOf(node), /consumer/);
});

scenario("changes go on while onListed fails", once, async (sim) => {
  const node = await alone(sim);
  const keys = [];
  node.follow(note, "copy", (changes) => keys.push(changes[0].key), {
    onListed: () => assert.ok(keys.length > 0),
  });
  await sim.run(3000);
  assert.match(await healthOf(node), /fails/);
  await node.session(note, "k").set(1);
  await sim.run(20_000);
  assert.doesNotMatch(await healthOf(node), /consumer/);
});

scenario("the keys of a batch that finishes late are delivered again", once, async (sim) => {
  const node = await alone(sim);
  await importNumbers(node, 2);
  const values = new Map();
  let batches = 0;
  node.follow(note, "copy", async (changes) => {
    if (batches++ === 0) await sleep(30_000);
    for (const { key, state } of changes) values.set(key, state?.n);
  }, { timeout: "5s" });
  await sim.run(15_000);
  await node.session(note, "k0").remove(false);
  await node.session(note, "k1").set(7);
  await sim.run(17_000);
  assert.deepEqual(Object.fromEntries(values), { k0: undefined, k1: 7 });
  const settled = batches;
  await sim.run(30_000);
  assert.equal(batches, settled);
});

scenario("a paused restore pauses consumers", once, async (sim) => {
  const node = await alone(sim);
  await node.session(note, "k").set(1);
  const file = await Array.fromAsync(node.get(backups).take());
  const copy = new Copy();
  copy.follow(node);
  await node.session(note, "later").set(2);
  await sim.run(1000);
  await node.get(backups).restore(() => file, { overwrite: true, paused: true });
  await sim.run(60_000);
  assert.deepEqual(copy.values, { k: 1, later: 2 });
  await node.get(backups).unpause();
  await sim.run(20_000);
  assert.deepEqual(copy.values, { k: 1 });
});

async function shardsOf(node) {
  const { open } = node.get(shardRuntime);
  return await open("note");
}

extendedScenario(
  "each troubled consumer is named, with the way past its key",
  once,
  async (sim) => {
    const node = await alone(sim, single);
    await importNumbers(node, 1);
    node.follow(note, "aside", ([{ key }], { setAside }) => setAside(key, "refused"));
    node.follow(note, "stuck", () => Promise.reject(new Error("long ".repeat(200))));
    const outage = new MycnetError("unavailable", "down", { details: { reason: "outage" } });
    node.follow(note, "down", () => Promise.reject(outage));
    await sim.run(10_000);
    const health = await healthOf(node);
    assert.match(health, /aside\W+of\W+note\W+is incomplete/);
    assert.match(health, /set-aside note stuck --add KEY/);
    assert.match(health, /down\W+of\W+note\W+fails;/);
    const { consumers } = await (await shardsOf(node)).ask(0, "historyStatus", null);
    const failures = Object.fromEntries(consumers.map((it) => [it.name, it.failure]));
    assert.match(failures.stuck, /^at the key "k0": long.*set-aside note stuck --add k0`$/);
    assert.equal(failures.down, "down");
    await sim.run(6 * 60_000);
    const later = await healthOf(node);
    assert.match(later, /set-aside note stuck --add KEY/);
    assert.match(later, /down\W+of\W+note/);
  },
);

extendedScenario("a shard that waits at its limit still retries its keys", once, async (sim) => {
  const node = await alone(sim, single);
  const seen = [];
  node.follow(note, "copy", (changes, { setAside }) => {
    for (const { key, state } of changes) {
      if (state.n < 1000) setAside(key, "too small");
      else seen.push(`${key}=${state.n}`);
    }
  });
  await sim.run(1000);
  await importNumbers(node, 101);
  await sim.run(10_000);
  assert.match(await healthOf(node), /fails/);
  for (const n of [1000, 5, 1001]) await node.session(note, "k7").set(n);
  await node.session(note, "last").set(2000);
  await sim.run(120_000);
  assert.deepEqual(seen, ["k7=1001", "last=2000"]);
  assert.match(await healthOf(node), /100 keys are set aside/);
});

scenario("nothing passes an unconvertible key before that is stored", once, async (sim) => {
  const twoShards = { history: "1h", shards: 2 };
  const cluster = await ProgramCluster.start(sim, "a", hosting(typeWith(twoShards)));
  const before = await shardsOf(cluster.node("a"));
  // The first shard stores its progress with each report, which would hide the fault.
  const [bad, good] = [..."abcdefgh"].filter((it) => before.shardOf(it) === 1);
  await cluster.node("a").session(note, bad).set(Number.MAX_SAFE_INTEGER);
  await cluster.node("a").session(note, good).set(1);
  const newer = typeWith({ ...twoShards, stateVersion: 2 });
  await cluster.deploy("a", hosting(newer));
  const shards = await shardsOf(cluster.node("a"));
  let stored;
  cluster.node("a").follow(newer, "copy", async () => {
    stored ??= await shards.ask(1, "keysSetAside", { name: "copy" });
  });
  await sim.run(20_000);
  assert.deepEqual(stored.map((it) => it.key), [bad]);
});
