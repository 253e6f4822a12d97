/** Checks that the layers beneath queues and workflows know them only through their contracts. */
import { type Finding, isTest, lineAt, type SourceFile } from "./tree.ts";

const lowerLayers = /^plugins\/data\/(replication_log|shards|sessions|transactions|backups)\//;
/** A plain "queue" or "job" may be a data structure or a cron job. */
const workflowNames = /workflow/gi;
const queueNames = /mycnet[. ]queues|\bqueues[A-Z]|\b(Queue|Job)[A-Z]|\/(queues|jobs)\.ts/g;
/** These implement the methods `queue` and `workflow` of a handler's context and of `tx`, by passing the call on. */
const forwarders: readonly string[] = [
  "plugins/data/sessions/handlers/draft.ts",
  "plugins/data/transactions/attempt.ts",
];

/** Whether a file may not know queues and workflows. */
export function isBeneathFeatures(path: string): boolean {
  return lowerLayers.test(path) && !isTest(path) && !forwarders.includes(path);
}

/** Reports each name of a feature in a lower layer. */
export function checkFeatureNames(files: readonly SourceFile[]): Finding[] {
  const checked = files.filter(({ path }) => isBeneathFeatures(path));
  return checked.flatMap(({ path, text }) => {
    const patterns = [workflowNames, queueNames];
    return patterns.flatMap((pattern) => [...text.matchAll(pattern)]).map((match) => ({
      path,
      line: lineAt(text, match.index),
      message: `names a feature above it ("${match[0]}"): use a contract of plugins/data/shards`,
    }));
  });
}
