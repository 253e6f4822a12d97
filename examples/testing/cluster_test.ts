// Tests a service on real nodes in one process, without sockets or keys.
//
//   deno test -P examples/testing/cluster_test.ts
//
// It needs no permissions and runs in real time. To control time, message loss and crashes,
// see simulation_test.ts.
import { isServiceError } from "@mycnet/runtime";
import {
  checkLinearizability,
  createTestCluster,
  History,
  type SequentialModel,
} from "@mycnet/runtime/testing";
import assert from "node:assert/strict";
import { inventory, serveInventory } from "./inventory.ts";

Deno.test("a change made by one node is visible to another", async () => {
  await using cluster = await createTestCluster(3);
  const [store, one, other] = cluster.nodes;
  serveInventory(store, new Map([["apple", 5]]));

  assert.equal(await one.client(inventory).take({ item: "apple", count: 3 }), 2);
  assert.equal(await other.client(inventory).count({ item: "apple" }), 2);
});

Deno.test("taking too many fails with the remaining count", async () => {
  await using cluster = await createTestCluster(2);
  const [store, shop] = cluster.nodes;
  serveInventory(store, new Map([["apple", 5]]));

  await assert.rejects(shop.client(inventory).take({ item: "apple", count: 6 }), (error) => {
    assert.ok(isServiceError(inventory, error));
    assert.deepEqual(error.data, { left: 5 });
    return true;
  });
});

Deno.test("calls succeed after a store leaves", async () => {
  await using cluster = await createTestCluster(3);
  const [first, second, shop] = cluster.nodes;
  for (const store of [first, second]) serveInventory(store, new Map([["apple", 5]]));

  const client = shop.client(inventory);
  assert.equal(await client.count({ item: "apple" }), 5);
  await cluster.remove(first);
  assert.equal(await client.count({ item: "apple" }), 5);
});

Deno.test("concurrent purchases are linearizable", async () => {
  await using cluster = await createTestCluster(4);
  const [store, ...shops] = cluster.nodes;
  serveInventory(store, new Map([["apple", 100]]));

  const history = new History<{ take: number }, number>();
  await Promise.all(shops.map(async (shop) => {
    const client = shop.client(inventory);
    for (let count = 1; count <= 5; count++) {
      const buy = () => client.take({ item: "apple", count });
      await history.record(shop.id, { take: count }, buy);
      await history.record(shop.id, { take: 0 }, () => client.count({ item: "apple" }));
    }
  }));
  // The sequential model of the stock: each operation returns the remaining count.
  const stock: SequentialModel<number, { take: number }, number> = {
    initial: 100,
    step: (left, { take }, answer) =>
      answer === undefined || answer === left - take ? [left - take] : [],
  };
  const result = checkLinearizability(stock, history.operations);
  assert.equal(result.verdict, "linearizable", JSON.stringify(result));
});
