/** A machine that runs three nodes loses power. No label says that they are together. */
import assert from "node:assert/strict";
import { replicationLog } from "../../../../core/contracts/replication_log.ts";
import type { LifeEvent } from "../event.ts";
import { retire } from "../operator.ts";

/** The time for copies and votes to spread, and later for the failover, in ms. */
const settleMs = 10_000;

export const sharedMachineLoss: LifeEvent = {
  kind: "outage",
  async run(life) {
    const { sim, cluster } = life;
    const { machine } = cluster.anyHost();
    const lodgers = [
      await cluster.addHost("sclerotia", machine),
      await cluster.addHost("sclerotia", machine),
    ];
    await sim.run(settleMs);
    await life.health.untilGood();
    await life.load.rush();
    life.disturb();
    const victims = await cluster.crash(lodgers[0], { connections: "silent" });
    await sim.run(settleMs);
    // Reading the status needs the Raft quorum.
    for (const { name, shards } of await cluster.anyFullNode().value.get(replicationLog).status()) {
      const stranded = shards.filter(({ copies }) =>
        victims.some((it) => it.name === copies[0].node)
      );
      assert.deepEqual(stranded, [], `shards of "${name}" went down with one machine`);
    }
    await sim.run(life.drawDurationMs());
    for (const host of victims) await cluster.start(host);
    for (const lodger of lodgers) {
      await life.health.untilGood();
      await retire(life, lodger);
    }
  },
};
