/** Certificates of machines that nobody looks after: long absences, wrong clocks and old links. */
import assert from "node:assert/strict";
import { cli, FakeIo, FakeRuntime } from "../../../cli/fakes.ts";
import { dialToJoin } from "../../../cli/start.ts";
import {
  capability,
  createHost,
  definePlugin,
  emptyConfig,
  identity,
  invitations,
  memberStates,
  nodeRemoval,
  peers,
  spores,
} from "../../../core/mod.ts";
import { createNode } from "../../../mod.ts";
import { initCluster } from "../../../plugins/cluster/identity/authority.ts";
import { generatePrivateKey } from "../../../plugins/cluster/identity/keys.ts";
import { expiryMetric } from "../../../plugins/cluster/identity/renewal/expiry_metric.ts";
import { namesIn, tagsOf, validUntil } from "../../../plugins/shared/certificates/chain.ts";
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
  link.connection.authentication.path[0].tags = { role: "admin" };
  await waitFor("a link with other tags to close", () => !link.usable);

  for (const it of [b, a]) await it.node.stop();
  const before = validUntil((await b.chain())[0]);
  await a.start([], day / 2);
  await b.start([a], day / 2);
  await waitFor(
    "a renewal after half a day",
    async () => validUntil((await b.chain())[0]) > before,
  );
});

clusterTest("a link outlives its certificate only if its own peer has the new key", async () => {
  await using authority = await testAuthority(["a"]);
  // Of two certificates from the same second, the order of their keys would decide who keeps the id.
  await authority.issue([{ id: "b", type: "hyphae" }], { aheadDays: -1 });
  await using a = await Machine.create(authority, "a");
  await using b = await Machine.create(authority, "b");
  await a.start();
  await b.start([a]);
  const link = await waitFor("a link", () => a.node.get(peers).link("b"));
  const issued = nodePaths(authority.stateDir, "b");
  await Deno.remove(issued.dir, { recursive: true });
  await authority.issue([{ id: "b", type: "hyphae" }]);
  const { privateKey, certificate } = nodePaths(b.stateDir, "b");
  await Deno.copyFile(issued.privateKey, privateKey);
  await Deno.copyFile(issued.certificate, certificate);
  await b.said("Loaded new credentials");
  const record = () => a.node.get(spores).table.tier("latent").get("services/b")?.spore;
  const [leaf] = await b.chain();
  await waitFor("the new certificate to spread", () => leaf.raw.equals(record().signed[2][0]));
  let checks = 0;
  link.connection.distrust = () => `it has expired, check ${++checks}`;
  await waitFor("three checks, or the link's end", () => checks >= 3 || !link.usable);
  assert.ok(link.usable);

  // The peer of the next link shows the new certificate, but cannot sign with its key.
  await link.drain("the test needs another link");
  const next = await waitFor("another link", () => a.node.get(peers).link("b"));
  const replayed = b.node.get(identity).sign(new Uint8Array(1));
  b.node.get(identity).sign = () => replayed;
  next.connection.authentication.path[0].key = "old";
  next.connection.distrust = () => "it has expired";
  await a.said("Closing a link: the peer's certificate is no longer trusted.");
});

clusterTest("join renews within the token's rights after the old issuer was removed", async () => {
  await using cluster = await testAuthority(["a", "b"]);
  await using folder = await tempFolder();
  await using hub = await Machine.create(cluster, "b");
  const invite = async (node, tags) =>
    (await node.get(invitations).invite({ type: "hyphae", trusted: true, uses: 5, tags })).token;
  const join = async (id, aheadMs, token) => {
    await Deno.mkdir(`${folder.path}/${id}`, { recursive: true });
    return await run(`${folder.path}/${id}`, hostAhead(aheadMs), "join", token, "--id", id);
  };
  {
    await using a = await startIssuer(cluster, "a");
    const token = await invite(a, { site: "north", role: "admin" });
    for (const id of ["kiosk", "banned", "taken"]) await join(id, 0, token);
    await join("meter", 0, await invite(a, { role: "meter" }));
  }
  await cluster.issue([{ id: "taken", type: "hyphae" }]);
  await using namesake = await Machine.create(cluster, "taken");
  const host = adjustableHost();
  const policy = { allow: [{ tags: { role: "meter" }, only: true }] };
  const b = await startIssuer(hub, "b", { host, policy });
  hub.node = b;
  const kiosk = await createNode({
    config: `${folder.path}/kiosk/deno.json`,
    plugins: { admin: false, static: { seeds: b.addresses } },
  });
  await namesake.start([hub]);
  await waitFor("both links", () => b.get(peers).link("kiosk") && b.get(peers).link("taken"));
  for (const node of [kiosk, namesake.node]) await node.stop();
  // `remove` would wait for the stopped nodes to confirm.
  const removed = ["a", "banned"].map((id) => ({ id, count: 1, keys: [], spared: [] }));
  b.get(identity).removals.add(removed, () => true);

  host.aheadMs = 8 * day;
  const token = await invite(b, { site: "north", floor: "2" });
  const { code, err } = await join("kiosk", 8 * day, token);
  assert.equal(code, 0, err);
  const { certificate } = nodePaths(`${folder.path}/kiosk/.mycnet`, "kiosk");
  const chain = parsePem(Deno.readTextFileSync(certificate), "it");
  assert.deepEqual(namesIn(chain).map(({ id }) => id), ["kiosk", "b"]);
  assert.deepEqual({ ...tagsOf(chain[0]) }, { site: "north" });
  assert.match((await join("banned", 8 * day, token)).err, /"banned" was removed/);
  assert.match((await join("taken", 8 * day, token)).err, /"taken" already exists/);
  assert.match((await join("meter", 8 * day, token)).err, /would no longer be confined/);
});

clusterTest("join renews a node that the token's node never had a link to", async () => {
  await using cluster = await testAuthority(["a", "b"]);
  await using folder = await tempFolder();
  await using hub = await Machine.create(cluster, "b");
  await using a = await startIssuer(cluster, "a");
  const invite = async (node) =>
    (await node.get(invitations).invite({ type: "hyphae", trusted: true })).token;
  await run(folder.path, hostAhead(0), "join", await invite(a), "--id", "kiosk");
  const membership = definePlugin({
    name: "members",
    needs: {},
    provides: capability("members"),
    config: emptyConfig,
    setup({ contribute }) {
      contribute(memberStates, {
        stateOf: (id) => id === "kiosk" ? "dead" : undefined,
        phi: () => undefined,
        doubt() {},
      });
    },
  });
  const kiosk = await createNode({
    config: `${folder.path}/deno.json`,
    plugins: { admin: false, static: { seeds: a.addresses } },
  });
  await waitFor("the kiosk's record", () => a.get(spores).table.about("services/kiosk").length > 0);
  await kiosk.stop();
  const host = adjustableHost();
  const b = hub.node = await createNode({
    config: false,
    host,
    node: { id: "b", stateDir: hub.stateDir, bindAddress: "127.0.0.1:0" },
    plugins: {
      admin: false,
      swim: false,
      "http-gateway": false,
      prometheus: false,
      static: { seeds: a.addresses },
      members: membership,
    },
  });
  await waitFor("its copy", () => b.get(spores).table.about("services/kiosk").length > 0);
  await a.stop();
  b.get(identity).removals.add([{ id: "a", count: 1, keys: [], spared: [] }], () => true);
  b.get(spores).table.drop("latent", "services/kiosk");

  host.aheadMs = 8 * day;
  const token = await invite(b);
  const { code, err } = await run(folder.path, hostAhead(8 * day), "join", token, "--id", "kiosk");
  assert.equal(code, 0, err);
});

clusterTest("join renews an expired node, only with its key and a valid token", async () => {
  await using cluster = await testAuthority(["a"]);
  const host = adjustableHost();
  await using a = await startIssuer(cluster, "a", { host });
  await using folder = await tempFolder();
  const invite = async (more) =>
    (await a.get(invitations).invite({ type: "hyphae", trusted: true, lifeMs: 10 * day, ...more }))
      .token;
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
    const { token } = await a.get(invitations).invite({ type: "hyphae", trusted: true });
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
  await node.get(invitations).invite({ type: "hyphae", trusted: true });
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
