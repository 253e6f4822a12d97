// The index entries of runs that complete together share stored rows.
import assert from "node:assert/strict";
import { backups } from "../../../plugin.ts";
import { scenario } from "../harness.ts";
import { Cluster, once, workflowOf } from "./fixture.ts";

const flow = workflowOf({ shards: 1, keep: "2m" });

scenario(
  "completed runs are listed once through deletions, a restore and expiry",
  once,
  async (sim) => {
    const cluster = await Cluster.start(sim, "abc", (node) => node.host(flow, (input) => input));
    const list = () => cluster.node.workflows(flow).list("completed");
    const listedIds = async () => (await Array.fromAsync(list(), (it) => it.id)).sort();
    const complete = (ids: string[]) =>
      Promise.all(ids.map(async (id) => (await cluster.node.workflow(flow, id).start(1)).result()));

    // More than a bundle takes, and more than a page of the listing.
    const ids = Array.from({ length: 300 }, (_, at) => `run-${at}`);
    await complete(ids);
    const kept: string[] = [];
    let count = 0;
    for await (const { id } of list()) {
      count++;
      if (count % 10 === 0) await cluster.node.workflow(flow, id).delete();
      else kept.push(id);
    }
    assert.equal(count, ids.length);
    assert.deepEqual(await listedIds(), kept.sort());

    const file = await Array.fromAsync(cluster.node.get(backups).take());
    await complete(["undone"]);
    await cluster.node.get(backups).restore(() => file, { overwrite: true });
    await complete(["later"]);
    assert.deepEqual(await listedIds(), ["later", ...kept]);

    await sim.run(130_000);
    assert.deepEqual(await listedIds(), []);
  },
);
