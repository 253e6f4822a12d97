/** A leave is cancelled, perhaps too late. If the node stays, another one can leave. */
import { grow, leavesOf, retire, tryLeave } from "../operator.ts";
import type { LifeEvent } from "../event.ts";

export const cancelledLeave: LifeEvent = {
  kind: "planned",
  async run(life) {
    const { sim, cluster } = life;
    await grow(life);
    await life.load.rush();
    const host = cluster.anyHost();
    const node = await cluster.whenRunning(host);
    const leaving = tryLeave(life, host);
    await sim.run(sim.random.below(100 + 500 * life.copySeconds));
    if (cluster.isServing(node)) {
      const cancelled = leavesOf(node).cancelLeave(node.id);
      await cluster.whileAlive(node, cancelled).catch((error) => life.note(`${error}`));
    }
    if (await leaving === undefined) return;
    await life.health.untilGood();
    await retire(life, cluster.anyHost());
  },
};
