/** The worker is behind NAT, and gets another public address, which silences its connections. */
import type { LifeEvent } from "../event.ts";

export const addressChange: LifeEvent = {
  kind: "fault",
  async run(life, aim) {
    const { sim, cluster } = life;
    await aim();
    using _fault = life.faults.impair(cluster.worker.machine);
    life.note("the worker's address changes");
    cluster.putWorkerBehindNat();
    sim.changeAddress(cluster.worker.name);
    await sim.run(life.drawDurationMs());
  },
};
