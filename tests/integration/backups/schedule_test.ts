// Scheduled backups of clusters that share a bucket.
import assert from "node:assert/strict";
import { createHost } from "../../../core/kernel/real_host.ts";
import { createNode } from "../../../mod.ts";
import { coordination, providePlugin, s3Credentials } from "../../../plugin.ts";
import { awaitRun, startRun } from "../../../plugins/shared/coordination/manual_runs.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { tempFolder } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";

function startBucket() {
  const bucket = {
    keys: new Set(),
    bodies: new Map(),
    refusals: 0,
    saved: Promise.withResolvers(),
  };
  const server = Deno.serve({ hostname: "127.0.0.1", port: 0, onListen() {} }, async (request) => {
    const body = await request.bytes();
    const key = new URL(request.url).pathname.slice("/acme/".length);
    if (request.url.includes("uploads")) {
      return new Response("<ListMultipartUploadsResult></ListMultipartUploadsResult>");
    }
    if (request.method === "DELETE") bucket.keys.delete(key);
    if (request.method === "PUT") {
      if (bucket.refusals-- > 0) return new Response(null, { status: 403 });
      if (bucket.refuses?.test(key)) return new Response(null, { status: 403 });
      bucket.keys.add(key);
      bucket.bodies.set(key, body);
      if (key.endsWith(".raft")) bucket.saved.resolve();
    }
    const items = Array.from(bucket.keys, (it) => `<Contents><Key>${it}</Key></Contents>`);
    return new Response(`<ListBucketResult>${items.join("")}</ListBucketResult>`);
  });
  const endpoint = `http://127.0.0.1:${server.addr.port}`;
  return Object.assign(bucket, { endpoint, [Symbol.asyncDispose]: () => server.shutdown() });
}

function backupsIn(bucket): string[] {
  return [...bucket.keys].filter((it) => it.endsWith(".backup"));
}

/** Each backup is a minute after the last, and a retry comes at once. */
async function startCluster({ endpoint }, keep, cwd, morePlugins = {}) {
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
    ...morePlugins,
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
  return { node, backUp, [Symbol.asyncDispose]: () => node.stop() };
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
  assert.equal(backupsIn(bucket).length, 3);
  assert.deepEqual([...bucket.keys], backupsIn(bucket).flatMap((it) => [it, `${it}.raft`]));
});

clusterTest("a backup that a wrong clock has dated ahead displaces none taken since", async () => {
  await using folder = await tempFolder();
  await using bucket = startBucket();
  await using cluster = await startCluster(bucket, 2, folder.path);
  const aheadMs = 1_800_000;
  for (const laterMs of [aheadMs, -aheadMs, 60_000, 60_000]) await cluster.backUp(laterMs);
  assert.equal(backupsIn(bucket).length, 3);
});

clusterTest("regions are saved too, and the last copy of a file is never deleted", async () => {
  await using folder = await tempFolder();
  await using bucket = startBucket();
  await using cluster = await startCluster(bucket, 1, folder.path, { replication: {} });
  const regions = () => [...bucket.keys].filter((it) => it.endsWith(".region"));
  await using region = await cluster.node.memory("High scores/1", { bytes: 4096 });
  region.bytes[0] = 7;
  await region.commit();
  await cluster.backUp();
  const [saved] = regions();
  assert.match(saved, /\.backup\.high_scores_1\.[\da-f]+\.region$/);

  bucket.refuses = /\.region$/;
  for (let round = 0; round < 2; round++) await cluster.backUp();
  assert.deepEqual(regions(), [saved]);
  assert.equal(backupsIn(bucket).length, 2);
  await waitFor("health", () => /lacks the region/.test(cluster.node.health().reasons.join()));
  await cluster.node.loadRegion("copy", ReadableStream.from([bucket.bodies.get(saved)]));

  bucket.refuses = undefined;
  await cluster.backUp();
  assert.equal(backupsIn(bucket).length, 1);
  assert.ok(!bucket.keys.has(saved));
});
