/** A node crashes, and comes back with its id and an empty disk. */
import type { LifeEvent } from "../event.ts";

export const wipedDisk: LifeEvent = {
  kind: "fault",
  async run(life, aim) {
    const { sim, cluster } = life;
    for (const host of await cluster.crash(await aim(), { connections: "reset" })) {
      host.wipe();
      life.ledgers.allowLoss("wipe", (write) => write.onlyOn === host.name);
      await sim.run(life.drawDurationMs());
      await cluster.start(host);
    }
  },
};
