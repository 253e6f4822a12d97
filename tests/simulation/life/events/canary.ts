/** One node runs the next release for a while, and is rolled back. */
import { restart } from "../operator.ts";
import type { LifeEvent } from "../event.ts";

export const canary: LifeEvent = {
  kind: "planned",
  async run(life) {
    const { sim, cluster } = life;
    const host = cluster.anyHost();
    cluster.release++;
    await restart(life, [host]);
    life.load.burst();
    await sim.run(3000);
    cluster.release--;
    await restart(life, [host]);
  },
};
