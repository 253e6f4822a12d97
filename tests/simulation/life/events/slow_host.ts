/** The disk of one machine is throttled, for long enough that its busy copies are left out. */
import type { LifeEvent } from "../event.ts";

export const slowHost: LifeEvent = {
  kind: "fault",
  async run(life) {
    const { sim, cluster } = life;
    const { name, disk } = cluster.anyHost();
    const usualMs = disk.delayMs;
    life.note(`the disk of ${name} is slow`);
    disk.delayMs = 300;
    for (let burst = 0; burst < 60; burst++) {
      life.disturb();
      life.load.burst();
      await sim.run(600);
    }
    life.note(`the disk of ${name} is fast again`);
    disk.delayMs = usualMs;
  },
};
