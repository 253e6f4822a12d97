// Backups of real nodes in a real S3-compatible store, by command and on a schedule.
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { z } from "zod";
import { createNode, defineSession, type Node } from "../../../mod.ts";
import { backupName } from "../../../plugins/shared/backup/names.ts";
import { listObjects, listUploads } from "../../../plugins/shared/backup/s3/listing.ts";
import { parseS3Url } from "../../../plugins/shared/backup/s3/location.ts";
import { serverTest } from "../../conformance/discovery.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { startMycnet } from "../../harness/processes.ts";
import { s3Keys, type Seaweedfs, seaweedfs, startSeaweedfs } from "../../harness/seaweedfs.ts";
import { waitFor } from "../../harness/wait.ts";

const note = defineSession("note", {
  version: 1,
  shards: 3,
  state: z.object({ text: z.string() }),
  methods: { write: { input: z.string(), output: z.void() } },
});
const { signal } = new AbortController();
/** Backups are taken with `mycnet cron run`. */
const rarely = "0 3 29 2 *";

/** Starts a cluster in a new folder. Disposal deletes the folder. */
async function start(ids: readonly string[], backups: object = {}) {
  await using stack = new AsyncDisposableStack();
  const cluster = stack.use(await TestCluster.create(ids.map((id) => ({ id, type: "sclerotia" }))));
  const { folder } = cluster;
  await Deno.writeTextFile(`${folder}/id`, s3Keys.AWS_ACCESS_KEY_ID);
  await Deno.writeTextFile(`${folder}/secret`, s3Keys.AWS_SECRET_ACCESS_KEY);
  const plugins = { "mycnet.backups": backups, "prometheus": { token: "token-for-the-scraper" } };
  const printed: string[] = [];
  const nodes: Node[] = [];
  for (const id of ids) {
    await cluster.declare(id, ids.filter((it) => it !== id), { plugins });
    const log = (...line: unknown[]) => void printed.push(JSON.stringify(line));
    nodes.push(stack.use(await createNode({ config: cluster.configPath(id), log })));
  }
  await Promise.all(nodes.map((it) =>
    it.host(note, {
      create: () => ({ text: "" }),
      write: (text, { state }) => void (state.text = text),
    }).whenReady()
  ));
  const [node] = nodes;
  /** Returns a command's output, followed by its exit code. */
  const mycnet = async (line: string, env: Record<string, string> = {}) => {
    const target = ["--config", cluster.configPath(ids[0]), "--node", ids[0]];
    await using child = startMycnet([...line.split(" "), ...target], { cwd: folder, env });
    const { code } = await child.ended();
    printed.push([...child.stdout, ...child.stderr, `exit ${code}`].join("\n"));
    return printed.at(-1)!;
  };
  const metrics = async () => {
    const headers = { authorization: `Bearer ${plugins.prometheus.token}` };
    return await (await fetch(`${node.adminAddress}/metrics`, { headers })).text();
  };
  const texts = async () =>
    new Map(await Array.fromAsync(node.sessions(note).list(), (it) => [it.key, it.state.text]));
  return Object.assign(stack.move(), { node, folder, printed, mycnet, metrics, texts });
}

function scheduleIn({ endpoint }: Seaweedfs, folder: string) {
  const s3 = { endpoint, accessKeyIdPath: "id", secretAccessKeyPath: "secret", partSizeMiB: 5 };
  return { folder, schedule: rarely, keep: 2, s3 };
}

serverTest(seaweedfs, "a cluster whose folders are all deleted is restored from it", async () => {
  await using store = await startSeaweedfs();
  await using lost = await start(["a", "b", "c"], scheduleIn(store, "s3://backups/shop"));
  for (let key = 0; key < 150; key++) {
    await lost.node.session(note, `${key}`).write(randomBytes(40_000).toString("base64"));
  }
  await lost.node.store("prices", z.int()).set("tea", 3);
  const texts = await lost.texts();
  assert.match(await lost.mycnet("cron run mycnet.backups"), /exit 0/);
  await lost.disposeAsync();
  assert.throws(() => Deno.statSync(lost.folder), Deno.errors.NotFound);

  await using it = await start(["x"]);
  const listed = await it.mycnet("backup list s3://backups/shop --json", store.env);
  const { backups: [{ file, bytes }] } = JSON.parse(listed.replace(/exit 0$/, ""));
  assert.ok(bytes > 5 * 1024 * 1024, "it has several parts");
  assert.match(
    await it.mycnet("restore s3://backups/shop", store.env),
    new RegExp(`is a prefix: name one backup, such as ${file}.*exit 2`, "s"),
  );
  assert.match(await it.mycnet(`restore ${file}`, store.env), /^Restored.*exit 0/s);
  assert.deepEqual(await it.texts(), texts);
  assert.equal(await it.node.store("prices", z.int()).get("tea"), 3);
});

serverTest(seaweedfs, "the commands save, list, verify and export backups", async () => {
  await using store = await startSeaweedfs();
  await using it = await start(["a"]);
  const mycnet = (line: string, env = {}) => it.mycnet(line, { ...store.env, ...env });
  await it.node.session(note, "ada").write("hello");
  await store.put("s3://backups/shop/postgres.backup", "PGDMP");
  assert.match(await mycnet("backup s3://backups/shop/postgres.backup"), /is not a backup/);
  assert.match(await mycnet("backup s3://backups/shop/one.backup"), /exit 0/);
  assert.match(await mycnet("backup s3://backups/shop/one.backup --token wrong"), /exit 4/);
  assert.match(await mycnet("backup verify s3://backups/shop/one.backup"), /note +1.*exit 0/s);
  assert.match(await mycnet("backup s3://backups/new"), /to s3:\/\/backups\/new\/test-\w+Z.backup/);
  assert.match(await mycnet("backup export s3://backups/new/"), /"hello".*the newest.*exit 0/s);
  assert.match(await mycnet("backup list s3://backups/shop"), /Z +\d+ B +s3:.*\/one.backup/);
  assert.match(await mycnet("backup verify s3://backups/no.backup"), /NoSuchKey.*backup list/s);
  assert.match(await mycnet("backup list s3://missing"), /NoSuchBucket/);
  assert.match(
    await mycnet("restore s3://backups/shop/one.backup", { AWS_SECRET_ACCESS_KEY: "wrong-key" }),
    /SignatureDoesNotMatch.*Check the access key id/s,
  );
});

serverTest(seaweedfs, "the schedule deletes only its own, and reports a failure", async () => {
  await using store = await startSeaweedfs();
  await using it = await start(["a"], scheduleIn(store, "s3://backups/shop/"));
  const now = Date.now();
  const foreign = [
    backupName("test", now - 86_400_000), // That of an earlier cluster with this name.
    backupName("test-2", now + 1000),
    `${backupName("test", now + 1000)}.copy`,
  ].map((name) => `shop/${name}`);
  for (const key of foreign) await store.put(`s3://backups/${key}`, "theirs");
  const running = [backupName("other", 0), backupName("test", now - 60_000)];
  for (const name of [...running, backupName("test", 0)]) {
    const location = parseS3Url(`s3://backups/shop/${name}`);
    const query = { uploads: "" };
    await store.client.send({ action: "write", method: "POST", location, query, signal });
  }
  const prefix = parseS3Url("s3://backups/shop/");
  const keysOf = async (list: typeof listObjects | typeof listUploads) =>
    (await Array.fromAsync<{ key: string }>(list(store.client, prefix, signal)))
      .map((it) => it.key).filter((it) => !it.endsWith(".raft")).sort();
  const seen = new Set<string>();
  while (seen.size < foreign.length + 3) {
    assert.match(await it.mycnet("cron run mycnet.backups"), /exit 0/);
    for (const key of await keysOf(listObjects)) seen.add(key);
  }
  const kept = [...foreign, ...[...seen].filter((it) => !foreign.includes(it)).slice(-2)].sort();
  assert.deepEqual(await keysOf(listObjects), kept);
  assert.deepEqual(await keysOf(listUploads), running.map((name) => `shop/${name}`));

  const report = () => it.node.health().reports["mycnet.backups"];
  await Deno.writeTextFile(`${it.folder}/secret`, "a-revoked-key");
  await it.mycnet("cron run mycnet.backups");
  await it.mycnet("cron run mycnet.backups");
  assert.match(report().reason!, /latest failed on "a": cannot write .*SignatureDoesNotMatch/);
  assert.match(await it.metrics(), /^mycnet_backup_consecutive_failures\S* 2$/m);
  assert.deepEqual(await keysOf(listObjects), kept);
  for (const line of ["config get", "status", "cron"]) await it.mycnet(line);
  for (const secret of [...Object.values(s3Keys), "a-revoked-key"]) {
    assert.ok(!it.printed.join().includes(secret));
  }
  await Deno.writeTextFile(`${it.folder}/secret`, s3Keys.AWS_SECRET_ACCESS_KEY);
  await it.mycnet("cron run mycnet.backups");
  await waitFor("health recovers", () => report().status === "healthy");
  assert.match(await it.metrics(), /^mycnet_backup_consecutive_failures\S* 0$/m);
});

serverTest(seaweedfs, "the upload of a killed node is aborted by the next backup", async () => {
  await using store = await startSeaweedfs();
  // This store never answers the first write, so the node dies in the middle of a backup.
  const held = Promise.withResolvers<string>();
  const released = Promise.withResolvers<void>();
  await using silent = Deno.serve({ hostname: "127.0.0.1", port: 0, onListen() {} }, (request) => {
    if (request.method === "GET") return new Response(null, { status: 403 });
    held.resolve(new URL(request.url).pathname);
    return released.promise.then(() => new Response());
  });
  using _release = { [Symbol.dispose]: () => released.resolve() };
  await using cluster = await TestCluster.create([{ id: "a", type: "sclerotia" }]);
  const backups = { folder: "s3://backups/shop", schedule: "* * * * * *" };
  await cluster.declare("a", [], { plugins: { "mycnet.backups": backups } });
  const env = { ...s3Keys, AWS_ENDPOINT_URL_S3: `http://127.0.0.1:${silent.addr.port}` };
  await using killed = await cluster.start("a", { env });
  const location = parseS3Url(`s3:/${await held.promise}`);
  await killed.child.kill();
  const query = { uploads: "" };
  await store.client.send({ action: "write", method: "POST", location, query, signal });
  const uploads = () => Array.fromAsync(listUploads(store.client, location, signal));
  assert.equal((await uploads()).length, 1);

  await using _restarted = await cluster.start("a", { env: store.env });
  await waitFor("the upload is aborted", uploads, (it) => it.length === 0);
});

clusterTest("`backup list` lists a folder, and a backup of that name needs a path", async () => {
  await using it = await start(["a"]);
  assert.match(await it.mycnet("backup list"), /list: expected <folder>.*exit 2/s);
  assert.match(await it.mycnet("backup ./list"), /exit 0$/);
  await Deno.copyFile(`${it.folder}/list`, `${it.folder}/${backupName("test", 0)}`);
  await Deno.copyFile(`${it.folder}/list`, `${it.folder}/list.partial.tmp`);
  assert.match(
    await it.mycnet("backup list ."),
    /^TIME +SIZE +BACKUP\n1970\S+ +\d+ B +test-19700101T000000Z.backup\n\S+ +\d+ B +list\nexit 0$/,
  );
  assert.match(await it.mycnet("backup list missing"), /cannot list missing.*exit 1/s);
  assert.match(await it.mycnet("backup verify"), /exit 2/);
});
