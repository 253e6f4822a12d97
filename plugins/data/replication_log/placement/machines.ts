/** Tells which hosts are on one machine. */
import type { ShardHost } from "@mycnet/protocols/replication";

/** True for the same host, and for two that are known to be on one machine. */
export function sharesMachine(a: ShardHost, b: ShardHost): boolean {
  return a.node === b.node || (a.machine !== undefined && a.machine === b.machine);
}

/** True if the nodes are on several machines. */
export function spansMachines(hosts: readonly ShardHost[], nodes: readonly string[]): boolean {
  const named = hosts.filter((it) => nodes.includes(it.node));
  return named.some((it) => !sharesMachine(named[0], it));
}
