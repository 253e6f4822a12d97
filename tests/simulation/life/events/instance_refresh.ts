/** An autoscaling group replaces every machine. It knows only health and SIGTERM. */
import { grow, reconfigure, removeIfVoter } from "../operator.ts";
import type { LifeEvent } from "../event.ts";

export const instanceRefresh: LifeEvent = {
  kind: "planned",
  async run(life) {
    const { cluster } = life;
    for (const host of [...cluster.hosts]) {
      await grow(life, host);
      await life.load.rush();
      await cluster.stop(host);
      cluster.discard(host);
      // A signal has a deadline, so a fault can keep the node from passing its writes and vote on.
      if (life.isDisturbed) {
        using _absence = life.faults.withdraw(host.machine);
        life.ledgers.allowLoss("wipe", (write) => write.onlyOn === host.name);
        await removeIfVoter(life, host);
      }
      cluster.updateSeeds();
      await reconfigure(life, []);
    }
  },
};
