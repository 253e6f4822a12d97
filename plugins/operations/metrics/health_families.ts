/** The metrics of a node's health. */
import type { MetricFamily, NodeHealth } from "../../../core/mod.ts";
import { refusesWrites } from "../../shared/node/outage.ts";

const levels = { healthy: 0, degraded: 1, unhealthy: 2 };

/** Returns the families of one reading, so that they agree with each other. */
export function healthFamilies(node_id: string, { status, reports }: NodeHealth): MetricFamily[] {
  return [{
    name: "mycnet_node_health",
    help: "This node's health: 0 healthy, 1 degraded, 2 unhealthy.",
    type: "gauge",
    read: () => [{ labels: { node_id }, value: levels[status] }],
  }, {
    name: "mycnet_health_check",
    help: "The health that each plugin reports: 0 healthy, 1 degraded, 2 unhealthy.",
    type: "gauge",
    read: () =>
      Object.entries(reports).map(([check, report]) => ({
        labels: { node_id, check },
        value: levels[report.status],
      })),
  }, {
    name: "mycnet_writes_refused",
    help: "1 while this node finds that the cluster refuses writes, as without a quorum or disk.",
    type: "gauge",
    read:
      () => [{ labels: { node_id }, value: Number(Object.values(reports).some(refusesWrites)) }],
  }];
}
