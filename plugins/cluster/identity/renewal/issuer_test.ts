import type { NodeType } from "@mycnet/protocols/identity";
import assert from "node:assert/strict";
import { X509Certificate } from "node:crypto";
import { DatabaseSync } from "node:sqlite";
import { hostAhead, type TestAuthority, testAuthority } from "../../../../tests/harness/test_ca.ts";
import { clusterTest } from "../../../../tests/harness/leaks.ts";
import { testSettings } from "../../../../tests/harness/settings.ts";
import { startPlugin } from "../../../../tests/harness/start_plugin.ts";
import type { CertificateRequest } from "../../../../core/contracts/identity.ts";
import type { Databases } from "../../../../core/contracts/store.ts";
import type { Host } from "../../../../core/kernel/host.ts";
import { createHost } from "../../../../core/kernel/real_host.ts";
import { clusterPaths, nodePaths } from "../../../shared/storage/state_files.ts";
import databasesPlugin from "../../storage/databases.ts";
import { checkChain } from "../../../shared/certificates/chain.ts";
import { parsePem } from "../../../shared/certificates/credentials.ts";
import { generatePrivateKey, publicKeyOf } from "../keys.ts";
import { type IssuerDependencies, NodeIssuer } from "./issuer.ts";

const day = 86_400_000;
const nodeA = { id: "node-a", type: "sclerotia" } as const;
const newKey = () => publicKeyOf(generatePrivateKey());
const newNode = (over: Partial<CertificateRequest> = {}): CertificateRequest => ({
  id: "new",
  type: "rhizomorph",
  publicKey: newKey(),
  ...over,
});

/** The issuer of node-a, started. */
async function startIssuer(
  authority: TestAuthority,
  over: Partial<IssuerDependencies> = {},
  type: NodeType = nodeA.type,
) {
  const { stateDir } = authority;
  const stack = new AsyncDisposableStack();
  const { value: identity } = stack.use(await authority.identity({ ...nodeA, type }));
  const settings = testSettings({ ...nodeA, type, stateDir, baseDir: stateDir });
  const { value: databases } = stack.use(
    await startPlugin<Databases>(databasesPlugin, { needs: { settings } }),
  );
  const issuer = stack.use(
    new NodeIssuer({
      host: createHost({ log: () => {} }),
      identity,
      databases,
      paths: nodePaths(stateDir, nodeA.id),
      root: clusterPaths(stateDir),
      lives: () => ({ nodeLife: 90 * day, clientLife: 7 * day }),
      ...over,
    }),
  );
  return { issuer, identity, [Symbol.asyncDispose]: () => stack.disposeAsync() };
}

clusterTest("a full node certifies others, and all nodes of the cluster believe it", async () => {
  await using authority = await testAuthority(["node-a"]);
  await using a = await startIssuer(authority);
  const request = newNode({ names: ["new.example", "10.0.0.9"] });
  const { certificate, authorities, validUntil } = await a.issuer.issue(request);

  const chain = parsePem(certificate, "the answer");
  assert.equal(chain.length, 2);
  assert.match(chain[0]!.subjectAltName!, /spiffe:\/\/test\/rhizomorph\/new.*new\.example/);
  assert.match(chain[1]!.subjectAltName!, /spiffe:\/\/test\/sclerotia\/node-a/);
  const roots = parsePem(authorities, "the answer");
  assert.equal(authorities, await Deno.readTextFile(clusterPaths(authority.stateDir).authority));
  const verdict = checkChain(chain.map(({ raw }) => raw), roots, Date.now());
  assert.ok(verdict.ok, verdict.ok ? "" : verdict.reason);
  assert.deepEqual(verdict.principal, { cluster: "test", type: "rhizomorph", id: "new" });
  assert.equal(verdict.expiresAt, validUntil);
  assert.ok(Math.abs(validUntil - Date.now() - 90 * day) < 60_000);
  const client = await a.issuer.issue(newNode({ id: "client", type: "hyphae" }));
  assert.ok(Math.abs(client.validUntil - Date.now() - 7 * day) < 60_000);
});

clusterTest(
  "an intermediate authority is nobody's certificate, and makes no authorities",
  async () => {
    await using authority = await testAuthority(["node-a"]);
    const paths = nodePaths(authority.stateDir, "node-a");
    const read = (path: string) => Deno.readTextFile(path);
    const root = new X509Certificate(await read(clusterPaths(authority.stateDir).authority));
    const intermediate = new X509Certificate(await read(paths.intermediate));
    const asNode = checkChain([intermediate.raw], [root], Date.now());
    assert.match(asNode.ok ? "" : asNode.reason, /CA certificate, not a node certificate/);

    const { issueIntermediate, issueNode } = await import("../certificates.ts");
    const [below, leaf] = [generatePrivateKey(), generatePrivateKey()];
    const common = { validityMs: day, host: createHost() };
    const lower = await issueIntermediate({
      principal: { cluster: "test", type: "sclerotia", id: "evil" },
      publicKey: publicKeyOf(below),
      authority: {
        certificate: intermediate.toString(),
        privateKey: await read(paths.intermediateKey),
      },
      ...common,
    });
    const node = await issueNode({
      principal: { cluster: "test", type: "sclerotia", id: "friend" },
      publicKey: publicKeyOf(leaf),
      authority: { certificate: lower, privateKey: below },
      names: [],
      ...common,
    });
    const chain = [node, lower].map((it) => new X509Certificate(it).raw);
    const verdict = checkChain([...chain, intermediate.raw], [root], Date.now());
    assert.match(verdict.ok ? "" : verdict.reason, /unknown CA/);
  },
);

clusterTest("what was certified is known after a restart, one row a key", async () => {
  await using authority = await testAuthority(["node-a"]);
  const request = newNode();
  {
    await using a = await startIssuer(authority);
    await a.issuer.issue(request);
    await a.issuer.issue(request);
  }
  await using a = await startIssuer(authority);
  const issued = a.issuer.issued();
  assert.deepEqual(issued.map(({ id, type }) => [id, type]), [["new", "rhizomorph"]]);
  assert.ok(issued[0]!.validUntil > Date.now() + 89 * day);
});

clusterTest(
  "an id that somebody holds is certified for no other key unless that is wanted",
  async () => {
    await using authority = await testAuthority(["node-a"]);
    await using a = await startIssuer(authority);
    const first = newNode();
    await a.issuer.issue(first);
    const taken = { code: "already_exists", message: /node "new" already/ };
    await assert.rejects(a.issuer.issue(newNode()), taken);
    await assert.rejects(a.issuer.issue(newNode({ id: "node-a" })), { code: "already_exists" });
    await a.issuer.issue(first);
    await a.issuer.issue(newNode({ replace: true }));
    assert.equal(a.issuer.issued().length, 2);
  },
);

clusterTest("a request that makes no sense is refused with the field", async () => {
  await using authority = await testAuthority(["node-a"]);
  await using a = await startIssuer(authority);
  const refused = (over: object, message: RegExp) =>
    assert.rejects(a.issuer.issue(newNode(over)), { code: "invalid_argument", message });
  await refused({ id: "../x" }, /^id:/);
  await refused({ type: "root" }, /^type:/);
  await refused({ publicKey: new Uint8Array(9) }, /^publicKey:/);
  await refused({ names: ["a, URI:spiffe://test/sclerotia/node-a"] }, /^names:/);
  assert.deepEqual(a.issuer.issued(), []);
});

clusterTest("nothing is signed that the record has no room for", async () => {
  await using authority = await testAuthority(["node-a"]);
  await using a = await startIssuer(authority, { maxIssued: 2 });
  const first = newNode({ id: "n1" });
  await a.issuer.issue(first);
  await a.issuer.issue(newNode({ id: "n2" }));
  await assert.rejects(a.issuer.issue(newNode({ id: "n3" })), { code: "overloaded" });
  await a.issuer.issue(first);
});

clusterTest("nothing is signed by an authority that is missing, expired or another's", async () => {
  await using authority = await testAuthority(["node-a", "node-b"]);
  const paths = nodePaths(authority.stateDir, "node-a");
  const other = nodePaths(authority.stateDir, "node-b");
  const late: Host = { ...createHost({ log: () => {} }), wallTime: () => Date.now() + 1100 * day };
  {
    await using a = await startIssuer(authority, { host: late });
    await assert.rejects(a.issuer.check(), { code: "identity_invalid", message: /has expired/ });
    await assert.rejects(a.issuer.issue(newNode()), { code: "identity_invalid" });
  }
  await using a = await startIssuer(authority);
  assert.ok(await a.issuer.check() > Date.now() + 1094 * day);
  await Deno.copyFile(other.intermediateKey, paths.intermediateKey);
  await assert.rejects(a.issuer.issue(newNode()), {
    code: "identity_invalid",
    message: /the key does not match/,
  });
  await Deno.remove(paths.intermediateKey);
  await assert.rejects(a.issuer.issue(newNode()), {
    code: "unavailable",
    message: /no intermediate CA/,
  });
});

clusterTest("a node that is no full node any more certifies nobody", async () => {
  await using authority = await testAuthority(["node-a"]);
  await authority.issue([{ id: nodeA.id, type: "rhizomorph" }], { renew: true });
  await using a = await startIssuer(authority, {}, "rhizomorph");
  await assert.rejects(a.issuer.check(), { code: "unavailable", message: /is a rhizomorph/ });
});

clusterTest(
  "no certificate outlasts the authority that signs it, nor is it recorded longer",
  async () => {
    await using authority = await testAuthority(["node-a"]);
    await using a = await startIssuer(authority, { host: hostAhead(1085 * day) });
    const { validUntil } = await a.issuer.issue(newNode());
    assert.equal(validUntil, await a.issuer.check());
    assert.equal(a.issuer.issued()[0]!.validUntil, validUntil);
  },
);

clusterTest("nothing is signed while it cannot be written down", async () => {
  await using authority = await testAuthority(["node-a"]);
  const full = () => {
    throw new Error("database or disk is full");
  };
  const database = { exec: () => {}, prepare: full, isTransaction: false };
  const databases: Databases = {
    unavailable: undefined,
    exists: () => true,
    open: (path) => ({ database, path, [Symbol.dispose]: () => {} }),
  };
  await using a = await startIssuer(authority, { databases });
  await assert.rejects(a.issuer.issue(newNode()), { code: "unavailable", message: /disk is full/ });
});

clusterTest(
  "the record keeps one row for a workload, and only workloads can be forgotten",
  async () => {
    await using authority = await testAuthority(["node-a"]);
    await using a = await startIssuer(authority);
    const ids = () => a.issuer.issued().map((it) => it.id);
    assert.deepEqual(a.issuer.enrolled(), []);
    await a.issuer.issue(newNode({ id: "machine" }));
    for (let starts = 0; starts < 3; starts++) {
      await a.issuer.issue(newNode({ id: "pod", tags: { "enrolled-by": "test" }, replace: true }));
    }
    assert.deepEqual([ids(), a.issuer.enrolled()], [["machine", "pod"], ["pod"]]);
    for (const id of ids()) a.issuer.forget(id);
    assert.deepEqual([ids(), a.issuer.enrolled()], [["machine"], []]);
  },
);

clusterTest(
  "recorded tags no longer count once an older release has issued a certificate",
  async () => {
    await using authority = await testAuthority(["node-a"]);
    await using a = await startIssuer(authority);
    const request = newNode({ tags: { role: "hub" } });
    await a.issuer.issue(request);
    assert.deepEqual(a.issuer.grantOf("new").tags, { role: "hub" });

    a.issuer[Symbol.dispose](); // Unlocks the file. The issuer opens it again when needed.
    const database = new DatabaseSync(`${authority.stateDir}/nodes/node-a/issued.db`);
    database.exec("UPDATE issued SET until = until + 1000");
    database.close();
    assert.deepEqual(a.issuer.grantOf("new"), { type: "rhizomorph" });

    await a.issuer.issue({ ...request, tags: { role: "meter" } });
    assert.deepEqual(a.issuer.grantOf("new").tags, { role: "meter" });
  },
);
