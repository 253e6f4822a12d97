/** Neither files nor databases can grow on one machine. */
import type { LifeEvent } from "../event.ts";

export const fullDisk: LifeEvent = {
  kind: "fault",
  async run(life) {
    const { sim, cluster } = life;
    const { name, disk } = cluster.anyHost();
    life.note(`the disk of ${name} is full`);
    disk.full = true;
    life.load.burst();
    await sim.run(life.drawDurationMs());
    life.note(`the disk of ${name} has room`);
    disk.full = false;
  },
};
