/** The hosts cannot reach each other, for longer than health may take to say so. */
import type { LifeEvent } from "../event.ts";

export const quorumLoss: LifeEvent = {
  kind: "outage",
  async run(life, aim) {
    const { sim } = life;
    await aim();
    using _outage = life.faults.outage();
    using _cut = sim.partition(...life.cluster.hosts.map((it) => [it.name]));
    await sim.run(45_000);
  },
};
