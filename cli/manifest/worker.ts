/** The plugin settings of a worker, whose state folder is deleted with its container. */
import { isRecord } from "../../core/mod.ts";

/** Keeps durable sessions off the worker. Configuring the plugin would enable it where it is off. */
export function workerPlugins(project: unknown): object {
  const plugins = isRecord(project) && isRecord(project.plugins) ? project.plugins : {};
  const hasCoordination = plugins.raft !== false || Boolean(plugins["etcd-coordination"]);
  const runs = hasCoordination && plugins["replication-log"] !== false;
  return runs ? { "replication-log": { persistent: false } } : {};
}
