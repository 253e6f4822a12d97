/** All nodes reload one setting, then several, and then one of every plugin. */
import { reconfigure } from "../operator.ts";
import { drawChanges } from "../settings.ts";
import type { LifeEvent } from "../types.ts";

export const reload: LifeEvent = {
  kind: "planned",
  async run(life) {
    const { sim, cluster } = life;
    for (const share of [0, 0.2, 1]) {
      const node = await cluster.whenRunning(cluster.anyHost());
      await reconfigure(life, drawChanges(sim.random, node, share));
      await life.health.untilGood();
    }
  },
};
