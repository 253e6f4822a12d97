/** A machine that runs two nodes loses power. */
import { retire } from "../operator.ts";
import type { LifeEvent } from "../event.ts";

export const sharedMachineLoss: LifeEvent = {
  kind: "outage",
  async run(life) {
    const { sim, cluster } = life;
    const lodger = await cluster.addHost(cluster.anyHost().machine);
    await life.health.untilGood();
    await life.load.rush();
    life.disturb();
    const victims = await cluster.crash(lodger, { connections: "silent" });
    await sim.run(life.drawDurationMs());
    for (const host of victims) await cluster.start(host);
    await life.health.untilGood();
    await retire(life, lodger);
  },
};
