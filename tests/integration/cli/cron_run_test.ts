// `mycnet cron run` against real nodes, on both engines.
import assert from "node:assert/strict";
import { cli } from "../../../cli/fakes.ts";
import { exitCodes } from "../../../cli/mod.ts";
import { coordination } from "../../../core/contracts/coordination.ts";
import type { Node } from "../../../mod.ts";
import { engineTest, printed } from "./coordinated.ts";

const yearly = "0 0 29 2 *";

/** Resolves when the cluster has the job's record. */
async function registered(node: Node, job: string): Promise<void> {
  for await (const news of node.get(coordination).watch("cron", new AbortController().signal)) {
    if (news.entries.some((it) => it.key === `job:${job}`)) return;
  }
}

engineTest("cron run runs a job once and reports the outcome", async (lab) => {
  const { nodes, mycnet } = lab;
  let runs = 0;
  for (const node of nodes) {
    node.cron("a/../b", yearly, () => {
      if (++runs === 2) throw new Error("no paper");
    });
  }
  await registered(nodes[0], "a/../b");
  assert.match((await mycnet("cron", "run", "a/../b")).out, /finished on node-\d in \d+ ms/);
  const failed = await mycnet("cron", "run", "a/../b", "--json");
  assert.equal(failed.code, exitCodes.failed);
  assert.partialDeepStrictEqual(JSON.parse(failed.out).run, { state: "failed", error: "no paper" });
  assert.match((await mycnet("cron", "a/../b")).out, /done \(manual\)/);
  assert.match(
    (await mycnet("cron", "run", "a/../c")).err,
    /no node has registered the job.*did you mean/,
  );
  assert.equal((await mycnet("cron", "run")).code, exitCodes.usage);
  const viewer = await cli(["cron", "run", "a/../b"], lab.terminal(lab.viewer));
  assert.equal(viewer.code, exitCodes.refused);
  assert.equal(runs, 2);
});

engineTest("cron run neither overlaps a run nor stops one", async (lab) => {
  const { nodes, mycnet } = lab;
  let end = Promise.withResolvers<void>();
  let runs = 0;
  nodes[1].cron("slow", yearly, () => (runs++, end.promise));
  await registered(nodes[0], "slow");
  const io = lab.terminal();
  const waiting = cli(["cron", "run", "slow"], io);
  await printed(io.stderr, /started on node-2/);
  assert.match((await mycnet("cron", "run", "slow")).err, /has been running on node-2/);
  end.resolve();
  assert.equal((await waiting).code, exitCodes.ok);

  end = Promise.withResolvers();
  const all = await Promise.all(
    [1, 2, 3].map(() => mycnet("cron", "run", "slow", "--timeout", "50ms")),
  );
  end.resolve();
  assert.equal(all.filter((it) => /is still running on node-2/.test(it.err)).length, 1);
  assert.equal(all.filter((it) => /has been running/.test(it.err)).length, 2);
  assert.equal(runs, 2);
});
