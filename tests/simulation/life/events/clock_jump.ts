/** A wall clock is wrong for a while. */
import type { LifeEvent } from "../event.ts";

export const clockJump: LifeEvent = {
  kind: "fault",
  async run(life) {
    const { sim, cluster } = life;
    const { name, clock } = cluster.anyHost();
    const stepMs = sim.random.pick([-20_000, -2000, 2000, 20_000]);
    life.note(`the clock of ${name} jumps by ${stepMs} ms`);
    clock.step(stepMs);
    life.load.burst();
    await sim.run(life.drawDurationMs());
    clock.step(-stepMs);
  },
};
