/** `mycnet demo --queues`: a backlog is worked off while workers and the queue's host are killed. */
import { z } from "zod";
import { defineQueue, replicationLog, untilAborted } from "../../core/mod.ts";
import { queuesTypeName } from "../../plugins/shared/shards/internal_types.ts";
import { DemoCluster, type Drill } from "./cluster.ts";
import { isRedundant } from "./sessions.ts";

interface State {
  readonly completed: number;
  readonly primary?: string | undefined;
  /** Once all are completed: how many different jobs have the right result, and had a retry. */
  readonly audit?: { readonly correct: number; readonly retried: number };
}

const [hosts, workers] = [["oak", "elm", "ash"], ["fir", "yew"]];
const [total, batch, steps, barWidth] = [10_000, 1000, 10, 30];
const squares = defineQueue("squares", {
  version: 1,
  input: z.int(),
  output: z.int(),
  attempts: 10,
});

const drill: Drill<State> = {
  title: "every job is completed once, while workers and a host are killed",

  async lead(setting, say) {
    await using cluster = await DemoCluster.create<State>(setting, [
      ...hosts.map((id) => ({ id, type: "sclerotia" as const })),
      ...workers.map((id) => ({ id, type: "rhizomorph" as const })),
    ]);
    say(`starting three hosts, and adding ${total} jobs`);
    await cluster.start(hosts, "queues");
    const states = () => hosts.flatMap((it) => cluster.state(it) ?? []);
    const latest = () => states().reduce((a, b) => b.completed > a.completed ? b : a);
    await cluster.until("the jobs are added", () => states().length > 0);
    await cluster.start(workers, "queues");
    for (let step = 1; step <= steps; step++) {
      await cluster.until("jobs are completed", () => latest().completed >= total * step / steps);
      const { completed, primary } = latest();
      say(
        `[${
          "#".repeat(barWidth * completed / total).padEnd(barWidth, "-")
        }] ${completed} of ${total}`,
      );
      if (step % 2 === 0) continue;
      const victim = step === 5 ? primary! : workers[(step >> 1) % 2];
      await cluster.kill([victim]);
      say(
        `kill -9   ${victim}, ${victim === primary ? "which leads the queue" : "a worker"}`,
      );
      if (victim !== primary) await cluster.start([victim], "queues");
    }
    const audited = () => states().find((it) => it.audit);
    await cluster.until("the jobs are audited", () => audited() !== undefined);
    const { completed, audit } = audited()!;
    if (completed !== total || audit?.correct !== total) {
      throw new Error(
        `${completed} jobs were completed, and ${audit?.correct} have the right result`,
      );
    }
    return `All ${total} jobs were completed once. ${audit.retried} ran again after losing their worker.`;
  },

  async work(node, host, tell, signal) {
    if (workers.includes(node.id)) {
      node.work(
        squares,
        (it, job) => host.sleep(50, job.signal).then(() => it * it),
        { concurrency: 25 },
      );
      return await untilAborted(signal);
    }
    const queue = node.queue(squares);
    const isReady = () => queue.status().then(() => isRedundant(node, signal)).catch(() => false);
    while (!await isReady()) await host.sleep(100, signal);
    for (let from = 0; node.id === hosts[0] && from < total; from += batch) {
      await queue.addMany(Array.from({ length: batch }, (_, at) => ({ input: from + at })));
    }
    const routes = node.get(replicationLog).routes(queuesTypeName);
    let totals = { added: 0, completed: 0 };
    for (; totals.completed < total; await host.sleep(100, signal)) {
      ({ totals } = await queue.status());
      if (totals.added >= total) {
        tell({ ...totals, primary: routes.owner(routes.shardOf(squares.name)!) });
      }
    }
    const jobs = await Array.fromAsync(queue.list("completed"));
    const correct = new Set(
      jobs.filter((it) => it.result === Number(it.input) ** 2).map((it) => it.input),
    ).size;
    tell({ ...totals, audit: { correct, retried: jobs.filter((it) => it.attempts > 1).length } });
    await untilAborted(signal);
  },
};
export default drill;
