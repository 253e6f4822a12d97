import assert from "node:assert/strict";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { scenario } from "../harness.ts";
import { counter, Datacenters } from "../services/three_datacenters.ts";

scenario("a node without persistent storage calls sessions, but holds none", {
  seeds: 1,
  runs: 1,
}, async (sim) => {
  const config = (name: string) => ({
    plugins: { "replication-log": { persistent: name !== "ams3" } },
  });
  const names = ["ams1", "ams2", "ams3"];
  const node = (await Datacenters.start(sim, { names, roundTripMs: 1, config })).node("ams3");
  await sim.run(15_000);
  assert.equal(await node.session(counter, "a").add(2), 2);
  const [{ shards }] = await node.get(replicationLog).status();
  const holders = shards.flatMap(({ copies }) => copies.map((it) => it.node));
  assert.deepEqual(new Set(holders), new Set(["ams1", "ams2"]));
  assert.equal(node.health().status, "healthy");
});
