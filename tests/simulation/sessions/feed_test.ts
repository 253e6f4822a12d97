// Consumers of the change feed whose handlers, nodes or types are in trouble.
import assert from "node:assert/strict";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { simulatedNode } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { once, patient } from "./fixture.ts";
import { alone, Copy, healthOf, hosting, note, typeWith } from "./history_fixture.ts";
import { ProgramCluster, sleep } from "./program.ts";

const hang = () => new Promise(() => {});

scenario("a handler that returns early on its signal loses no change", once, async (sim) => {
  const node = await alone(sim);
  const untilAborted = (_, { signal }) => new Promise((it) => signal.addEventListener("abort", it));
  {
    await using _following = node.follow(note, "copy", untilAborted);
    await node.session(note, "k").set(1);
    await sim.run(1000);
  }
  const copy = new Copy();
  copy.follow(node);
  await sim.run(3000);
  assert.deepEqual(copy.values, { k: 1 });
});

scenario(
  "a handler that hangs shows in health, and runs again with a new epoch",
  once,
  async (sim) => {
    const node = await alone(sim);
    await node.session(note, "k").set(1);
    const runs = [];
    node.follow(note, "copy", (_, context) => {
      runs.push(context);
      if (runs.length === 1) return hang();
    }, { timeout: "6m" });
    await sim.run(330_000);
    assert.match(await healthOf(node), /is 5 minutes behind/);
    await sim.run(40_000);
    assert.deepEqual(runs.map((it) => it.signal.aborted), [true, false]);
    assert.ok(runs[1].epoch > runs[0].epoch);
    assert.doesNotMatch(await healthOf(node), /consumer/);
  },
);

scenario("a retry has neither the handler's own edits nor erased states", once, async (sim) => {
  const node = await alone(sim);
  const seen = new Set();
  node.follow(note, "copy", ([{ state }]) => {
    seen.add(state?.n);
    if (state === undefined) return;
    state.n++;
    throw new Error("refused");
  });
  await sim.run(1000);
  await node.session(note, "k").set(1);
  for (let seconds = 0; seconds < 100; seconds++) {
    await sim.run(1000);
    assert.match(await healthOf(node), /fails/);
  }
  await node.session(note, "k").remove(true);
  await sim.run(20_000);
  assert.deepEqual([...seen], [1, undefined]);
  assert.doesNotMatch(await healthOf(node), /consumer/);
});

scenario("a node without the right or with a broken handler makes way", once, async (sim) => {
  const start = async (name, type) => {
    const plugins = { static: { seeds: ["a:7000"] }, file: {}, raft: { bootstrap: name === "a" } };
    return (await sim.node(name, simulatedNode({ node: { type }, plugins }))).value;
  };
  const node = await start("a", "sclerotia");
  const hostingWorker = await start("h", "rhizomorph");
  await hosting(note)(hostingWorker).whenReady();
  await node.session(note, "k").set(1, patient);
  const worker = await start("w", "rhizomorph");
  worker.follow(note, "copy", () => {});
  await sim.run(15_000);
  assert.match(await healthOf(worker), /fails/);
  node.follow(note, "copy", () => assert.fail("broken"));
  await sim.run(1000);
  const copy = new Copy();
  copy.follow(node);
  await sim.run(190_000);
  assert.deepEqual(copy.values, { k: 1 });
  for (const it of [node, worker]) assert.doesNotMatch(await healthOf(it), /consumer/);
});

scenario(
  "a batch is bounded in bytes, and a hot shard is not held to its share",
  once,
  async (sim) => {
    const node = await alone(sim, typeWith({ history: "10m", shards: 64 }));
    const state = { n: 0, text: "x".repeat(900_000) };
    await node.sessions(note).importMany([..."abcdefghij"].map((key) => ({ key, state })));
    const sizes = [];
    node.follow(note, "copy", (changes) => {
      sizes.push(changes.length);
      return sleep(1000);
    });
    await sim.run(8000);
    const listed = sizes.splice(0);
    await node.session(note, "k").write("x".repeat(70_000));
    for (let n = 1; n < 20; n++) await node.session(note, "k").set(n);
    await sim.run(6000);
    assert.deepEqual([Math.max(...listed), sizes.reduce((sum, it) => sum + it)], [5, 20]);
  },
);

scenario(
  "a consumer follows a type that is created again, or loses its memory",
  once,
  async (sim) => {
    const cluster = await ProgramCluster.start(sim, "a", hosting(note));
    const node = cluster.node("a");
    const copy = new Copy();
    copy.follow(node);
    let hosted = cluster.hosted.get("a");
    for (const [n, shards] of [2, 5, 5].entries()) {
      await sim.run(1000);
      await hosted[Symbol.asyncDispose]();
      if (n < 2) await node.get(replicationLog).drop("note");
      const type = typeWith({ history: "10m", shards, durability: "memory", ifLost: "empty" });
      hosted = hosting(type)(node);
      await sim.run(5000);
      const keys = [..."abcdefgh"].map((it) => it + n);
      for (const key of keys) await node.session(note, key).set(1, patient);
      await sim.run(20_000);
      assert.deepEqual(Object.keys(copy.values).sort(), keys);
    }
  },
);

extendedScenario("a consumer starts and moves while a shard is down", once, async (sim) => {
  const program = hosting(note);
  const plugins = { "replication-log": { copies: 1 } };
  const cluster = await ProgramCluster.start(sim, "abc", program, "ab", plugins);
  const [down, up] = new Set(cluster.owners("note"));
  const lateKey = cluster.keyOn("note", down);
  const key = cluster.keyOn("note", up);
  const set = (key, n) => cluster.node(up).session(note, key).set(n, patient);
  const copy = new Copy();
  await set(lateKey, 1);
  for (const [round, name] of ["c", up].entries()) {
    cluster.nodes.get(down).crash();
    await sim.run(10_000);
    await using _following = copy.follow(cluster.node(name));
    await set(key, round + 1);
    await sim.run(3000);
    assert.deepEqual([copy.values[key], copy.listings], [round + 1, round]);
    await sim.run(35_000);
    await cluster.start(down, program);
    await set(lateKey, round + 2);
    await sim.run(5000);
    assert.deepEqual([copy.values[lateKey], copy.listings], [round + 2, 1]);
  }
});
