import assert from "node:assert/strict";
import { z } from "zod";
import { defineService } from "../../../mod.ts";
import { createTestCluster } from "../../../testing.ts";
import { clusterTest } from "../../harness/leaks.ts";

clusterTest("the directory's metrics count records of services, and no other spores", async () => {
  await using cluster = await createTestCluster(2, { node: () => ({ plugins: { raft: false } }) });
  const [a, b] = cluster.nodes;
  const methods = { get: { input: z.null(), output: z.null() } };
  const echo = defineService("echo", { version: 1, methods });
  a.serve(echo, { get: () => null });
  await b.client(echo).get(null);
  const { communication, topology } = b.metrics();
  assert.ok(communication.directory_records_accepted > 0);
  assert.ok(communication.directory_records_accepted < topology.spores_merged);
  assert.equal(communication.directory_records_rejected, 0);
  assert.equal(communication.directory_records_dropped, 0);
});
