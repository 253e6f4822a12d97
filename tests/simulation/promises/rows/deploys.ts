/** The promises about two versions, planned stops and reloads. */
import assert from "node:assert/strict";
import type { Node } from "../../../../mod.ts";
import type { SimNode } from "../../../../simulation.ts";
import { restartPlugins } from "../../../harness/reload.ts";
import { checkEach, type Lane, lanesOf } from "../lane.ts";
import { OwnNode } from "../own_node.ts";
import { World } from "../world.ts";
import {
  addressed,
  covers,
  type Exception,
  noCaller,
  noInput,
  type WorkPromise,
} from "./promise.ts";

async function restart(node: SimNode<Node>): Promise<void> {
  await node.stop();
  await node.start();
}

async function deploy(world: World, lanes: readonly Lane[]): Promise<void> {
  world.served = lanes;
  await restart(world.server);
}

export const newField: WorkPromise = {
  title: "new field",
  sentence: "No handler runs without a field that its caller's version has, also after a " +
    "rollback. The work waits for that version, or its caller gets an error.",
  exceptions: [{
    kinds: ["best-effort message", "high message", "topic"],
    reason:
      "It is not stored and has no version, so the receiver's schema decides: `z.looseObject` keeps the " +
      "field, and `z.object` drops it. Deploy receivers first, or use a new name.",
    isChecked: true,
  }, noInput],
  async check(sim, kinds) {
    const older = lanesOf(kinds);
    const newer = lanesOf(kinds, "main", 2);
    const world = await World.start(sim, older);
    world.submit(newer, "before the deploy");
    await sim.run(10_000);
    await deploy(world, newer);
    await sim.run(10_000);

    // Stored work is left unfinished by the new version, and so meets the old one.
    const release = await world.startHeld(newer, "before the rollback");
    await deploy(world, older);
    release();
    await sim.run(20_000);
    await deploy(world, newer);
    await sim.run(60_000);

    checkEach(newer, (lane) => {
      for (const id of ["before the deploy", "before the rollback"]) {
        const runs = [older[newer.indexOf(lane)].work(id), lane.work(id)];
        const starts = runs.flatMap((it) => it.starts);
        assert.ok(starts.every((it) => it.added === "new"), `"${id}" ran without the field`);
        const { outcome } = lane.work(id);
        if (outcome === "failed") continue;
        assert.ok(starts.length > 0, `"${id}" is ${outcome}, but never ran`);
        if (lane.kind.isStored) assert.ok(runs.some((it) => it.returns > 0), `"${id}" is lost`);
      }
    });
  },
};

const waitsForHandler: Exception = {
  kinds: ["guaranteed message"],
  reason: "The sender's other names wait up to 5 s for each new name. A program that is still " +
    "registering its handlers thereby gets its backlog in order.",
  isChecked: true,
};

export const newName: WorkPromise = {
  title: "new name",
  sentence: "Work under a name that the server does not know yet delays no other work.",
  exceptions: [waitsForHandler, noCaller],
  async check(sim, kinds) {
    const lanes = lanesOf(kinds);
    const unknown = lanesOf(kinds, "unknown");
    const world = await World.start(sim, lanes);
    for (const id of ["first", "second"]) {
      world.submit(unknown, id);
      world.submit(lanes, id);
      // Timers and steps are due after 1 s.
      await sim.run(1500);
      const prompt = lanes.filter((it) => id === "second" || !covers(waitsForHandler, it));
      checkEach(prompt, (lane) => lane.assertRanOnce(id));
      await sim.run(4000);
      checkEach(lanes, (lane) => lane.assertRanOnce(id));
    }
  },
};

/** How long a handler still runs when its node is interrupted. The drain timeout is 5 s. */
const handlerMs = 3000;

const repeatsBatch: Exception = {
  kinds: ["feed consumer"],
  reason: "Its `signal` aborts, so a handler may return early. The running batch is repeated.",
  isChecked: true,
};

function assertFinished(lane: Lane, id: string): void {
  if (!covers(repeatsBatch, lane)) return lane.assertRanOnce(id);
  lane.assertStarts(id, 2);
  assert.equal(lane.work(id).returns, 2, `"${id}" did not finish`);
}

/**
 * Interrupts each end in turn, while a handler runs.
 * @param usesNode Whether the handler then uses its own node.
 */
function graceful(
  title: string,
  interrupt: (node: SimNode<Node>) => Promise<unknown>,
  { usesNode = false } = {},
): WorkPromise {
  return {
    title,
    sentence: `A graceful ${title} of either end neither fails nor repeats work that is running.`,
    exceptions: [repeatsBatch],
    isAlone: true,
    async check(sim, kinds) {
      const lanes = lanesOf(kinds);
      const own = usesNode ? new OwnNode() : undefined;
      const world = await World.start(sim, lanes, 1, own);
      for (const node of [world.server, world.caller]) {
        const release = await world.startHeld(lanes, node.name, async (it) => await own?.use(it));
        sim.scheduler.after(handlerMs, release);
        await sim.track(title, interrupt(node));
        await sim.run(15_000);
      }
      own?.assertUsed();
      checkEach(lanes, (lane) => {
        assertFinished(lane, "server");
        lane.assertRanOnce("caller");
      });
      await world.assertWorks(lanes);
    },
  };
}

export const stop = graceful("stop", restart, { usesNode: true });
export const reload = graceful("reload", (node) => restartPlugins(node.value));

export const handover: WorkPromise = {
  title: "handover",
  sentence: "While its server stops, running work finishes, and another server takes new work.",
  exceptions: [addressed, repeatsBatch],
  isAlone: true,
  async check(sim, kinds) {
    const [lane] = lanesOf(kinds);
    const world = await World.start(sim, [lane], 3);
    const release = await world.startHeld([lane], "running");
    sim.scheduler.after(500, () => world.submit([lane], "new"));
    sim.scheduler.after(handlerMs, release);
    await world.hostOf(lane, "running").stop();
    await sim.run(15_000);
    assertFinished(lane, "running");
    lane.assertRanOnce("new");
  },
};
