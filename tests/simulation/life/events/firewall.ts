/** A firewall rejects a machine's traffic. The others take over at once, while it still runs. */
import type { LifeEvent } from "../event.ts";

export const firewall: LifeEvent = {
  kind: "fault",
  async run(life, aim) {
    const { sim, cluster } = life;
    const { machine } = await aim();
    const others = cluster.members.map((it) => it.machine).filter((it) => it !== machine);
    const forMs = life.drawDurationMs();
    life.note(`a firewall rejects ${machine} for ${forMs} ms`);
    using _fault = life.faults.impair(machine);
    using _cut = sim.network.reject([machine], others);
    await sim.run(forMs);
  },
};
