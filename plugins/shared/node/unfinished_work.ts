/** Finds the jobs and workflow runs that a standalone node loses when it stops. */
import {
  databases,
  type Host,
  type Kernel,
  metricFamilies,
  type Topic,
  topic,
} from "../../../core/mod.ts";

/** Emitted when this node stops hosting a workflow, whose runs then leave its metrics. */
export const workflowUnhosted: Topic<{ readonly name: string; readonly unfinished: number }> =
  topic("mycnet.workflows.unhosted");

const finishedStates: readonly string[] = ["completed", "failed", "cancelled"];

/** Warns at disposal if unfinished work is only in memory. Dispose of it after the drain. */
export function warnOfUnfinishedWork(kernel: Pick<Kernel, "live">, host: Host): Disposable {
  const unhosted = new Map<string, number>();
  const stack = new DisposableStack();
  stack.use(host.on(workflowUnhosted, (it) => void unhosted.set(it.name, it.unfinished)));
  stack.defer(() => {
    const [storage] = kernel.live(databases);
    if (storage?.unavailable === undefined) return;
    const jobs = describe(countUnfinished(kernel, "mycnet_queue_jobs", "queue"));
    const hosted = countUnfinished(kernel, "mycnet_workflow_runs", "workflow");
    const runs = describe(new Map([...unhosted, ...hosted]));
    if (jobs === "" && runs === "") return;
    host.log.warn("This standalone node stops with unfinished work in memory, which is lost.", {
      ...(jobs === "" ? {} : { jobs }),
      ...(runs === "" ? {} : { runs }),
      remedy: "To use the project's running cluster, call connect() instead of createNode(). " +
        "To create a cluster, run `mycnet init`.",
    });
  });
  return stack;
}

/** Sums a gauge's unfinished states, by the value of a label. */
function countUnfinished(
  kernel: Pick<Kernel, "live">,
  gauge: string,
  label: string,
): Map<string, number> {
  const counts = new Map<string, number>();
  for (const family of kernel.live(metricFamilies)) {
    if (family.name !== gauge) continue;
    for (const { labels, value } of family.read()) {
      if (finishedStates.includes(labels.state)) continue;
      counts.set(labels[label], (counts.get(labels[label]) ?? 0) + Number(value));
    }
  }
  return counts;
}

function describe(counts: ReadonlyMap<string, number>): string {
  const left = [...counts].filter(([, count]) => count > 0);
  return left.map(([name, count]) => `${count} of ${name}`).join(", ");
}
