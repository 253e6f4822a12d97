/** A node crashes, and comes back with its id and an empty disk. */
import type { LifeEvent } from "../event.ts";

export const wipedDisk: LifeEvent = {
  kind: "fault",
  async run(life) {
    const { sim, cluster } = life;
    await life.load.rush();
    for (const host of await cluster.crash(cluster.anyHost(), { connections: "reset" })) {
      host.wipe();
      life.ledgers.allowLoss("wipe", (write) => write.onlyOn === host.name);
      await sim.run(life.drawDurationMs());
      await cluster.start(host);
    }
  },
};
