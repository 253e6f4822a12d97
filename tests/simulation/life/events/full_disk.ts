/** Neither files nor databases can grow on one machine. */
import type { LifeEvent } from "../event.ts";

export const fullDisk: LifeEvent = {
  kind: "fault",
  async run(life, aim) {
    const { sim } = life;
    const { name, machine, disk } = await aim();
    life.note(`the disk of ${name} is full`);
    using _fault = life.faults.impair(machine);
    disk.full = true;
    await sim.run(life.drawDurationMs());
    life.note(`the disk of ${name} has room`);
    disk.full = false;
  },
};
