/** A node crashes, and comes back with its id and an empty disk. */
import { isUp } from "../../liveness.ts";
import type { LifeEvent } from "../event.ts";

export const wipedDisk: LifeEvent = {
  kind: "fault",
  async run(life, aim) {
    const { sim, cluster } = life;
    for (const host of await cluster.crash(await aim(), { connections: "reset" })) {
      using _withoutData = life.faults.impair(host.machine);
      host.wipe();
      life.ledgers.allowLoss("wipe", (write) => write.onlyOn === host.name);
      await sim.run(life.drawDurationMs());
      await cluster.start(host);
      // A wiped node cannot vote, so it gets its data back only once the others have a quorum.
      const othersUp = () => cluster.hosts.filter((it) => it !== host && isUp(it));
      while (othersUp().length <= cluster.hosts.length / 2 && !cluster.hosts.every(isUp)) {
        await sim.run(100);
      }
    }
  },
};
