/** One host has no CPU time to spare, for long enough that it spreads the tables that it leads. */
import type { LifeEvent } from "../event.ts";

export const busyHost: LifeEvent = {
  kind: "planned",
  async run(life) {
    const { sim, cluster } = life;
    // The oldest host leads the first table.
    const [{ name }] = cluster.hosts;
    life.note(`${name} is busy`);
    using _busy = cluster.processors.occupy(name);
    await sim.run(40_000);
    life.note(`${name} is idle again`);
  },
};
