/** A gateway's requests while two versions disagree on a field. */
import assert from "node:assert/strict";
import { z } from "zod";
import { publicGateway } from "../../../core/contracts/gateway.ts";
import { services } from "../../../core/contracts/services.ts";
import { defineService, defineSession } from "../../../mod.ts";
import { createTestCluster } from "../../../testing.ts";
import { waitFor } from "../../harness/wait.ts";

Deno.test("a request goes to a version that has its fields, or fails", async () => {
  const names = ["posts", "post"];
  const gateway = { bindAddress: "127.0.0.1:0", services: names, anonymous: names };
  await using cluster = await createTestCluster(2, {
    node: (at) => ({ plugins: { "public-gateway": at === 0 && gateway } }),
  });
  const save = (input: object) => JSON.stringify(input);
  for (const [at, field] of ["description", "summary"].entries()) {
    const input = z.object({ [field]: z.string().optional() });
    const parts = { version: at + 1, methods: { save: { input, output: z.string() } } };
    cluster.nodes[at].serve(defineService("posts", parts), { save });
    const type = defineSession("post", { ...parts, shards: 1, state: z.int() });
    await cluster.nodes[at].host(type, { create: () => 0, save }, { authorize: () => true })
      .whenReady();
  }
  const [node] = cluster.nodes;
  await waitFor(
    "both versions",
    () => node.get(services).list().filter((it) => it.older.length > 0).length === 2,
  );
  const post = async (path: string, input: object) => {
    const response = await fetch(`${node.get(publicGateway).address}/services/${path}`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify(input),
    });
    return { status: response.status, body: await response.json() };
  };

  for (const input of [{ description: "a" }, { summary: "a" }]) {
    assert.equal((await post("posts/save", { ...input, undeclared: 1 })).body, save(input));
  }
  assert.equal((await post("posts/save", { description: "a", summary: "a" })).status, 503);
  assert.equal((await post("post/save?key=p", { summary: "a" })).body, save({ summary: "a" }));
  const refused = await post("post/save?key=p", { description: "a" });
  assert.equal(refused.body.reason, "incompatible_field");
  assert.equal(refused.status, 503);
});
