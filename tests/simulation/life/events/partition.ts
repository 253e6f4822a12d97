/** One machine is cut off, in one direction or in both. */
import type { LifeEvent } from "../event.ts";

export const partition: LifeEvent = {
  kind: "fault",
  async run(life, aim) {
    const { sim, cluster } = life;
    const host = await aim();
    const { machine } = sim.random.chance(0.2) ? cluster.worker : host;
    const others = cluster.members.map((it) => it.machine).filter((it) => it !== machine);
    const isOneWay = sim.random.chance(0.3);
    const forMs = life.drawDurationMs();
    life.note(`${machine} ${isOneWay ? "cannot send" : "is cut off"} for ${forMs} ms`);
    using _fault = life.faults.impair(machine);
    using _cut = (isOneWay ? sim.partitionOneWay : sim.partition)([machine], others);
    await sim.run(forMs);
  },
};
