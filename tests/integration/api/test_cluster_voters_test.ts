// The Raft group of a test cluster is complete when the cluster is handed over.
import assert from "node:assert/strict";
import { z } from "zod";
import { coordination } from "../../../core/contracts/coordination.ts";
import { createTestCluster, type TestCluster } from "../../../testing.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { patienceMs, waitFor } from "../../harness/wait.ts";

async function votersOf({ nodes }: TestCluster): Promise<string[]> {
  return (await nodes.at(-1)!.get(coordination).status()).voters.toSorted();
}

/** Stops the first `count` nodes, and checks that the others still have a quorum and the data. */
async function survives(cluster: TestCluster, count: number): Promise<void> {
  const store = cluster.nodes.at(-1)!.store("numbers", z.int());
  await store.set("before", 1);
  for (const node of cluster.nodes.slice(0, count)) await cluster.remove(node);
  await store.set("after", 2);
  assert.equal(await store.get("before"), 1);
}

clusterTest("three test nodes keep their quorum when the first stops at once", async () => {
  await using cluster = await createTestCluster(3);
  await cluster.nodes[0].stop();
  await cluster.nodes[1].store("numbers", z.int()).set("a", 1);
});

for (const [size, voters] of [[1, 1], [2, 1], [4, 3], [5, 5], [9, 5]]) {
  clusterTest(`a test cluster of ${size} starts with ${voters} voting`, async () => {
    await using cluster = await createTestCluster(size);
    assert.equal((await votersOf(cluster)).length, voters);
    await survives(cluster, voters >> 1);
  });
}

clusterTest("add resolves when the new node has changed the voters", async () => {
  await using cluster = await createTestCluster(2);
  await cluster.add();
  assert.deepEqual(await votersOf(cluster), ["node-1", "node-2", "node-3"]);
  await survives(cluster, 1);
});

clusterTest("a node that is added again under its id votes again", async () => {
  await using cluster = await createTestCluster(3);
  await cluster.remove(cluster.nodes[0]);
  await cluster.add({ node: { id: "node-1" } });
  await survives(cluster, 1);
});

clusterTest("a configured number of voters is waited for", async () => {
  for (const [size, voters, expected] of [[5, 3, 3], [3, 1, 1], [3, 5, 3], [7, 7, 7]]) {
    await using cluster = await createTestCluster(size, {
      node: () => ({ plugins: { raft: { voters } } }),
    });
    assert.equal((await votersOf(cluster)).length, expected, `${voters} of ${size}`);
  }
});

clusterTest("only full nodes vote, and the first of them bootstraps the group", async () => {
  const types = ["hyphae", "sclerotia", "rhizomorph", "sclerotia", "sclerotia"] as const;
  await using cluster = await createTestCluster(5, { node: (i) => ({ node: { type: types[i] } }) });
  assert.deepEqual(await votersOf(cluster), ["node-2", "node-4", "node-5"]);
});

clusterTest("a node that is told to bootstrap the group is the only one that does", async () => {
  await using cluster = await createTestCluster(2, {
    node: (i) => ({ plugins: { raft: i === 1 ? { bootstrap: true } : {} } }),
  });
  assert.deepEqual(await votersOf(cluster), ["node-2"]);
});

clusterTest("nothing is waited for where no group can form", async () => {
  // This is also how long a cluster would wait for its group.
  const linkTimeoutMs = 10 * patienceMs;
  const form = async () => {
    for (const raft of [false, { bootstrap: false }]) {
      await using _ = await createTestCluster(3, {
        linkTimeoutMs,
        node: () => ({ plugins: { raft } }),
      });
    }
    await using cluster = await createTestCluster(2, { linkTimeoutMs });
    await cluster.remove(cluster.nodes[0]);
    await cluster.add();
    return true;
  };
  const formed = form();
  await waitFor("the clusters to be handed over", () => formed);
});
