/** Creates the cluster of a fixture. Import it only in a release that has Raft. */
import { coordination } from "../../../core/contracts/coordination.ts";
import { createHost } from "../../../core/kernel/real_host.ts";
import { initCluster } from "../../../plugins/cluster/identity/authority.ts";
import { startNode } from "./fixture_node.ts";

/** Creates a cluster of one node in a folder, and starts its Raft group. */
export async function createCluster(folder: string): Promise<void> {
  // TLS checks certificates by the real clock.
  const days = 36_500;
  await initCluster({
    stateDir: `${folder}/state`,
    cluster: "fixture",
    nodes: [{ id: "a", type: "sclerotia" }],
    host: createHost(),
    authorityDays: days,
    intermediateDays: days,
    nodeDays: days,
  });
  await using node = await startNode(folder, "a");
  await node.get(coordination).lease({ timeout: "80s" });
}
