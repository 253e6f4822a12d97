/** How a `Leadership` finds, fills, replaces and moves its backup. */
import assert from "node:assert/strict";
import { MycnetError } from "../../../core/mod.ts";
import { primaryTest } from "../../../tests/doubles/primary.ts";

const noRoom = new MycnetError("overloaded", "no room");

primaryTest(
  "a node is recorded once it is filled and has acknowledged a checkpoint",
  async (rig) => {
    rig.nodes.set("b", {});
    const fill = rig.hold("fill b");
    const acknowledge = rig.hold("ack b");
    const primary = await rig.begin();
    const backed = primary.backed();
    assert.deepEqual([primary.isRecruiting, primary.copy?.node], [true, "b"]);
    await fill();
    assert.equal(await rig.stateOf(primary.checkpoint([1])), "pending");
    assert.deepEqual([rig.stored!.backup, await rig.stateOf(backed)], [undefined, "pending"]);
    await acknowledge();
    assert.deepEqual([rig.stored!.backup?.node, await backed], ["b", "b"]);
    assert.deepEqual([primary.isRecruiting, primary.copy], [false, undefined]);
    assert.deepEqual(rig.events, ["memory_backed"]);
    await primary.checkBackup();
    assert.equal(rig.count("settle b"), 0);
    await rig.cut("b");
    assert.equal(rig.count("write"), 3, "it leaves the record before it is recruited again");
  },
);

primaryTest("a copy waits for the replica's checkpoint, whenever that is taken", async (rig) => {
  rig.nodes.set("b", {});
  rig.replica.checkpointWanted = () => {};
  const primary = await rig.begin();
  assert.equal(primary.backup, undefined);
  await rig.stateOf(primary.checkpoint([]));
  assert.equal(primary.backup, "b");
});

primaryTest("a filled replica that lags gets its checkpoint once it has caught up", async (rig) => {
  rig.nodes.set("b", {});
  const fill = rig.hold("fill b");
  const acknowledge = rig.hold("ack b");
  const primary = await rig.begin();
  await primary.checkpoint([1]);
  rig.channels.b.full = true;
  await fill();
  rig.channels.b.full = false;
  await acknowledge();
  assert.equal(primary.backup, "b");
});

primaryTest(
  "a replica is told that it is being read, for as long as the copy runs",
  async (rig) => {
    let accesses = 0;
    rig.replica.accessed = () => accesses++;
    rig.nodes.set("b", {});
    const fill = rig.hold("fill b");
    await rig.begin();
    await rig.host.advance(30);
    await fill();
    await rig.host.advance(30);
    assert.equal(accesses, 3);
  },
);

primaryTest("a rehearsal follows the settling, and pauses checkpoints", async (rig) => {
  rig.nodes.set("b", {});
  rig.answers["prepare b"] = [true];
  rig.answers["settle b"] = [false, true, true];
  const rehearse = rig.hold("rehearse b");
  const primary = await rig.begin();
  assert.deepEqual([rig.count("settle b"), primary.full, primary.backup], [2, true, undefined]);
  await rehearse();
  assert.deepEqual([primary.full, primary.backup], [false, "b"]);
  const acknowledge = rig.hold("ack b");
  primary.checkpoint([1]);
  await rig.stateOf(primary.checkBackup());
  assert.equal(rig.count("rehearse b"), 1, "it must have the latest checkpoint");
  await acknowledge();
  assert.equal(rig.count("rehearse b"), 2);
});

primaryTest(
  "a node whose channel ends with its last acknowledgement is not recorded",
  async (rig) => {
    const primary = await rig.begin();
    rig.replica.checkpointWanted = () => {
      rig.channels.b.checkpoint = () => rig.cut("b");
      primary.checkpoint([]);
    };
    await assert.rejects(primary.recruitBackup("b"), { code: "closed" });
    assert.equal(rig.count("write"), 0);
  },
);

primaryTest("a deposed primary gets no new backup", async (rig) => {
  const primary = await rig.begin();
  rig.takeOver();
  await assert.rejects(primary.recruitBackup("b"), { code: "lease_lost" });
  assert.deepEqual(rig.events, ["memory_given_up"]);
});

primaryTest(
  "a moved backup stays until its successor is recorded, one move at a time",
  async (rig) => {
    const primary = await rig.beginBacked();
    const fill = rig.hold("fill c");
    const moves = Promise.all([primary.moveBackup("c"), primary.recruitBackup("c")]);
    await rig.host.barrier();
    assert.deepEqual([primary.backup, rig.channels.b.signal.aborted], ["b", false]);
    await fill();
    await moves;
    assert.deepEqual([rig.stored!.backup?.node, rig.channels.b.signal.aborted], ["c", true]);
    assert.deepEqual([rig.count("prepare c"), rig.events], [1, ["memory_backed"]]);
  },
);

primaryTest("a node that the policy or the datacenter rule excludes is not asked", async (rig) => {
  const primary = await rig.begin();
  rig.denied.add("b");
  await assert.rejects(primary.moveBackup("b"), { code: "permission_denied" });
  rig.needsRemoteBackup = true;
  await assert.rejects(primary.moveBackup("c"), { code: "invalid_argument" });
  assert.deepEqual(rig.steps, ["lead"]);
});

primaryTest("a changed policy drops the backup that it excludes", async (rig) => {
  const primary = await rig.beginBacked();
  primary.police();
  assert(primary.isBacked);
  rig.denied.add("b");
  primary.police();
  assert(!primary.isBacked);
});

primaryTest("changed rules start a search, for which commits wait", async (rig) => {
  const primary = await rig.beginBacked();
  rig.needsRemoteBackup = true;
  primary.police();
  await rig.host.barrier();
  assert.match(primary.status().problem!, /must be in a datacenter/);
  primary.police();
  const backed = primary.backed();
  assert.equal(await rig.stateOf(backed), "pending");
  await rig.host.advance(250);
  assert.equal(await rig.stateOf(backed), "done");
});

primaryTest("a failed search is logged once, backs off, and frees optional waits", async (rig) => {
  rig.nodes.set("b", {});
  rig.failures.set("offer b", noRoom);
  const offer = rig.hold("offer b");
  const primary = await rig.begin();
  const waits = [
    primary.backed(),
    primary.secured(),
    primary.backed(true),
    primary.backed(() => true),
  ];
  const states = () => Promise.all(waits.map((it) => rig.stateOf(it)));
  assert.deepEqual(await states(), ["pending", "pending", "pending", "pending"]);
  await offer();
  assert.deepEqual(await states(), ["done", "done", "pending", "pending"]);
  await rig.host.advance(2000);
  assert.deepEqual([rig.count("offer b"), rig.host.lines.length], [4, 1]);
  assert.equal(primary.status().problem, "b: no room");
  rig.failures.clear();
  await rig.host.advance(5000);
  assert.deepEqual(await states(), ["done", "done", "done", "done"]);
  assert.equal(primary.status().problem, undefined);
  rig.failures.set("offer b", noRoom);
  await rig.cut("b");
  await rig.host.advance(250);
  assert.equal(rig.count("offer b"), 5 + 2, "the backoff starts again");
});

primaryTest("a memory is secured only once its backup has answered again", async (rig) => {
  const primary = await rig.beginBacked();
  const acknowledge = rig.hold("ack b");
  const secured = primary.secured();
  assert.equal(await rig.stateOf(secured), "pending");
  await acknowledge();
  assert.equal(await rig.stateOf(secured), "done");
});

primaryTest("the favourite is asked first, and a node that has just failed last", async (rig) => {
  for (const node of ["a", "b", "c"]) rig.nodes.set(node, {});
  const primary = await rig.begin({ suspect: "a", favourite: "c" });
  assert.deepEqual(rig.steps.slice(1, 4), ["offer c", "offer b", "offer a"]);
  await rig.cut("c");
  assert.deepEqual([primary.backup, primary.isAloneByPlan], ["a", false]);
});

primaryTest("after a takeover, an idle memory gives standbys time to ask for it", async (rig) => {
  rig.nodes.set("b", {});
  rig.replica.idle = true;
  const primary = await rig.begin({ suspect: "a" });
  assert.equal(primary.backup, undefined);
  await rig.host.advance(250);
  assert.equal(primary.backup, "b");
});

// Replacing a backup that departs.

primaryTest(
  "a departing backup stays while its replacement's progress is reported",
  async (rig) => {
    const primary = await rig.beginBacked();
    assert.deepEqual(await primary.replace("b", "other"), {});
    assert.deepEqual(await primary.replace("b", "backup"), { problem: "there is no other node" });
    rig.nodes.set("c", {});
    const fill = rig.hold("fill c");
    const progress = primary.replace("b", "backup");
    await rig.host.advance(1000);
    assert.deepEqual(await progress, { copy: { node: "c", filled: 0, isFailing: false } });
    assert(primary.isBacked);
    const ending = primary.replace("b", "backup");
    await fill();
    assert.deepEqual([await ending, primary.backup, rig.count("offer c")], [{}, "c", 1]);
  },
);

primaryTest("a copy to a node that departs is abandoned", async (rig) => {
  const primary = await rig.beginBacked();
  rig.hold("fill c");
  const moved = primary.moveBackup("c");
  await rig.host.barrier();
  assert.deepEqual(await primary.replace("c", rig.channels.c.id), {});
  assert.equal(await rig.stateOf(moved), "closed");
  assert.deepEqual([primary.backup, rig.count("offer b")], ["b", 0]);
});

primaryTest(
  "copies that keep failing are reported, until one gets further or ends",
  async (rig) => {
    const primary = await rig.beginBacked();
    rig.nodes.set("c", {});
    rig.hold("fill c");
    /** Lets a copy to "c" fail at some progress, and returns whether it was reported as failing. */
    const failAt = async (filled: number) => {
      await rig.stateOf(primary.recruitBackup("c"));
      rig.channels.c.filled = filled;
      const { isFailing } = primary.copy!;
      await rig.cut("c");
      return isFailing;
    };
    const reports = [await failAt(0.1), await failAt(0.1), await failAt(0.2), await failAt(0.5)];
    assert.deepEqual(reports, [false, false, true, false]);
    await primary.recruitBackup("d");
    assert.deepEqual([await failAt(0.1), await failAt(0.1)], [false, false]);
    rig.nodes.delete("c");
    assert.deepEqual([await failAt(0.1), await failAt(0.1)], [true, false], "a node that left");
  },
);

// Keeping the replicas apart.

for (
  const [place, near] of Object.entries({ machine: { machine: "home" }, rack: { rack: "top" } })
) {
  primaryTest(
    `a backup moves off the primary's ${place}, with backoff until it can`,
    async (rig) => {
      rig.nodes.set("b", near);
      rig.nodes.set("neighbour", near);
      rig.nodes.set("unknown", {});
      rig.nodes.set("c", { machine: "away", rack: "bottom" });
      rig.failures.set("offer c", noRoom);
      const primary = await rig.beginBacked();
      await rig.host.advance(20_000);
      assert.deepEqual([primary.backup, rig.count("offer c")], ["b", 2]);
      assert.equal(rig.count("offer neighbour"), 0);
      assert.equal(rig.count("offer unknown"), place === "machine" ? 2 : 0);
      rig.failures.clear();
      await rig.host.advance(10_000);
      assert.equal(primary.backup, "c");
      await primary.recruitBackup("b");
      await rig.host.advance(5000);
      assert.equal(primary.backup, "c", "the backoff starts again");
      await primary.moveBackup("b");
      await rig.host.advance(60_000);
      assert.deepEqual([primary.backup, rig.host.pendingTimers], ["b", 0], "a chosen backup stays");
    },
  );
}

primaryTest("a node on an unknown machine does not hide one that is further away", async (rig) => {
  rig.nodes.set("b", { machine: "home" });
  rig.nodes.set("unknown", {});
  rig.nodes.set("c", { machine: "away" });
  const primary = await rig.beginBacked();
  await rig.host.advance(5000);
  assert.equal(primary.backup, "c");
});

primaryTest("a favourite stays on the primary's machine", async (rig) => {
  rig.nodes.set("b", { machine: "home" });
  rig.nodes.set("c", { machine: "away" });
  const primary = await rig.begin({ favourite: "b" });
  await rig.host.advance(60_000);
  assert.equal(primary.backup, "b");
});
