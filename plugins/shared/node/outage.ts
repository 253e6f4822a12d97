/**
 * An outage is a time in which the cluster refuses writes. It makes the cluster's status unhealthy,
 * but no node's: an orchestrator would take the remaining nodes out of service, or restart them.
 */
import type { ClusterView, HealthReport } from "../../../core/mod.ts";

/** True if a check reports an outage. */
export function refusesWrites(report: HealthReport): boolean {
  return report.status !== "healthy" && report.refusesWrites === true;
}

/** Returns the ids of the responding nodes that report an outage. */
export function nodesInOutage(cluster: ClusterView | undefined): string[] {
  return (cluster?.nodes ?? []).filter((it) => it.failing.some(refusesWrites)).map((it) => it.id);
}
