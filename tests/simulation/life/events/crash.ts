/** A process is killed, or its machine loses power. */
import type { LifeEvent } from "../event.ts";

export const crash: LifeEvent = {
  kind: "fault",
  async run(life, aim) {
    const { sim, cluster } = life;
    const connections = sim.random.pick(["reset", "clean", "silent"] as const);
    const victims = await cluster.crash(await aim(), { connections });
    await sim.run(life.drawDurationMs());
    for (const host of victims) await cluster.start(host);
  },
};
