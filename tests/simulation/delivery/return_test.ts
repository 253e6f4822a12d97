// Workers have no link to each other, so only gossip tells a sender that its receiver is back.
import assert from "node:assert/strict";
import { scenario } from "../harness.ts";
import { LargeCluster } from "../large_cluster.ts";

for (const outage of ["a crash", "a partition"]) {
  scenario(
    `after ${outage}, a guaranteed message arrives once gossip sees its receiver again`,
    { seeds: 3, runs: 1, stopNodes: false },
    async (sim) => {
      const cluster = new LargeCluster(sim, { file: {} });
      await cluster.coldStart(6);
      const [{ value: sender }, receiver] = cluster.workers;
      const others = cluster.running.filter((it) => it !== receiver).map((it) => it.name);
      const cut = sim.partition([receiver.name], others);
      if (outage === "a crash") receiver.crash();
      await sim.run(30_000);
      await sender.send(receiver.name, "custom.note", Uint8Array.of(1), {
        reliability: "guaranteed",
      });
      await sim.run(150_000);

      cut[Symbol.dispose]();
      if (outage === "a crash") await receiver.start();
      let hasArrived = false;
      receiver.value.handle("custom.note", () => void (hasArrived = true));
      await sim.until(() => sender.membership!.member(receiver.name)?.state === "alive");
      await sim.run(2000);
      assert.ok(hasArrived);
    },
  );
}
