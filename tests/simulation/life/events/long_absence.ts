/** A host is off for nine days, which is longer than the others remember a deletion. */
import assert from "node:assert/strict";
import { z } from "zod";
import type { Member } from "../cluster.ts";
import type { LifeEvent } from "../event.ts";
import { reconfigure } from "../operator.ts";

const absenceMs = 9 * 86_400_000;
/** Lets spores expire after one step of the clocks, which would otherwise count as an error. */
const trustClocks = { path: ["plugins", "spores", "maxSkew"], value: 2 * absenceMs };

const offersOf = ({ value }: Member) => value.store("offers", z.int(), { tier: "latent" });

export const longAbsence: LifeEvent = {
  kind: "last",
  async run(life, aim) {
    const { sim, cluster } = life;
    await reconfigure(life, [trustClocks]);
    await offersOf(cluster.worker).write({ current: 1, withdrawn: 1 });
    await sim.run(1000);
    const host = await aim();
    await cluster.stop(host);
    await offersOf(cluster.worker).delete("withdrawn");
    await life.load.pause();
    life.note("nine days pass");
    // In two steps, or the running nodes would take it for a sleep of their own.
    for (let half = 0; half < 2; half++) {
      for (const { clock } of cluster.members) clock.step(absenceMs / 2);
      await sim.run(21_000);
    }
    life.load.resume();
    await cluster.start(host);
    await life.health.untilGood();
    for (const member of cluster.members) {
      assert.deepEqual((await offersOf(member).list()).map((it) => it.key), ["current"]);
    }
  },
};
