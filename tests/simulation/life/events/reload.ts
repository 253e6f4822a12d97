/** All nodes reload one setting, then several, and at last one of every plugin at the same moment. */
import { reconfigure } from "../operator.ts";
import { drawChanges } from "../settings.ts";
import type { LifeEvent } from "../event.ts";

export const reload: LifeEvent = {
  kind: "planned",
  async run(life) {
    const { sim, cluster } = life;
    for (const share of [0, 0.2, 1]) {
      const node = await cluster.whenRunning(cluster.anyFullNode());
      await reconfigure(life, drawChanges(sim.random, node, share), share === 1 ? 0 : undefined);
      await life.health.untilGood();
    }
  },
};
