// A service passes its client's paging cursor on, and no schema can tell whether that is valid.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineService, defineTable } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { once } from "../sessions/fixture.ts";
import { ProgramCluster } from "../sessions/program.ts";

const jobs = defineTable("job", {
  state: z.object({ user: z.string() }),
  indexes: { byUser: { on: ["user"] } },
  shards: 1,
});
const listing = { input: z.string(), output: z.int() };
const history = defineService("history", {
  version: 1,
  methods: { page: listing, records: listing, values: listing, forwarded: listing },
});

scenario("a bad cursor of any listing is the error of the service's caller", once, async (sim) => {
  const cluster = await ProgramCluster.start(sim, "a", (it) => it.host(jobs));
  const node = cluster.nodes.get("a")!.value;
  const table = node.table(jobs);
  const store = node.store("flags", z.int());
  await table.put("1", { user: "ada" });
  await store.set("1", 1);
  const client = node.client(history);
  node.serve(history, {
    page: async (after) =>
      (await table.index("byUser", { user: "ada" }).page({ after })).items.length,
    records: async (after) => (await Array.fromAsync(node.sessions(jobs).list({ after }))).length,
    values: async (after) => (await store.list({ after })).length,
    forwarded: (after) => client.page(after),
  });

  const blamed = { code: "invalid_argument", message: /the paging cursor is invalid/ };
  for (const method of ["page", "records", "values", "forwarded"]) {
    assert.equal(await client[method](""), 1, method);
    await assert.rejects(client[method]("\ud800"), blamed, method);
    await assert.rejects(client[method]("x".repeat(100_000)), blamed, method);
  }
  await assert.rejects(client.page("null"), blamed);
  assert.equal(await client.records("x".repeat(10_000)), 0);
  assert.equal(await client.values("x".repeat(10_000)), 0);
});
