/** A wall clock is wrong for a while. */
import type { LifeEvent } from "../event.ts";

export const clockJump: LifeEvent = {
  kind: "fault",
  async run(life, aim) {
    const { sim } = life;
    const { name, clock } = await aim();
    const stepMs = sim.random.pick([-20_000, -2000, 2000, 20_000]);
    life.note(`the clock of ${name} jumps by ${stepMs} ms`);
    clock.step(stepMs);
    await sim.run(life.drawDurationMs());
    clock.step(-stepMs);
  },
};
