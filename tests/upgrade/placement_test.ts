// The shard of each kind of key, as release 4 chooses it. Stored rows depend on these numbers.
import assert from "node:assert/strict";
import { shardOfKey } from "@mycnet/protocols/replication";
import { z } from "zod";
import { defineSession } from "../../mod.ts";
import { queuesType } from "../../plugins/data/queues/requests/wire.ts";
import { commitKeyOf, rowGroupOf } from "../../plugins/data/workflows/state/shard_keys.ts";
import { workflowType } from "../../plugins/data/workflows/requests/wire.ts";
import { groupOf, placementKey, placementOf } from "../../plugins/shared/shards/placement.ts";

function assertShards(type, expected: Record<string, number>): void {
  for (const [key, shard] of Object.entries(expected)) {
    assert.equal(shardOfKey(placementKey(placementOf(type), key), type.session.shards), shard, key);
  }
}

Deno.test("a session is placed by its whole key", () => {
  const methods = { get: { input: z.null(), output: z.null() } };
  const cart = defineSession("cart", { version: 1, shards: 32, state: z.null(), methods });
  assertShards(cart, { "ada": 14, "eu/ada": 0, "eu/bob": 14, "größe": 31 });
});

Deno.test("a queue's calls, rows and staged jobs are placed by its name", () => {
  assertShards(queuesType(), {
    "mails": 1,
    "mails/meta": 1,
    "mails/staged/0a1b": 1,
    "reports": 0,
    "reports/job/@1": 0,
  });
});

Deno.test("a run is placed by its whole id, and its rows by the group of that shard", () => {
  const type = workflowType("checkout");
  assertShards(type, { "order-1": 8, "eu/order-1": 2, "eu/order-2": 10 });
  const groups = ["18", "0", "12", "4", "10", "3", "29", "1", "26", "7", "33", "8"];
  assert.deepEqual(groups.map((_, shard) => rowGroupOf(shard, 12)), groups);
  const commitKey = commitKeyOf(5, 12, 7, 2);
  assert.equal(commitKey, "3/commit/7.2.24");
  assertShards(type, { [commitKey]: 5, [groupOf(commitKey)]: 5 });
});
