// Handlers that block the event loop of a real worker.
import assert from "node:assert/strict";
import { createNode } from "../../../mod.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { rootPath, startDeno, taskPermissions } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";
import { renders } from "./blocking_program.ts";

Deno.test("handlers that block run once each, however many a worker gets together", async () => {
  await using cluster = await TestCluster.create([
    { id: "a", type: "sclerotia" },
    { id: "w", type: "rhizomorph" },
  ]);
  for (const id of "aw") await cluster.declare(id, ["a"], { plugins: { greeter: undefined } });
  await using node = await createNode({ config: cluster.configPath("a") });
  const queue = node.queue(renders);
  // The first ones add up to more than the silence timeout, and the last two each exceed it.
  const blocks = [700, 701, 702, 703, 704, 705, 3000, 3001];
  await waitFor("the queue", () => queue.status());
  await queue.addMany(blocks.map((input) => ({ input })));

  const program = `${rootPath}tests/integration/queues/blocking_program.ts`;
  const args = ["run", ...taskPermissions("node"), program, cluster.configPath("w")];
  await using worker = startDeno(args, { cwd: cluster.folder });
  for (const [done, ms] of blocks.entries()) {
    await worker.json(`the job ${ms}`, (it) => it.ms === ms || undefined);
    // The queue has heard of each job before the next one starts, and not only after the last.
    assert.equal((await queue.status()).counts.completed, done);
    await Deno.writeTextFile(`${cluster.folder}/seen-${ms}`, "");
  }
  const { counts } = await waitFor("the jobs", queue.status, (it) => it.counts.completed === 8);
  assert.equal(counts.failed, 0);
  assert.equal(worker.stdout.filter((it) => it.includes('"job"')).length, blocks.length);
  assert.match(worker.stderr.join("\n"), /event loop was blocked.*thread/);
});
