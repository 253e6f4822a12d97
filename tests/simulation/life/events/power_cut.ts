/** All full nodes lose power. */
import { staggered } from "../operator.ts";
import type { LifeEvent } from "../event.ts";

export const powerCut: LifeEvent = {
  kind: "outage",
  async run(life) {
    const { sim, cluster } = life;
    await life.load.rush();
    await staggered(life, 50, (host) => cluster.crash(host, { connections: "silent" }));
    await sim.run(life.drawDurationMs());
    await staggered(life, 5000, (host) => cluster.start(host));
  },
};
