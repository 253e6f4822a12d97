/** A backup is taken under load, and later replaces the data. */
import { backups } from "../../../../plugin.ts";
import type { LifeEvent } from "../event.ts";

export const restore: LifeEvent = {
  kind: "outage",
  async run(life) {
    const { sim, cluster } = life;
    await life.load.rush();
    const takenAtMs = sim.now;
    const file = await Array.fromAsync(cluster.anyFullNode().value.get(backups).take());
    await life.load.rush();
    await sim.run(3000);
    life.note("the backup is restored");
    using _outage = life.faults.outage();
    life.restoredAtMs = Infinity;
    await cluster.anyFullNode().value.get(backups).restore(() => file, { overwrite: true });
    await life.load.pause();
    life.ledgers.allowLoss("restore", (write) => write.atMs >= takenAtMs);
    life.restoredAtMs = sim.now;
    life.load.resume();
  },
};
