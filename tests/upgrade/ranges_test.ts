// Store features that need no new Raft command, against a leader of release 2.
import assert from "node:assert/strict";
import { z } from "zod";
import { createNode } from "../../mod.ts";
import { TestCluster } from "../harness/cluster.ts";
import { Runtime } from "./runtimes.ts";

Deno.test("prefixes, pages and expiry work while release 2 leads", async () => {
  await using release = await Runtime.of(2);
  const ids = ["a", "b"];
  await using cluster = await TestCluster.create(ids.map((id) => ({ id, type: "sclerotia" })));
  for (const id of ids) await cluster.declare(id, ids, { plugins: { greeter: undefined } });
  await using a = release.start("voter.ts", [cluster.configPath("a")]);
  await a.type("1");
  assert.equal((await a.event("1 voters")).leader, "a");

  await using node = await createNode({ config: cluster.configPath("b"), log: () => {} });
  const store = node.store("users", z.int());
  await store.write({ "u/2": 2, "u/1": 1, "u/3": 3, v: 4 }, { timeout: "60s" });
  const page = await store.list({ prefix: "u/", after: "u/1", limit: 1 });
  assert.deepEqual(page.map((it) => it.key), ["u/2"]);
  await store.set("u/4", 4, { ttl: "1h" });
  for await (const records of store.watchAll({ prefix: "u/4" })) {
    assert.deepEqual(records.map((it) => it.key), ["u/4"]);
    if (records[0].value === undefined) break;
    if (records[0].value === 4) await store.write({ "u/4": 5, v: 5 }, { ttl: 100 });
  }
});
