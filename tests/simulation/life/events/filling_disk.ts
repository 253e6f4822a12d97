/** The disks of all hosts fill up to their reserves, one after the other, and are then enlarged. */
import type { LifeEvent } from "../event.ts";

/** Close to the reserve, within it, and nearly full. */
const stages = [700e6, 400e6, 100e6];

export const fillingDisk: LifeEvent = {
  kind: "fault",
  async run(life, aim) {
    const { sim, cluster } = life;
    await aim();
    using faults = new DisposableStack();
    const hosts = [...cluster.hosts];
    for (const freeBytes of stages) {
      for (const { name, machine, disk } of hosts) {
        life.note(`the disk of ${name} has ${freeBytes / 1e6} MB left`);
        disk.freeBytes = freeBytes;
        if (freeBytes === stages[1]) faults.use(life.faults.impair(machine));
        await sim.run(sim.random.below(2000));
      }
    }
    life.load.burst();
    await sim.run(life.drawDurationMs());
    life.note("the disks have room");
    for (const { disk } of hosts) disk.freeBytes = 100e9;
  },
};
