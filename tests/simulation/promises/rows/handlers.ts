/** The promises about handlers that misbehave. */
import assert from "node:assert/strict";
import { checkEach, type Lane, lanesOf, sleep } from "../lane.ts";
import { World } from "../world.ts";
import { covers, type Exception, losesRegion, type WorkPromise } from "./promise.ts";

const maxKills = 4;
const noHandler: Exception = { kinds: ["table operation"], reason: "It has no handler." };
const ordered: Exception = {
  kinds: ["guaranteed message"],
  reason: "One sender's messages of one priority are in order, whatever their names, so later " +
    "ones wait until it is handled or dead-lettered. Other priorities and senders go on.",
  isChecked: true,
};

/** Asserts that the caller got an error, or that the log or health names the work and its fault. */
function assertReported(world: World, lane: Lane, id: string, fault: RegExp): void {
  // The caller of stored work has its answer before the handler runs.
  if (lane.kind.isStored) lane.assertOutcome(id, "accepted");
  if (lane.work(id).outcome === "failed") return;
  const reports = world.reports().filter((it) => it.includes(lane.name));
  const problem = `neither its caller, the log nor health reports it: ${reports.join("; ")}`;
  assert.ok(reports.some((it) => fault.test(it)), problem);
}

export const keepsRunning: Exception = {
  kinds: ["job", "workflow step", "cron job"],
  reason: "It has no time limit unless you set a `timeout`, so it counts as running.",
  isChecked: true,
};

/** @param assertOutcome checks the faulty work, and that of `behind`, which has queued after it. */
function faultyHandler(
  title: string,
  misbehave: Lane["behave"],
  exceptions: readonly Exception[],
  assertOutcome: (world: World, lanes: Lane[], behind: Lane[]) => Promise<void> | void,
): WorkPromise {
  return {
    title,
    sentence: `A handler that ${title}s holds up no unrelated work, and is reported.`,
    exceptions: [noHandler, ordered, ...exceptions],
    async check(sim, kinds) {
      const lanes = lanesOf(kinds);
      const others = lanesOf(kinds, "other");
      const world = await World.start(sim, [...lanes, ...others]);
      for (const lane of lanes) lane.behave = misbehave;
      world.submit(lanes, "bad", { timeout: "2m" });
      await world.untilStarted(lanes, "bad");

      const inOrder = others.filter((it) => covers(ordered, it));
      world.submit(inOrder, "behind", { timeout: "5m" });
      world.submit(inOrder, "other priority", { priority: "high" });
      for (const lane of inOrder) lane.submit(world.server.value, lane.inputOf("other sender"));
      await world.assertWorks(others.filter((it) => !inOrder.includes(it)), "unrelated");
      checkEach(inOrder, (lane) => {
        lane.assertRanOnce("other priority");
        lane.assertRanOnce("other sender");
      });

      await sim.run(150_000);
      await assertOutcome(world, lanes, inOrder);
    },
  };
}

export const throws = faultyHandler(
  "throw",
  () => Promise.reject(new Error("the handler broke")),
  [],
  (world, lanes, behind) => {
    checkEach(behind, (lane) => lane.assertRanOnce("behind"));
    checkEach(lanes, (lane) => assertReported(world, lane, "bad", /the handler broke/));
  },
);

export const hangs = faultyHandler(
  "hang",
  () => new Promise(() => {}),
  [keepsRunning],
  async (world, lanes, behind) => {
    // A guaranteed message and a feed's batch may take 30 minutes. Health reports them within 10.
    await world.sim.run(450_000);
    const isReported = world.reports().some((it) => /caller are not being handled/.test(it));
    checkEach(lanes, (lane) => {
      if (covers(ordered, lane)) assert.ok(isReported, "health does not report it");
      else if (covers(keepsRunning, lane)) lane.assertStarts("bad", 1);
      else assertReported(world, lane, "bad", /not returned|timeout|deadline|minutes behind/i);
    });
    checkEach(behind, (lane) => lane.assertStarts("behind", 0));
  },
);

const leavesNoTrace: Exception = {
  kinds: ["best-effort message", "high message", "topic"],
  reason: "It is not stored, so it kills once, and nothing remains that could name it.",
  isChecked: true,
};
const parksShard: Exception = {
  kinds: ["feed consumer"],
  reason: "Changes are in order, so those of the same shard wait until you fix and retry it.",
  isChecked: true,
};

/** Submits work that kills the server, and runs until it has stopped doing so. */
async function poison(world: World, lane: Lane): Promise<void> {
  const { sim, server } = world;
  const { starts } = lane.work("poison");
  lane.behave = async (id) => {
    if (id !== "poison" || starts.length > maxKills) return;
    await sleep(500);
    server.crash();
    sim.scheduler.after(1000, () => void server.start());
    await new Promise(() => {});
  };
  world.submit([lane], "poison", { timeout: "2m" });
  let seen: number;
  do {
    seen = starts.length;
    await world.until([lane], () => starts.length > seen, 25_000);
  } while (seen < starts.length);
}

export const kills: WorkPromise = {
  title: "kill",
  sentence: "A handler that kills its process does so at most four times, and is reported. " +
    "Other work goes on.",
  exceptions: [noHandler, leavesNoTrace, parksShard, losesRegion],
  isAlone: true,
  async check(sim, kinds) {
    const [lane] = lanesOf(kinds);
    const [other] = lanesOf(kinds, "other");
    const world = await World.start(sim, [lane, other]);
    await poison(world, lane);
    await world.assertWorksAfterCrash(covers(parksShard, lane) ? [other] : [lane, other]);
    lane.assertStarts("poison", lane.kind.guarantee === "at most once" ? 1 : maxKills);
    if (!covers(leavesNoTrace, lane)) {
      assertReported(world, lane, "poison", /lost 4 times|was lost|kill/);
    }
  },
};
