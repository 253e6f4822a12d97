/** The disk of one machine is throttled, for long enough that its busy copies are left out. */
import type { LifeEvent } from "../event.ts";

const lagMs = 300;
/** The time in which a slow copy is left out under load, in ms. */
const detectionMs = 20_000;

export const slowHost: LifeEvent = {
  kind: "fault",
  async run(life, aim) {
    const { sim } = life;
    const { name, machine, disk } = await aim();
    using _fault = life.faults.impair(machine, detectionMs);
    life.note(`the disk of ${name} is slow`);
    disk.delayMs += lagMs;
    for (let burst = 0; burst < 60; burst++) {
      life.disturb();
      life.load.burst();
      await sim.run(600);
    }
    life.note(`the disk of ${name} is fast again`);
    disk.delayMs -= lagMs;
  },
};
