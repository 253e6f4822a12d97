/** Two nodes join, one of them on a machine that has a node. Then two leave at the same time. */
import { grow, retire } from "../operator.ts";
import type { LifeEvent } from "../event.ts";

export const scale: LifeEvent = {
  kind: "planned",
  async run(life) {
    const { sim, cluster } = life;
    const neighbour = cluster.anyHost();
    await cluster.whenRunning(neighbour);
    const lodger = await cluster.addHost("sclerotia", neighbour.machine);
    await grow(life);
    const first = sim.random.pick([neighbour, lodger]);
    const second = sim.random.pick(cluster.hosts.filter((it) => it !== first));
    await Promise.all([retire(life, first), retire(life, second)]);
  },
};
