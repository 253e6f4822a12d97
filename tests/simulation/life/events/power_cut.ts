/** All hosts lose power. */
import { staggered } from "../operator.ts";
import type { LifeEvent } from "../event.ts";

export const powerCut: LifeEvent = {
  kind: "outage",
  async run(life, aim) {
    const { sim, cluster } = life;
    await aim();
    using _outage = life.faults.outage();
    await staggered(
      life,
      sim.random.pick([1, 1, 50]),
      (host) => cluster.crash(host, { connections: "silent" }),
    );
    await sim.run(life.drawDurationMs());
    await staggered(life, 5000, (host) => cluster.start(host));
  },
};
