/** An autoscaling group replaces every machine. It knows only health and SIGTERM. */
import { grow, reconfigure } from "../operator.ts";
import type { LifeEvent } from "../event.ts";

export const instanceRefresh: LifeEvent = {
  kind: "planned",
  async run(life) {
    const { cluster } = life;
    for (const host of [...cluster.hosts]) {
      await grow(life, 1);
      await life.load.rush();
      await cluster.stop(host);
      cluster.discard(host);
      // A signal has a deadline, so a fault can keep the node from passing its last writes on.
      if (life.isDisturbed) life.ledgers.allowLoss("wipe", (write) => write.onlyOn === host.name);
      cluster.updateSeeds();
      await reconfigure(life, []);
    }
  },
};
