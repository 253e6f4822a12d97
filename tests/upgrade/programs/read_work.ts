/** Opens folders that write_work.ts filled, or restores their backups, and finishes all their work. */
import { backups } from "../../../core/contracts/backups.ts";
import { account } from "./accounts.ts";
import { startNode } from "./fixture_node.ts";
import { held, hostOrders, jobStates, order, runStates, tasks, workOnJobs } from "./work.ts";
import { readEach } from "./read_each.ts";

/** Returns the outcome of `read` for each id: its value, or the code of its error. */
async function outcomes(
  ids: readonly string[],
  read: (id: string) => Promise<unknown>,
): Promise<Record<string, unknown>> {
  const found: Record<string, unknown> = {};
  for (const id of ids) found[id] = await read(id).catch((error) => error.code);
  return found;
}

await readEach(async (folder, backup) => {
  await using node = await startNode(folder, "a");
  await hostOrders(node, "reader");
  if (backup !== undefined) await node.get(backups).restore(() => [Deno.readFileSync(backup)]);
  const queue = node.queue(tasks);
  const runOf = (id: string) => node.workflow(order, id);
  const wait = { timeout: "60s" };

  const { paused, counts } = await node.queue(held).status();
  const { key, priority, input } = (await queue.get("behind"))!;
  const stored = {
    held: { paused, waiting: counts.waiting },
    behind: { key, priority, input },
    failure: (await queue.get("failed"))?.failures[0].reason,
    duplicateJob: (await queue.add("again", { id: "completed" })).duplicate,
    duplicateRun: (await runOf("completed").start("again")).duplicate,
  };

  workOnJobs(node, "reader");
  await node.queue(held).resume();
  await node.queue(held).result("paused", wait);
  for (const id of ["listening", "child"]) await runOf(id).signal("go", "reader");
  const jobs = await outcomes(Object.keys(jobStates), (id) => queue.result(id, wait));
  const runs = await outcomes(Object.keys(runStates), (id) => runOf(id).result(wait));

  await queue.retry("failed");
  const retriedJob = await queue.result("failed", wait);
  const retriedRuns = await outcomes(["failed", "stuck"], async (id) => {
    await runOf(id).retry();
    return await runOf(id).result(wait);
  });
  const balances = await outcomes(
    Object.keys(runStates),
    (id) => node.session(account, id).balance(),
  );
  const payments = [...new Set(Object.values(balances))];
  return { stored, jobs, runs, retriedJob, retriedRuns, payments };
});
