// A plain read from a transaction's body must not return the state from before its changes.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineTable } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { once } from "../sessions/fixture.ts";
import { ProgramCluster } from "../sessions/program.ts";

const stock = defineTable("stock", { state: z.object({ left: z.int() }), shards: 2 });

scenario("a plain read of a key that the body's transaction holds fails", once, async (sim) => {
  const cluster = await ProgramCluster.start(sim, "abc", (it) => it.host(stock), "ab");
  for (const node of [..."abc"].map((it) => cluster.node(it))) {
    const table = node.table(stock);
    await table.put("held", { left: 2 });
    await table.put("other", { left: 5 });
    const refusal = { code: "too_deep", message: /stock\/held/ };
    await node.transaction(async (tx) => {
      assert.deepEqual(await table.get("held"), { left: 2 });
      await tx.table(stock).update("held", { left: 1 });
      await assert.rejects(table.get("held"), refusal);
      await assert.rejects(table.getMany(["other", "held"]), refusal);
      await assert.rejects(node.transaction(() => table.get("held")), refusal);
      assert.deepEqual(await table.get("other"), { left: 5 });
      assert.deepEqual(await tx.table(stock).get("held"), { left: 1 });
    });
    assert.deepEqual(await table.get("held"), { left: 1 });
  }
});
