import assert from "node:assert/strict";
import { pageLimits } from "@mycnet/protocols/pages";
import { MycnetError } from "../../../core/mod.ts";
import { primaryTest } from "../../../tests/doubles/primary.ts";

const noRoom = new MycnetError("overloaded", "no room");
const stopped = new MycnetError("closed", "the node stops");
const enlarge = () => Promise.resolve();

// Starting and ending.

primaryTest("a primary feeds its recorded backup without a copy, and numbers on", async (rig) => {
  const primary = await rig.beginBacked();
  assert.deepEqual(rig.steps, ["connect b", "lead"]);
  assert.equal(await primary.checkpoint([1]), 11);
  assert.deepEqual([primary.backup, primary.epoch, rig.channels.b.checkpoints], ["b", 1, [[1]]]);
});

primaryTest("an unreachable backup leaves the record before the replica leads", async (rig) => {
  rig.failures.set("connect b", stopped);
  await rig.beginBacked();
  assert.deepEqual(rig.steps.slice(0, 3), ["connect b", "write", "lead"]);
  assert.equal(rig.stored!.backup, undefined);
});

primaryTest("a replica does not lead if its unreachable backup has taken over", async (rig) => {
  rig.failures.set("connect b", stopped);
  const record = { ...rig.stored!, backup: { node: "b", id: "backup" } };
  rig.takeOver();
  await assert.rejects(rig.begin({ record }), { code: "lease_lost" });
  assert.equal(rig.count("lead"), 0);
});

primaryTest("a record from before a recovery is renewed, once", async (rig) => {
  rig.records.recovery = 50;
  const primary = await rig.beginBacked();
  assert.equal(primary.record.version, 51);
  await primary.verify();
  assert.equal(rig.stored!.version, 51);
});

primaryTest("a primary whose record is removed ends, and says so once", async (rig) => {
  const primary = await rig.beginBacked();
  rig.stored = undefined;
  await primary.verify();
  assert.match(primary.signal.reason.message, /"m" was removed/);
  primary.end(stopped);
  await rig.host.barrier();
  assert.deepEqual([rig.events, rig.depositions], [["memory_given_up"], [undefined]]);
  assert(rig.channels.b.signal.aborted);
  await assert.rejects(primary.checkpoint([]), { code: "lease_lost" });
  assert.equal(primary.number, 10);
});

primaryTest("a deposed primary changes nothing in its successor's record", async (rig) => {
  const primary = await rig.beginBacked();
  rig.takeOver();
  await assert.rejects(primary.setSaveOnStop(true), /taken over by "b"/);
  assert.equal(rig.stored!.saveOnStop, undefined);
});

primaryTest("a channel that connects after the end is closed, and not used", async (rig) => {
  const connect = rig.hold("connect b");
  rig.nodes.set("b", {});
  const primary = await rig.begin();
  primary.end(stopped);
  await connect();
  assert(rig.channels.b.signal.aborted);
  assert.deepEqual([rig.count("fill b"), rig.host.lines], [0, []]);
  assert.equal(primary.status().problem, undefined);
});

primaryTest("settings are written to the record only if they change", async (rig) => {
  const primary = await rig.beginBacked({ isLoaded: true });
  await primary.setSaveOnStop(true);
  await primary.setSaveOnStop(true);
  await primary.forgetLoad();
  const { saveOnStop, isLoaded, version } = rig.stored!;
  assert.deepEqual([saveOnStop, isLoaded, version], [true, undefined, 3]);
});

// Checkpoints.

primaryTest("a checkpoint waits for the backup, and the status shows the wait", async (rig) => {
  const primary = await rig.beginBacked();
  const acknowledge = rig.hold("ack b");
  const released = primary.checkpoint([1]);
  primary.paused(7);
  await rig.host.advance(30);
  assert.equal(await rig.stateOf(released), "pending");
  const { lagMs, pauseMs, channel } = primary.status();
  assert.deepEqual([lagMs, pauseMs.p50, channel?.node], [30, 7, "b"]);
  await acknowledge();
  assert.equal(await rig.stateOf(released), "done");
});

primaryTest("a checkpoint is refused if it is too large, or the backup lags", async (rig) => {
  const primary = await rig.beginBacked();
  const attachment = new Uint8Array(pageLimits.attachmentBytes + 1);
  await assert.rejects(primary.checkpoint([], attachment), { code: "too_large" });
  rig.channels.b.full = true;
  await assert.rejects(primary.checkpoint([]), { code: "overloaded" });
  assert.equal(primary.number, 10);
});

for (const hasTakenOver of [false, true]) {
  const outcome = hasTakenOver ? "lease_lost" : "done";
  primaryTest(`a lost backup blocks output until the record decides: ${outcome}`, async (rig) => {
    const primary = await rig.beginBacked();
    rig.nodes.clear();
    rig.hold("ack b");
    const write = rig.hold("write");
    const released = primary.checkpoint([1]);
    await rig.cut("b");
    assert.deepEqual([await rig.stateOf(released), primary.isBacked], ["pending", false]);
    if (hasTakenOver) rig.takeOver();
    await write();
    assert.equal(await rig.stateOf(released), outcome);
    assert.deepEqual(rig.events, [hasTakenOver ? "memory_given_up" : "memory_alone"]);
    assert.equal(rig.stored!.backup !== undefined, hasTakenOver);
    assert.equal(primary.status().channel, undefined);
  });
}

primaryTest("checkpoints run 256 KiB ahead of a replica that is being filled", async (rig) => {
  rig.hold("fill b");
  rig.nodes.set("b", {});
  const primary = await rig.begin();
  const pages = [...Array(40).keys()];
  for (let round = 0; round < 2; round++) {
    const acknowledge = rig.hold("ack b");
    assert.equal(await rig.stateOf(primary.checkpoint(pages)), "done");
    assert.equal(await rig.stateOf(primary.checkpoint(pages)), "pending");
    await acknowledge();
  }
});

// Handover.

for (const idle of [true, false]) {
  primaryTest(
    `a handover waits for the checkpoints, and takes no more (idle: ${idle})`,
    async (rig) => {
      rig.replica.idle = idle;
      const primary = await rig.beginBacked();
      const acknowledge = rig.hold("ack b");
      primary.checkpoint([1]);
      const handedOver = primary.handOver();
      await assert.rejects(primary.checkpoint([]), { code: "unavailable" });
      assert.deepEqual([await rig.stateOf(handedOver), rig.stored!.epoch], ["pending", 1]);
      await acknowledge();
      await handedOver;
      assert.deepEqual([rig.stored!.primary.node, rig.stored!.backup?.node], [
        "b",
        idle ? "p" : undefined,
      ]);
      await assert.rejects(primary.handOver(), { code: "lease_lost" });
    },
  );
}

primaryTest("a handover whose backup is lost fails, and checkpoints resume", async (rig) => {
  const primary = await rig.beginBacked();
  rig.nodes.clear();
  rig.hold("ack b");
  primary.checkpoint([1]);
  const handedOver = primary.handOver();
  rig.channels.b[Symbol.dispose]();
  await assert.rejects(handedOver, { code: "unavailable" });
  assert.deepEqual([primary.isLeaving, primary.number], [false, 12]);
  await assert.rejects(primary.handOver(), /no backup/);
});

// Growing.

primaryTest(
  "growing enlarges the backup, the replica and the record in that order",
  async (rig) => {
    const primary = await rig.beginBacked();
    const acknowledge = rig.hold("ack b");
    primary.checkpoint([1]);
    const grown = primary.grow(8192, () => rig.step("enlarge"));
    await rig.host.barrier();
    assert.deepEqual([primary.isGrowing, rig.count("grow b")], [true, 0]);
    await acknowledge();
    await grown;
    assert.deepEqual(rig.steps.slice(-3), ["grow b", "enlarge", "write"]);
    assert.deepEqual([primary.isGrowing, primary.backup, rig.stored!.bytes], [false, "b", 8192]);
  },
);

primaryTest("a backup that stays and has no room prevents the growth", async (rig) => {
  const primary = await rig.beginBacked();
  rig.failures.set("grow b", noRoom);
  await assert.rejects(primary.grow(8192, enlarge), { code: "overloaded" });
  assert.deepEqual([primary.backup, rig.stored!.bytes], ["b", 4096]);
});

primaryTest(
  "a backup that fails to grow leaves the record before its channel ends",
  async (rig) => {
    const primary = await rig.beginBacked();
    rig.nodes.clear();
    rig.failures.set("grow b", stopped);
    const write = rig.hold("write");
    const grown = primary.grow(8192, () => rig.step(`enlarge beside ${primary.backup}`));
    await rig.host.barrier();
    assert(!rig.channels.b.signal.aborted, "it would take over");
    await write();
    assert.equal(await rig.stateOf(grown), "done");
    assert.equal(rig.count("enlarge beside undefined"), 1);
    assert.deepEqual([rig.stored!.backup, rig.stored!.bytes], [undefined, 8192]);
  },
);

primaryTest("a deposed primary does not report that it has grown", async (rig) => {
  const primary = await rig.begin();
  rig.takeOver();
  await assert.rejects(primary.grow(8192, enlarge), { code: "lease_lost" });
});

for (const step of ["prepare b", "fill b"]) {
  primaryTest(`a copy of the old size is abandoned for a growth (at ${step})`, async (rig) => {
    const proceed = rig.hold(step);
    rig.nodes.set("b", {});
    const primary = await rig.begin();
    const grown = primary.grow(8192, () => rig.step("enlarge"));
    await rig.host.barrier();
    assert.equal(rig.count("enlarge"), step === "fill b" ? 1 : 0);
    await proceed();
    await grown;
    assert.deepEqual([rig.channels.b.signal.aborted, primary.backup], [true, undefined]);
  });
}

primaryTest(
  "a growth postpones a new backup, and commits then wait for the search",
  async (rig) => {
    const primary = await rig.begin();
    const proceed = rig.hold("enlarge");
    primary.grow(8192, () => rig.step("enlarge"));
    const prepare = rig.hold("prepare b");
    primary.recruitBackup("b");
    await rig.host.barrier();
    assert.equal(rig.count("prepare b"), 0);
    await proceed();
    const backed = primary.backed();
    assert.deepEqual([rig.count("prepare b"), await rig.stateOf(backed)], [1, "pending"]);
    await prepare();
    assert.equal(await backed, "b");
  },
);

// A backup that is saved when its node stops.

for (const ending of ["output", "growth", "resumption"]) {
  primaryTest(`a saved backup stays in the record until the next ${ending}`, async (rig) => {
    const primary = await rig.beginBacked({ saveOnStop: true });
    await primary.dropSavedBackup();
    assert.equal(rig.count("write"), 0, "a live backup costs no write");
    rig.nodes.clear();
    await primary.replace("b", "backup");
    await rig.cut("b");
    assert.deepEqual([rig.stored!.backup?.node, primary.isAloneByPlan], ["b", true]);
    if (ending === "resumption") {
      rig.takeOver();
      return await assert.rejects(primary.dropSavedBackup(), { code: "lease_lost" });
    }
    await (ending === "output" ? primary.dropSavedBackup() : primary.grow(8192, enlarge));
    assert.equal(rig.stored!.backup, undefined);
  });
}
