/** A process is paused, as in a long garbage collection or a live migration. */
import type { LifeEvent } from "../event.ts";

export const pause: LifeEvent = {
  kind: "fault",
  async run(life, aim) {
    const { sim } = life;
    const host = await aim();
    const pauseMs = life.drawDurationMs();
    life.note(`${host.name} pauses for ${pauseMs} ms`);
    using _fault = life.faults.impair(host.machine);
    host.pause(pauseMs);
    await sim.run(pauseMs);
  },
};
