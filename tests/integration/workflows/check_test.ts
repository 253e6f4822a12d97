// `checkWorkflows` reads a backup from a file and from S3, with and without a state key.
import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { z } from "zod";
import { defineWorkflow } from "../../../mod.ts";
import { backups } from "../../../plugin.ts";
import { parseS3Url } from "../../../plugins/shared/backup/s3/location.ts";
import { checkWorkflows, createTestCluster } from "../../../testing.ts";
import { serverTest } from "../../conformance/discovery.ts";
import { tempFolder } from "../../harness/processes.ts";
import { seaweedfs, startSeaweedfs } from "../../harness/seaweedfs.ts";
import { waitFor } from "../../harness/wait.ts";

const flow = defineWorkflow("flow", { version: 1, input: z.null(), signals: { go: z.null() } });
const bodyOf = (name) => (_, run) => run.step(name, () => {}).then(() => run.signal("go"));

async function takeBackup(): Promise<Uint8Array> {
  await using cluster = await createTestCluster(1);
  const [node] = cluster.nodes;
  await node.host(flow, bodyOf("pay")).whenReady();
  const run = await node.workflow(flow, "r").start(null);
  await waitFor("the wait for a signal", run.get, (it) => it.state === "waiting");
  return Buffer.concat(await Array.fromAsync(node.get(backups).take()));
}

async function check(source: string) {
  const found = await Array.fromAsync(checkWorkflows(source, [[flow, bodyOf("charge")]]));
  return found.map((it) => `${it.id} ${it.outcome}`);
}

function setEnv(variables: Record<string, string>): Disposable {
  const stack = new DisposableStack();
  for (const [name, value] of Object.entries(variables)) {
    const before = Deno.env.get(name);
    stack.defer(() => before === undefined ? Deno.env.delete(name) : Deno.env.set(name, before));
    Deno.env.set(name, value);
  }
  return stack;
}

Deno.test("an encrypted file is checked with its key, and refused without", async () => {
  await using folder = await tempFolder();
  const path = `${folder.path}/shop.backup`;
  await assert.rejects(check(path), { code: "not_found" });
  {
    using _key = setEnv({ MYCNET_STATE_KEY: new Uint8Array(32).fill(1).toBase64() });
    await Deno.writeFile(path, await takeBackup());
    assert.deepEqual(await check(path), ["r blocks"]);
  }
  await assert.rejects(check(path), { code: "state_key_missing" });
});

serverTest(seaweedfs, "a backup in S3 is checked", async () => {
  await using store = await startSeaweedfs();
  using _env = setEnv(store.env);
  const url = "s3://backups/shop.backup";
  const { signal } = new AbortController();
  const body = await takeBackup();
  await store.client.send({
    action: "write",
    method: "PUT",
    location: parseS3Url(url),
    body,
    signal,
  });
  assert.deepEqual(await check(url), ["r blocks"]);
});
