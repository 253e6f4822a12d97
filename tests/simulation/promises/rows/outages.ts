/** The promises about slow links and crashes. */
import assert from "node:assert/strict";
import { checkEach, type Lane, lanesOf } from "../lane.ts";
import { World } from "../world.ts";
import { addressed, losesRegion, noCaller, type WorkPromise } from "./promise.ts";

export const slowLink: WorkPromise = {
  title: "slow link",
  sentence: "A slow, healthy link neither fails nor repeats it.",
  exceptions: [noCaller],
  async check(sim, kinds) {
    const lanes = lanesOf(kinds);
    const world = await World.start(sim, lanes);
    const delay = { kind: "exponential", minMs: 300, meanMs: 50 } as const;
    sim.link("caller", "server", { bytesPerSecond: 20_000, delay });
    // Links compress, so regular text would not keep this one busy.
    const noise = crypto.getRandomValues(new Uint8Array(60_000)).toBase64();
    for (const lane of lanes) {
      const input = lane.inputOf("large", noise.slice(0, lane.kind.maxBytes));
      lane.submit(world.caller.value, input, { timeout: "5m" });
    }
    // That is longer than every timeout of the runtime.
    await sim.run(35_000);
    assert.ok(lanes.some((it) => it.work("large").starts.length === 0), "the link is not busy");
    await sim.run(85_000);
    checkEach(lanes, (lane) => lane.assertRanOnce("large"));
  },
};

/** Asserts what the guarantee says about work whose server has crashed while it ran. */
function assertGuarantee(lane: Lane, id: string): void {
  if (lane.kind.guarantee === "at most once") {
    lane.assertStarts(id, 1);
    assert.notEqual(lane.work(id).outcome, "pending", "its caller still waits");
    return;
  }
  lane.assertOutcome(id, "accepted");
  // A table's record was committed before the crash, so its retry changes nothing.
  if (lane.kind.name === "table operation") return lane.assertStarts(id, 1);
  lane.assertStarts(id, 2);
  assert.equal(lane.work(id).returns, 1, `"${id}" did not finish`);
}

export const crash: WorkPromise = {
  title: "crash",
  sentence: "A crash of either end repeats or loses it only as its guarantee says.",
  exceptions: [losesRegion],
  async check(sim, kinds) {
    const lanes = lanesOf(kinds);
    const world = await World.start(sim, lanes);
    for (const victim of [world.caller, world.server]) {
      const release = await world.startHeld(lanes, victim.name);
      victim.crash();
      await sim.run(1000);
      release();
      await victim.start();
      await sim.run(45_000);
    }
    checkEach(lanes, (lane) => {
      lane.assertStarts("caller", 1);
      if (lane.kind.isStored) lane.assertRanOnce("caller");
      assertGuarantee(lane, "server");
    });
    await world.assertWorksAfterCrash(lanes);
  },
};

export const failover: WorkPromise = {
  title: "failover",
  sentence: "If its server stays down, another takes over, with the same guarantee.",
  exceptions: [addressed],
  isAlone: true,
  async check(sim, kinds) {
    const [lane] = lanesOf(kinds);
    const world = await World.start(sim, [lane], 3);
    const release = await world.startHeld([lane], "running");
    // A power failure closes no connection, so the others have to find out by themselves.
    world.hostOf(lane, "running").crash({ connections: "silent" });
    release();
    await sim.run(35_000);
    assertGuarantee(lane, "running");
    await world.assertWorks([lane]);
  },
};
