// The history of a type, undo, and the change feed.
import assert from "node:assert/strict";
import { backups } from "../../../core/contracts/backups.ts";
import { shards as shardRuntime } from "../../../plugins/data/shards/contract.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { once, patient } from "./fixture.ts";
import { ProgramCluster } from "./program.ts";
import {
  alone,
  Copy,
  entriesOf,
  healthOf,
  hosting,
  note,
  request,
  trailOf,
  typeWith,
  valuesOf,
} from "./history_fixture.ts";

scenario(
  "a history has each committed change with its cause, until it expires",
  once,
  async (sim) => {
    const node = await alone(sim, typeWith({ history: "2m", expireAfter: "20s" }));
    await node.session(note, "k").set(1, request("r1"));
    await node.session(note, "k").later(2);
    await sim.run(2000);
    const keys = ["k", "k ", "l", "m", "n", "o"];
    await node.transaction(async (tx) => {
      for (const key of keys) await tx.session(note, key).set(3);
    });
    await assert.rejects(node.transaction(async (tx) => {
      await tx.session(note, "k").set(4);
      throw new Error("aborted");
    }));
    for (const key of keys) assert.equal((await entriesOf(node, key))[0].cause.name, "set");
    await sim.run(30_000);
    assert.deepEqual(await trailOf(node, "k"), [
      "call >1",
      "timer 1>2",
      "transaction 2>3",
      "expiry 3>",
    ]);
    assert.deepEqual((await entriesOf(node, "k")).at(-1).cause, {
      kind: "call",
      name: "set",
      id: "r1",
      by: "a",
    });
    await sim.run(160_000);
    assert.deepEqual(await trailOf(node, "k"), []);
    assert.ok(await node.sessions(note).bytes() < 1000);
  },
);

scenario("undo leaves later work alone, and can be repeated and undone", once, async (sim) => {
  const node = await alone(
    sim,
    typeWith({ history: "10m", indexes: { byN: { on: ["n"], unique: true } } }),
  );
  const notes = node.sessions(note);
  const set = (key, n, id = "other") => node.session(note, key).set(n, request(id));
  for (const [n, key] of ["twice", "edited", "taken", "gone"].entries()) await set(key, n + 1);
  for (const [n, key] of ["twice", "twice", "edited", "taken", "new"].entries()) {
    await set(key, n + 10, "bad");
  }
  await node.session(note, "gone").remove(false, request("bad"));
  await set("edited", 20, "edit");
  await set("thief", 3);
  const damaged = await valuesOf(node);
  assert.deepEqual((await notes.undo("bad", { dryRun: true })).skippedKeys, ["edited"]);
  assert.deepEqual(await valuesOf(node), damaged);
  const report = await notes.undo("bad");
  assert.deepEqual([report.undone, report.skippedKeys, report.failures[0].key], [
    3,
    ["edited"],
    "taken",
  ]);
  assert.deepEqual(await valuesOf(node), { twice: 1, edited: 20, taken: 13, gone: 4, thief: 3 });
  assert.partialDeepStrictEqual(await notes.undo("bad"), { undone: 0, unchanged: 3 });
  await notes.undo(report.id);
  assert.deepEqual(await valuesOf(node), damaged);
  await notes.undo("edit");
  await notes.revert("thief", (await entriesOf(node, "thief"))[0].position, { before: true });
  await notes.undo("bad");
  assert.deepEqual(await valuesOf(node), { twice: 1, edited: 2, taken: 3, gone: 4 });
  await assert.rejects(notes.undo("unknown"), { code: "not_found" });
  await assert.rejects(notes.revert("twice", (await entriesOf(node, "gone"))[0].position), {
    code: "not_found",
  });
});

scenario(
  "an erased history is gone, also a long one with the largest states",
  once,
  async (sim) => {
    const node = await alone(sim);
    const session = node.session(note, "k");
    await Promise.all(Array.from({ length: 600 }, (_, n) => session.set(n + 1)));
    for (const letter of "xy") await session.write(letter.repeat(1_000_000));
    const entries = await entriesOf(node, "k");
    assert.equal(entries.length, 602);
    assert.ok(entries[0].before.text === entries[1].after.text);
    await session.remove(false);
    await session.remove(true, request("forget"));
    assert.deepEqual(await trailOf(node, "k"), ["call >"]);
    await assert.rejects(node.sessions(note).revert("k", entries[0].position), {
      code: "not_found",
    });
    assert.equal((await node.sessions(note).undo("forget")).failed, 1);
    await sim.run(1000);
    assert.ok(await node.sessions(note).bytes() < 1000);
  },
);

extendedScenario(
  "a consumer gets existing sessions and each change, through deploys and a crash",
  once,
  async (sim) => {
    const cluster = await ProgramCluster.start(sim, "abc", hosting(typeWith({})));
    const keys = [..."abcdefghij"];
    const setAll = (via, n) =>
      Promise.all(keys.map((key) => cluster.node(via).session(note, key).set(n, patient)));
    const copy = new Copy();
    const program = (node) => {
      copy.follow(node);
      return hosting(note)(node);
    };
    await setAll("c", 1);
    for (const [at, name] of [..."aba"].entries()) {
      await cluster.deploy(name, program);
      await setAll("c", at + 2);
    }
    await sim.run(1000);
    for (const key of keys) {
      assert.deepEqual(
        copy.seen.filter((it) => it[0] === key),
        [1, 2, 3, 4].map((n) => `${key}=${n}`),
      );
    }
    cluster.nodes.get("b").crash();
    await setAll("c", 5);
    await cluster.node("c").session(note, "a").remove(false, patient);
    await sim.run(30_000);
    assert.ok(copy.seen.includes("a=5"));
    assert.deepEqual(copy.values, await valuesOf(cluster.node("c")));
    assert.equal(copy.listings, 1);
  },
);

scenario(
  "a consumer starts again after a restore or a long absence, and health shows its faults",
  once,
  async (sim) => {
    const node = await alone(sim);
    const copy = new Copy();
    const following = copy.follow(node);
    await node.session(note, "old").set(1);
    const file = await Array.fromAsync(node.get(backups).take());
    copy.error = new Error("the index is down");
    await node.session(note, "new").set(2);
    await sim.run(2000);
    assert.match(await healthOf(node), /consumer .*copy.* fails/);
    assert.doesNotMatch(await healthOf(node), /the index is down/);
    copy.error = undefined;
    await sim.run(5000);
    assert.deepEqual(copy.values, { old: 1, new: 2 });
    await node.get(backups).restore(() => file, { overwrite: true });
    await sim.run(15_000);
    assert.deepEqual(copy.values, { old: 1 });
    await following[Symbol.asyncDispose]();
    await node.session(note, "old").remove(false);
    await sim.run(370_000);
    assert.match(await healthOf(node), /is 6 minutes behind/);
    await sim.run(300_000);
    copy.follow(node);
    await sim.run(2000);
    assert.deepEqual(copy.values, {});
    assert.doesNotMatch(await healthOf(node), /consumer/);
  },
);

scenario("older states pass migrate in the history, the feed and an undo", once, async (sim) => {
  const cluster = await ProgramCluster.start(sim, "a", hosting(note));
  const copy = new Copy();
  {
    await using _following = copy.follow(cluster.node("a"));
    await sim.run(1000);
  }
  for (const n of [1, 2]) await cluster.node("a").session(note, "k").set(n, request(`r${n}`));
  const newer = typeWith({ history: "10m", stateVersion: 2 });
  await cluster.deploy("a", hosting(newer));
  const node = cluster.node("a");
  copy.follow(node, newer);
  await node.sessions(newer).undo("r2");
  await sim.run(2000);
  assert.deepEqual(await trailOf(node, "k", newer), ["call >100", "call 100>200", "undo 200>100"]);
  assert.deepEqual(copy.seen, ["k=100", "k=200", "k=100"]);
});

scenario("changes expire after a clock that was a year ahead is corrected", once, async (sim) => {
  const node = await alone(sim, typeWith({ history: "1m" }));
  const yearMs = 365 * 86_400_000;
  sim.clock("a").step(yearMs);
  await node.session(note, "k").set(1);
  sim.clock("a").step(-yearMs);
  await node.session(note, "k").set(2);
  await sim.run(50_000);
  assert.equal((await trailOf(node, "k")).length, 2);
  await sim.run(90_000);
  assert.deepEqual(await trailOf(node, "k"), []);
});

scenario(
  "an erasure by prefix includes the sessions that were deleted before",
  once,
  async (sim) => {
    const node = await alone(sim, typeWith({ history: "10m", shards: 1 }));
    const notes = node.sessions(note);
    const erased = [
      "a/",
      "a/ ",
      'a/"',
      "a/😀",
      ...Array.from({ length: 300 }, (_, at) => `a/${at}`),
    ];
    await notes.importMany([...erased, "a", "b"].map((key) => ({ key, state: { n: 1 } })));
    await notes.deleteMany({ prefix: "" });
    await node.session(note, "a/1").set(2);
    const erase = async (dryRun) =>
      (await notes.deleteMany({ prefix: "a/" }, { eraseHistory: true, dryRun })).changed;
    assert.deepEqual([await erase(true), await erase(false), await erase(false)], [304, 304, 0]);
    for (const key of erased.slice(0, 6)) {
      assert.deepEqual(await trailOf(node, key), [
        "operator >",
      ]);
    }
    for (const key of "ab") assert.equal((await trailOf(node, key)).length, 2);
  },
);

scenario("a dropped history frees its space, and does not come back", once, async (sim) => {
  const cluster = await ProgramCluster.start(sim, "a", hosting(note));
  for (const text of ["x".repeat(5000), ""]) await cluster.node("a").session(note, "k").write(text);
  await cluster.deploy("a", hosting(typeWith({})));
  const { open } = cluster.node("a").get(shardRuntime);
  await (await open("note")).askAll("dropHistory", null);
  await cluster.node("a").session(note, "k").set(1);
  await sim.run(1000);
  assert.ok(await cluster.node("a").sessions(note).bytes() < 1000);
  await cluster.deploy("a", hosting(note));
  await cluster.node("a").session(note, "k").set(2);
  assert.deepEqual(await trailOf(cluster.node("a"), "k"), ["call 1>2"]);
});

scenario("undo leaves a hot key alone that it reports as skipped", once, async (sim) => {
  const node = await alone(sim);
  for (let n = 1; n <= 20; n++) {
    await node.session(note, "k").set(n, request(n % 19 === 1 ? "bad" : "ok"));
  }
  assert.deepEqual((await node.sessions(note).undo("bad")).skippedKeys, ["k"]);
  assert.deepEqual(await valuesOf(node), { k: 20 });
});

scenario("a history keeps its retention through clock jumps and restarts", once, async (sim) => {
  const program = hosting(typeWith({ history: "5m", shards: 1 }));
  const cluster = await ProgramCluster.start(sim, "a", program);
  await cluster.node("a").session(note, "k").set(1);
  const lengths = [];
  for (const days of [1, 1, -3]) {
    sim.clock("a").step(days * 86_400_000);
    await sim.run(140_000);
    await cluster.deploy("a", program);
    lengths.push((await trailOf(cluster.node("a"), "k")).length);
  }
  assert.deepEqual(lengths, [1, 1, 0]);
});

scenario("an undo says that a part of its operation may have expired", once, async (sim) => {
  const node = await alone(sim, typeWith({ history: "4m" }));
  await node.session(note, "a").set(1, request("long"));
  await sim.run(100_000);
  await node.session(note, "b").set(1, request("long"));
  const undo = (id) => node.sessions(note).undo(id, { dryRun: true });
  assert.partialDeepStrictEqual(await undo("long"), { undone: 2, mayBeIncomplete: false });
  await sim.run(220_000);
  await node.session(note, "c").set(1, request("recent"));
  assert.partialDeepStrictEqual(await undo("long"), { undone: 1, mayBeIncomplete: true });
  assert.equal((await undo("recent")).mayBeIncomplete, false);
});

scenario("an erasure removes earlier results, and their calls stay done", once, async (sim) => {
  const node = await alone(sim);
  const session = node.session(note, "k");
  const set = (n) => session.set(n, { idempotencyKey: `${n}` });
  const erase = () => session.remove(true, { idempotencyKey: "erase" });
  await Promise.all(Array.from({ length: 600 }, (_, n) => set(n + 1)));
  await sim.run(10);
  await Promise.all([erase(), set(1000)]);
  await sim.run(1000);
  for (const n of [1, 99]) await assert.rejects(set(n), { code: "answer_gone" });
  await set(1000);
  await erase();
  assert.deepEqual(await trailOf(node, "k"), ["call >", "call >1000"]);
});

scenario("an erasure by index includes sessions that were deleted before", once, async (sim) => {
  const parts = { history: "10m", indexes: { byN: { on: ["n"] } } };
  const cluster = await ProgramCluster.start(sim, "a", hosting(typeWith(parts)));
  for (const [key, n] of Object.entries({ gone: 1, other: 2, reused: 1 })) {
    await cluster.node("a").session(note, key).set(n);
    await cluster.node("a").session(note, key).remove(false);
  }
  const newer = typeWith({ ...parts, stateVersion: 2 });
  await cluster.deploy("a", hosting(newer));
  const node = cluster.node("a");
  await node.session(newer, "live").set(100);
  await node.session(newer, "reused").set(200);
  const selection = { index: "byN", where: { n: 100 } };
  const { changed } = await node.sessions(newer).deleteMany(selection, { eraseHistory: true });
  assert.equal(changed, 2);
  for (const [key, length] of Object.entries({ live: 1, gone: 1, other: 2, reused: 3 })) {
    assert.equal((await trailOf(node, key, newer)).length, length, key);
  }
});

scenario("a dry run counts repeated keys as the import does", once, async (sim) => {
  const notes = (await alone(sim)).sessions(note);
  for (const overwrite of [false, true]) {
    const sessions = ["bad", 1, 1, 2, 1].map((n) => ({ key: `${overwrite}`, state: { n } }));
    const counts = async (dryRun) => {
      const report = await notes.importMany(sessions, { overwrite, dryRun })
        .catch((it) => it.details);
      return [report.changed, report.unchanged, report.failed];
    };
    for (const round of ["new", "existing"]) {
      assert.deepEqual(await counts(true), await counts(false), round);
    }
  }
});

scenario("a session's history spans its deletions and restores", once, async (sim) => {
  const node = await alone(sim);
  const session = node.session(note, "k");
  await session.set(1);
  const file = await Array.fromAsync(node.get(backups).take());
  await session.remove(false);
  await session.set(2);
  await node.get(backups).restore(() => file, { overwrite: true });
  await session.set(3);
  await session.later(4);
  await sim.run(2000);
  const trail = ["call >1", "call 1>", "call >2", "call 1>3", "timer 3>4"];
  assert.deepEqual(await trailOf(node, "k"), trail);
  await sim.run(720_000);
  assert.deepEqual(await trailOf(node, "k"), []);
});

scenario("erasures that overlap leave only the later changes", once, async (sim) => {
  const node = await alone(sim);
  const session = node.session(note, "k");
  const change = (_, n) => n % 100 === 99 ? session.remove(n > 600) : session.set(n + 1);
  await Promise.all(Array.from({ length: 901 }, change));
  await sim.run(1000);
  assert.deepEqual(await trailOf(node, "k"), ["call >", "call >901"]);
  assert.ok(await node.sessions(note).bytes() < 1000);
});

extendedScenario("a dry run of undo moves no shard to a canary", once, async (sim) => {
  const cluster = await ProgramCluster.start(sim, "abc", hosting(note));
  for (const key of "abcdefghijkl") await cluster.node("a").session(note, key).set(1);
  const mistake = await cluster.node("a").sessions(note).deleteMany({ prefix: "" });
  const newer = typeWith({ history: "10m", stateVersion: 2 });
  await cluster.deploy("c", hosting(newer));
  await sim.run(60_000);
  const owners = cluster.owners("note");
  const report = await cluster.node("c").sessions(newer).undo(mistake.id, { dryRun: true });
  assert.equal(report.undone, 12);
  await sim.run(60_000);
  assert.deepEqual(cluster.owners("note"), owners);
});
