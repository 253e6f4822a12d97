// Scheduled backups of clusters that share a bucket.
import assert from "node:assert/strict";
import { createHost } from "../../../core/kernel/real_host.ts";
import { createNode } from "../../../mod.ts";
import { coordination, providePlugin, s3Credentials } from "../../../plugin.ts";
import { awaitRun, startRun } from "../../../plugins/shared/coordination/manual_runs.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { tempFolder } from "../../harness/processes.ts";

function startBucket() {
  const bucket = { keys: new Set(), refusals: 0, saved: Promise.withResolvers() };
  const server = Deno.serve({ hostname: "127.0.0.1", port: 0, onListen() {} }, async (request) => {
    await request.bytes();
    const key = new URL(request.url).pathname.slice("/acme/".length);
    if (request.url.includes("uploads")) {
      return new Response("<ListMultipartUploadsResult></ListMultipartUploadsResult>");
    }
    if (request.method === "DELETE") bucket.keys.delete(key);
    if (request.method === "PUT") {
      if (bucket.refusals-- > 0) return new Response(null, { status: 403 });
      bucket.keys.add(key);
      bucket.saved.resolve();
    }
    const items = Array.from(bucket.keys, (it) => `<Contents><Key>${it}</Key></Contents>`);
    return new Response(`<ListBucketResult>${items.join("")}</ListBucketResult>`);
  });
  const endpoint = `http://127.0.0.1:${server.addr.port}`;
  return Object.assign(bucket, { endpoint, [Symbol.asyncDispose]: () => server.shutdown() });
}

/** Each backup is a minute after the last, and a retry comes at once. */
async function startCluster({ endpoint }, keep, cwd) {
  const host = createHost({ log() {} });
  const after = host.after.bind(host);
  const firstRetryMs = 22_500;
  let skippedMs = 0;
  Object.assign(host, {
    random: () => 0.5,
    wallTime: () => Date.now() + skippedMs,
    after: (ms, ...rest) => after(ms === firstRetryMs ? 500 : ms, ...rest),
  });
  const provider = () => Promise.resolve({ accessKeyId: "a", secretAccessKey: "s" });
  const plugins = {
    "keys": { use: providePlugin("keys", s3Credentials, provider) },
    "mycnet.backups": { folder: "s3://acme/shop", schedule: "0 3 29 2 *", keep, s3: { endpoint } },
  };
  const node = await createNode({ config: false, cwd, host, plugins });
  const setup = { host, engine: node.get(coordination), signal: new AbortController().signal };
  for await (const { entries } of setup.engine.watch("cron", setup.signal)) {
    if (entries.length > 0) break;
  }
  async function backUp(laterMs = 60_000) {
    skippedMs += laterMs;
    const { at } = await startRun(setup, "mycnet.backups");
    return await awaitRun(setup, "mycnet.backups", at, 30_000);
  }
  return { backUp, [Symbol.asyncDispose]: () => node.stop() };
}

clusterTest("a failed backup is retried, and only its own cluster may delete it", async () => {
  await using folder = await tempFolder();
  await using bucket = startBucket();
  await using production = await startCluster(bucket, "all", `${folder.path}/production`);
  await using drill = await startCluster(bucket, 1, `${folder.path}/drill`);
  bucket.refusals = 1;
  assert.equal((await production.backUp()).state, "failed");
  await bucket.saved.promise;
  const [retried] = bucket.keys;
  for (const cluster of [drill, drill, drill, production]) await cluster.backUp();
  assert.ok(bucket.keys.has(retried));
  assert.equal(bucket.keys.size, 3);
});

clusterTest("a backup that a wrong clock has dated ahead displaces none taken since", async () => {
  await using folder = await tempFolder();
  await using bucket = startBucket();
  await using cluster = await startCluster(bucket, 2, folder.path);
  const aheadMs = 1_800_000;
  for (const laterMs of [aheadMs, -aheadMs, 60_000, 60_000]) await cluster.backUp(laterMs);
  assert.equal(bucket.keys.size, 3);
});
