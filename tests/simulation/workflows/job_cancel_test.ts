// A cancellation that races with the start of a job.
import assert from "node:assert/strict";
import { scenario } from "../harness.ts";
import { Cluster, flow, once, queueOf, sleep } from "./fixture.ts";

scenario(
  "a job that starts while its run is cancelled is waited for and undone",
  once,
  async (sim) => {
    const jobs = queueOf();
    let [done, undone] = [0, 0];
    const cluster = await Cluster.start(
      sim,
      "a",
      (node) => node.work(jobs, () => sleep(3).then(() => done++), { concurrency: 1 }),
    );
    const { value: node } = await cluster.add("w", (node) =>
      node.host(flow, async (_, run) => {
        await run.job("j", jobs, null, {
          undo: () => undone++,
        });
        await run.signal("go");
      }));
    const runs = await Promise.all(
      Array.from({ length: 40 }, (_, at) => node.workflow(flow, `${at}`).start(null)),
    );
    await sim.until(() => done > 3);
    await Promise.all(runs.map((it) => it.cancel()));
    for (const run of runs) await assert.rejects(run.result(), { code: "cancelled" });
    assert.ok(done < 40);
    assert.equal(undone, done);
  },
);
