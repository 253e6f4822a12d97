/** All hosts get SIGTERM within a second, and start again later. */
import { staggered } from "../operator.ts";
import type { LifeEvent } from "../event.ts";

export const fullStop: LifeEvent = {
  kind: "outage",
  async run(life, aim) {
    const { sim, cluster } = life;
    await aim();
    using _outage = life.faults.outage();
    await staggered(life, 900, (host) => cluster.stop(host));
    await sim.run(life.drawDurationMs());
    await staggered(life, 5000, (host) => cluster.start(host));
  },
};
