/** Finds out which release each node runs. */
import type { AdminClient } from "./admin_client.ts";

const concurrentRequests = 16;
const answerMs = 5000;

/** A node with its release, if that is known. */
export interface NodeRelease {
  readonly id: string;
  readonly release?: number | undefined;
}

/** Asks a node for its release. Undefined if it does not answer. */
export function askRelease(client: AdminClient, id: string): Promise<number | undefined> {
  return client.call("GET /api/v1/cluster/nodes/:id/stats", { params: { id }, limitMs: answerMs })
    .then((stats) => stats.release, () => undefined);
}

/** Fills in the unknown releases of the nodes that `canAnswer` selects. */
export async function withReleases<Node extends NodeRelease>(
  client: AdminClient,
  nodes: readonly Node[],
  canAnswer: (node: Node) => boolean,
): Promise<Node[]> {
  const result = [...nodes];
  const queue = nodes.entries();
  await Promise.all(Array.from({ length: concurrentRequests }, async () => {
    for (const [at, node] of queue) {
      if (node.release !== undefined || !canAnswer(node)) continue;
      result[at] = { ...node, release: await askRelease(client, node.id) };
    }
  }));
  return result;
}
