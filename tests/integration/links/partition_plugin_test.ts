/** The plugin `partition`, between two whole nodes that link and gossip. */
import assert from "node:assert/strict";
import { createNode, type Node } from "../../../mod.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { freePorts } from "../../harness/ports.ts";
import { TestCluster } from "../../harness/cluster.ts";

const ids = ["a", "b"] as const;

/** Starts both in this process. */
async function start(cluster: TestCluster, stack: AsyncDisposableStack): Promise<Node[]> {
  const gossip = freePorts(2).map((port) => `127.0.0.1:${port}`);
  return await Promise.all(ids.map(async (id, at) => {
    await cluster.declare(id, ids.filter((it) => it !== id), {
      plugins: {
        greeter: false,
        partition: { insecure: true },
        swim: {
          bindAddress: gossip[at],
          join: gossip,
          probeInterval: "200ms",
          probeTimeout: "100ms",
          reconnectInterval: "500ms",
          leaveTimeout: 0,
        },
      },
    });
    const config = cluster.configPath(id);
    return stack.use(await createNode({ config, watch: false, log: () => {} }));
  }));
}

/** Tells a node who is apart. @returns the status of its answer. */
async function part(cluster: TestCluster, node: Node, apart: readonly string[]): Promise<number> {
  const token = await Deno.readTextFile(`${cluster.stateDir}/nodes/${node.id}/admin.token`);
  const answer = await fetch(`${node.adminAddress}/api/v1/network/partition`, {
    method: "PUT",
    headers: { authorization: `Bearer ${token.trim()}`, "content-type": "application/json" },
    body: JSON.stringify({ apart }),
  });
  await answer.body?.cancel();
  return answer.status;
}

/** Resolves when a node tells of an event. */
async function told(node: Node, type: string): Promise<void> {
  for await (const event of node.events()) if (event.type === type) return;
}

clusterTest(
  "nothing passes between two sides that were cut apart, and after the heal they find each other",
  async () => {
    await using cluster = await TestCluster.create(
      ids.map((id) => ({ id, type: "sclerotia" as const })),
    );
    await using stack = new AsyncDisposableStack();
    const nodes = await start(cluster, stack);
    const [a, b] = nodes as [Node, Node];
    let heard = 0;
    b.handle("custom.hail", (bytes) => (heard++, bytes));
    const hail = (timeout: number) => a.request("b", "custom.hail", Uint8Array.of(1), { timeout });
    await hail(20_000);

    const lost = Promise.all(nodes.map((it) => told(it, "node_failed")));
    for (const node of nodes) assert.equal(await part(cluster, node, ["a"]), 200);
    await assert.rejects(hail(200));
    await lost;
    assert.equal(heard, 1);
    assert.match(JSON.stringify(a.health()), /simulated network partition/);

    const found = Promise.all(nodes.map((it) => told(it, "node_recovered")));
    for (const node of nodes) assert.equal(await part(cluster, node, []), 200);
    await found;
    await hail(20_000);
    assert.equal(await part(cluster, a, ["no id"]), 400);
  },
);

Deno.test("a node that can be cut off says so in its configuration, or does not start", async () => {
  const options = { config: false, node: { id: "a" }, plugins: { partition: {} } } as const;
  await assert.rejects(createNode(options), { code: "config_invalid", message: /insecure/ });
});
