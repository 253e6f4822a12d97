/** Certificates of machines that nobody looks after: long absences, wrong clocks and old links. */
import assert from "node:assert/strict";
import { cli, FakeIo, FakeRuntime } from "../../../cli/fakes.ts";
import { dialToJoin } from "../../../cli/start.ts";
import { createHost, identity, invitations, nodeRemoval, peers } from "../../../core/mod.ts";
import { createNode } from "../../../mod.ts";
import { initCluster } from "../../../plugins/cluster/identity/authority.ts";
import { generatePrivateKey } from "../../../plugins/cluster/identity/keys.ts";
import { expiryMetric } from "../../../plugins/cluster/identity/renewal/expiry_metric.ts";
import { tagsOf, validUntil } from "../../../plugins/shared/certificates/chain.ts";
import { parsePem } from "../../../plugins/shared/certificates/credentials.ts";
import { nodePaths } from "../../../plugins/shared/storage/state_files.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { Machine } from "../../harness/machine.ts";
import { tempFolder } from "../../harness/processes.ts";
import { hostAhead, testAuthority } from "../../harness/test_ca.ts";
import { waitFor } from "../../harness/wait.ts";
import { startIssuer } from "../joining/fixture.ts";

const day = 86_400_000;

function run(cwd, host, ...args) {
  const runtime = Object.assign(new FakeRuntime(), { host, dialToJoin });
  return cli(args, Object.assign(new FakeIo(), { cwd }), runtime);
}

/** A host whose wall clock is `aheadMs` ahead. */
function adjustableHost(log = () => {}) {
  const host = Object.assign(createHost({ log }), { aheadMs: 0 });
  host.wallTime = () => Date.now() + host.aheadMs;
  return host;
}

clusterTest("a client renews early, and its link outlives the old certificate", async () => {
  await using authority = await testAuthority(["a"]);
  await authority.issue([{ id: "b", type: "hyphae" }], { aheadDays: -99, nodeDays: 100 });
  await using a = await Machine.create(authority, "a");
  await using b = await Machine.create(authority, "b");
  await a.start();
  await b.start([a]);
  await b.said("Loaded new credentials");
  const link = a.node.get(peers).link("b");
  let checks = 0;
  link.connection.distrust = () => `it has expired, check ${++checks}`;
  await waitFor("two checks, or the link's end", () => checks >= 2 || !link.usable);
  assert.ok(link.usable);
  link.connection.authentication.path[0].key = "another";
  await waitFor("a link with another key to close", () => !link.usable);

  for (const it of [b, a]) await it.node.stop();
  const before = validUntil((await b.chain())[0]);
  await a.start([], day / 2);
  await b.start([a], day / 2);
  await waitFor(
    "a renewal after half a day",
    async () => validUntil((await b.chain())[0]) > before,
  );
});

clusterTest("join renews an expired node, only with its key and a valid token", async () => {
  await using cluster = await testAuthority(["a"]);
  const host = adjustableHost();
  await using a = await startIssuer(cluster, "a", { host });
  await using folder = await tempFolder();
  const invite = async (more) =>
    (await a.get(invitations).invite({ type: "hyphae", lifeMs: 10 * day, ...more })).token;
  const join = async (...args) => (await run(folder.path, host, "join", ...args)).err;
  const paths = nodePaths(`${folder.path}/.mycnet`, "kiosk");
  const assertRenewed = () => {
    const [leaf] = parsePem(Deno.readTextFileSync(paths.certificate), "it");
    assert.ok(validUntil(leaf) > host.wallTime());
    assert.deepEqual({ ...tagsOf(leaf) }, { role: "kiosk" });
  };
  const first = await invite({ tags: { role: "kiosk" } });
  await join(first, "--id", "kiosk");
  host.aheadMs = 8 * day;
  await join(first);
  assertRenewed();

  host.aheadMs = 16 * day;
  assert.match(await join(first), /the token has expired/);
  const key = await Deno.readTextFile(paths.privateKey);
  await Deno.writeTextFile(paths.privateKey, generatePrivateKey());
  assert.match(await join(await invite()), /it is another node's/);
  await Deno.writeTextFile(paths.privateKey, key);
  assert.match(await join(await invite({ type: "sclerotia" }), "--id", "kiosk"), /is a hyphae/);
  const admin = await invite({ tags: { role: "admin" } });
  await join(admin);
  assertRenewed();

  host.aheadMs = 24 * day;
  for (const path of [paths.certificate, paths.node]) await Deno.remove(path);
  await join(admin, "--id", "kiosk");
  assertRenewed();

  host.aheadMs = 32 * day;
  await a.get(nodeRemoval).remove("kiosk", { unknown: true });
  assert.match(await join(await invite()), /removed/);
});

clusterTest("join renews a certificate that expired before the root was renewed", async () => {
  await using cluster = await testAuthority(["a"]);
  await using folder = await tempFolder();
  const join = async (host) => {
    await using a = await startIssuer(cluster, "a", { host });
    const { token } = await a.get(invitations).invite({ type: "hyphae" });
    const { code, err } = await run(folder.path, host, "join", token, "--id", "kiosk");
    assert.equal(code, 0, err);
  };
  await join(hostAhead(0));
  const host = hostAhead(20 * day);
  await initCluster({ stateDir: cluster.stateDir, nodes: [], renewAuthority: true, host });
  await join(host);
});

clusterTest("a node that starts in 1970 waits for its clock", async () => {
  await using authority = await testAuthority(["a"]);
  const host = adjustableHost((_level, message) => {
    if (message.includes("clock to be set")) host.aheadMs = 0;
  });
  host.aheadMs = -Date.now();
  await using node = await createNode({
    config: false,
    host,
    node: { stateDir: authority.stateDir, bindAddress: "127.0.0.1:0" },
    plugins: { "swim": false, "admin": false, "http-gateway": false },
  });
  assert.ok(node.ready);
});

clusterTest("an expired issuer is renewed from an offline root key", async () => {
  await using authority = await testAuthority(["a"]);
  await using a = await Machine.create(authority, "a");
  await using folder = await tempFolder();
  const host = hostAhead(1200 * day);
  await assert.rejects(a.start([], 1200 * day), /expired/);
  const request = await run(folder.path, host, "certs", "request", "--state-dir", a.stateDir);
  await Deno.writeTextFile(`${folder.path}/a.csr`, request.out);
  const signed = await run(
    folder.path,
    host,
    "certs",
    "sign",
    "a.csr",
    "--state-dir",
    authority.stateDir,
  );
  const { intermediate } = nodePaths(a.stateDir, "a");
  await Deno.writeTextFile(intermediate, signed.out);

  const node = await a.start([], 1200 * day);
  await node.get(invitations).invite({ type: "hyphae" });
  const days = expiryMetric(host, node.get(identity), intermediate).read()
    .map(({ labels, value }) => [labels.certificate, Math.round(value / 86_400)]);
  assert.deepEqual(Object.fromEntries(days), { node: 90, intermediate: 1095, root: 2050 });
});

clusterTest("full nodes find each other through a seed file that has expired", async () => {
  await using authority = await testAuthority(["a", "b"]);
  await using folder = await tempFolder();
  await using a = await Machine.create(authority, "a");
  await using b = await Machine.create(authority, "b");
  const location = `${folder.path}/seed.json`;
  // The TLS library would check the certificates against the real date.
  const plugins = { seed: { location, interval: 100 }, tls: false, tcp: { insecure: true } };
  const founder = { ...plugins, file: { inMemory: true }, raft: { bootstrap: true } };
  for (const aheadMs of [0, 400 * day]) {
    await a.start([], aheadMs, { plugins: aheadMs === 0 ? founder : plugins });
    await b.start([], aheadMs, { plugins });
    await waitFor("a link", () => b.node.get(peers).link("a") !== undefined);
    for (const it of [b, a]) await it.node.stop();
  }
});
