/** New machines join, and the old nodes leave without a wait for health or for the copies. */
import { retire } from "../operator.ts";
import type { LifeEvent } from "../event.ts";

export const blueGreen: LifeEvent = {
  kind: "planned",
  async run(life) {
    const { sim, cluster } = life;
    const old = [...cluster.hosts];
    for (const host of old) await cluster.addHost(cluster.typeOf(host));
    await sim.run(5000);
    for (const host of old) await retire(life, host);
  },
};
