/** A host stays down for longer than any failover. Events that follow it meet a degraded cluster. */
import type { LifeEvent } from "../event.ts";

export const deadHost: LifeEvent = {
  kind: "fault",
  async run(life, aim) {
    const { sim, cluster } = life;
    const victims = await cluster.crash(await aim(), { connections: "silent" });
    await sim.run(16_000);
    life.load.burst();
    await sim.run(11_000);
    for (const host of victims) await cluster.start(host);
  },
};
