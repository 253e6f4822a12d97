/**
 * Two nodes acknowledge writes while the third is down. One of them is then put back to a snapshot, and
 * forms a majority with the third. Only a report of the loss excuses a missing write.
 */
import { changeGroup } from "../../coordination/fixture.ts";
import { copyFolder, putFolderBack } from "../../folder_copy.ts";
import type { Member } from "../cluster.ts";
import type { LifeEvent } from "../event.ts";

const reportsLoss = ({ value }: Member) =>
  value.health().reasons.some((it) => it.includes("has lost acknowledged writes"));

export const oldMajority: LifeEvent = {
  kind: "loss",
  async run(life, aim) {
    const { sim, cluster, load } = life;
    await aim();
    const restored = cluster.anyFullNode();
    const others = cluster.fullNodes.filter((it) => it !== restored);
    const absent = sim.random.pick(others);
    const witness = others.find((it) => it !== absent)!;
    using _outage = life.faults.outage();
    const copiedAtMs = sim.now;
    const copy = await copyFolder(restored);
    await cluster.crash(absent, { connections: "reset" });
    await sim.run(5000);
    await load.pause();
    await sim.run(1000);

    life.restoredAtMs = Infinity;
    for (const host of [witness, restored]) await cluster.crash(host, { connections: "reset" });
    life.note(`${restored.name} gets its earlier folder`);
    await putFolderBack(restored, copy);
    for (const host of [restored, absent]) await cluster.start(host);
    await sim.run(8000 + life.drawDurationMs()); // They stop waiting for the absent voter.
    await cluster.start(witness);
    await sim.run(20_000);

    const reporters = cluster.members.filter(reportsLoss);
    if (reporters.length > 0) {
      life.note(`${reporters.map((it) => it.name)} report a loss, and the group is recovered`);
      life.ledgers.allowLoss("restore", (write) => write.atMs >= copiedAtMs);
      await changeGroup(cluster.anyFullNode().value, "recover");
      await sim.run(20_000); // The new group grants no lock at first.
    }
    life.restoredAtMs = sim.now;
    load.resume();
  },
};
