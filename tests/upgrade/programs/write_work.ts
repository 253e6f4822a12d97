/**
 * Fills a folder of bootstrap.ts with jobs and runs in every state, writes `work.backup`, and exits
 * without a stop. What the first node wrote is then in the database, and the rest in the journals.
 */
import { backups } from "../../../core/contracts/backups.ts";
import type { Node } from "../../../mod.ts";
import { waitFor } from "../../harness/wait.ts";
import { setClock, startNode, writtenAt } from "./fixture_node.ts";
import {
  held,
  hostOrders,
  jobStates,
  longWait,
  order,
  runStates,
  tasks,
  workOnJobs,
} from "./work.ts";

/** Starts runs, and waits until each has reached its third step. */
async function startRuns(node: Node, ids: readonly string[]): Promise<void> {
  for (const id of ids) {
    const run = await node.workflow(order, id).start(id);
    await waitFor(`the steps of ${id}`, run.get, (it) => it?.steps.length === 3);
  }
}

const [folder] = Deno.args;
Error.stackTraceLimit = 0; // Failures are stored with their stacks, which name this machine's paths.
setClock(writtenAt);
{
  await using node = await startNode(folder, "a");
  workOnJobs(node, "writer");
  await hostOrders(node, "writer");
  const queue = node.queue(tasks);
  for (const id of ["completed", "failed"]) await queue.add(id, { id });
  for (const id of ["delayed", "cancelled"]) await queue.add(id, { id, delay: longWait });
  await queue.result("completed");
  await node.queue(held).pause();
  await node.queue(held).add("paused", { id: "paused" });
  await startRuns(node, ["completed", "failed", "cancelled", "blocked", "sleeping"]);
}

const node = await startNode(folder, "a");
workOnJobs(node, "writer");
await hostOrders(node, "writer", ["blocked"]);
const queue = node.queue(tasks);
await queue.cancel("cancelled");
await queue.add("retrying", { id: "retrying" });
for (const id of ["running", "behind"]) await queue.add(id, { id, key: "ada", priority: "high" });
await startRuns(node, ["stuck", "running", "retrying", "listening", "parent", "queued"]);
await node.workflow(order, "cancelled").cancel();
for (const id of ["blocked", "sleeping"]) await node.workflow(order, id).signal("go", "writer");

for (const [id, state] of Object.entries(jobStates)) {
  await waitFor(`the job ${id}`, () => queue.get(id), (it) => it?.state === state);
}
for (const [id, state] of Object.entries(runStates)) {
  await waitFor(`the run ${id}`, node.workflow(order, id).get, (it) => it?.state === state);
}
await waitFor("the run's job", node.queue(held).status, (it) => it.counts.waiting === 2);
await Deno.writeFile(`${folder}/work.backup`, ReadableStream.from(node.get(backups).take()));
Deno.exit(0);
