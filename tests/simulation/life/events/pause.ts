/** A process is paused, as in a long garbage collection or a live migration. */
import type { LifeEvent } from "../event.ts";

export const pause: LifeEvent = {
  kind: "fault",
  async run(life) {
    const { sim, cluster } = life;
    await life.load.rush();
    const host = cluster.anyHost();
    const pauseMs = life.drawDurationMs();
    life.note(`${host.name} pauses for ${pauseMs} ms`);
    host.pause(pauseMs);
    await sim.run(pauseMs);
  },
};
