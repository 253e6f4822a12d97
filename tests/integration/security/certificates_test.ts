/**
 * Certificates of whole nodes over their lives, on real sockets: each node has a state
 * folder of its own, as on a machine of its own, and the cluster's root lies elsewhere.
 */
import type { NodeType } from "@mycnet/protocols/identity";
import assert from "node:assert/strict";
import { generateKeyPairSync, X509Certificate } from "node:crypto";
import "reflect-metadata";
import * as x509 from "@peculiar/x509";
import { clusterPaths, nodePaths } from "../../../plugins/shared/storage/state_files.ts";
import {
  generatePrivateKey,
  importPublicKey,
  publicKeyOf,
} from "../../../plugins/cluster/identity/keys.ts";
import { testAuthority } from "../../harness/test_ca.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { Machine } from "../../harness/machine.ts";
import { waitFor } from "../../harness/wait.ts";

const day = 86_400_000;
const failed = "Certificate renewal failed; retrying";

/** A cluster of `a`, a full node, and `b`, whose certificate is `ageDays` old and lasts 100 days. */
async function cluster(type: NodeType, ageDays: number) {
  const stack = new AsyncDisposableStack();
  const authority = stack.use(await testAuthority(["a"]));
  await authority.issue([{ id: "b", type, names: ["b.example"] }], {
    aheadDays: -ageDays,
    nodeDays: 100,
  });
  const a = stack.use(await Machine.create(authority, "a"));
  const b = stack.use(await Machine.create(authority, "b"));
  return { authority, a, b, [Symbol.asyncDispose]: () => stack.disposeAsync() };
}

const expiry = async (machine: Machine) => Date.parse((await machine.chain())[0]!.validTo);

clusterTest(
  "a node's certificate is renewed by a full node half-way, and no link is cut",
  async () => {
    await using nodes = await cluster("rhizomorph", 60);
    const { a, b } = nodes;
    await a.start();
    const node = await b.start([a]);
    const key = (await b.chain())[0]!.publicKey;
    await b.said("Loaded new credentials");
    const [leaf, above] = await b.chain();
    assert.ok(Date.parse(leaf!.validTo) > Date.now() + 89 * day);
    assert.match(leaf!.subjectAltName!, /spiffe:\/\/test\/rhizomorph\/b, .*b\.example/);
    assert.match(above!.subjectAltName!, /spiffe:\/\/test\/sclerotia\/a/);
    assert.ok(leaf!.publicKey.equals(key));
    const [peer] = node.members();
    assert.deepEqual(peer!.links.map(({ state }) => state), ["up"]);
    assert.equal(b.lines.some(({ message }) => /link.*(lost|closed)/i.test(message)), false);
  },
);

clusterTest("a client's certificate is renewed for days, not months", async () => {
  await using nodes = await cluster("hyphae", 99);
  const { a, b } = nodes;
  await a.start();
  await b.start([a]);
  await b.said("Loaded new credentials");
  const until = await expiry(b);
  assert.ok(until > Date.now() + 6 * day && until < Date.now() + 8 * day);
});

clusterTest(
  "after a power cut that outlasted all certificates, full nodes come back by themselves",
  async () => {
    await using nodes = await cluster("sclerotia", 101);
    const { authority, a, b } = nodes;
    await a.start();
    await b.start([a]);
    assert.ok(await expiry(b) > Date.now() + 89 * day);
    // What holds no authority is renewed by hand, and says how.
    await authority.issue([{ id: "c", type: "rhizomorph" }], { aheadDays: -101, nodeDays: 100 });
    await using c = await Machine.create(authority, "c");
    await assert.rejects(c.start([a]), /c\/cert.pem: it has expired/);
  },
);

clusterTest(
  "an issuer whose clock is hours off is passed over for one whose clock is right",
  async () => {
    await using nodes = await cluster("rhizomorph", 60);
    const { authority, a, b } = nodes;
    await authority.issue([{ id: "c", type: "sclerotia" }]);
    await using c = await Machine.create(authority, "c");
    await a.start([], 5 * 3_600_000);
    const before = await expiry(b);
    await b.start([a]);
    await b.said(failed, /^the response from "a": it is not valid yet.*the local time is/);
    assert.equal(await expiry(b), before);
    await c.start([b]);
    await b.said("Loaded new credentials");
    assert.match((await b.chain())[1]!.subjectAltName!, /sclerotia\/c/);
  },
);

clusterTest(
  "a full node without an authority gets one from where the root is, and certifies",
  async () => {
    await using nodes = await cluster("sclerotia", 1);
    const { authority, a, b } = nodes;
    const files = nodePaths(b.stateDir, "b");
    await Deno.remove(files.intermediate);
    await Deno.remove(files.intermediateKey);
    const { authorityKey } = clusterPaths(authority.stateDir);
    await a.start();
    await b.start([a]);
    await b.said(failed, /root CA key is not available/);
    assert.deepEqual(b.healthProblems(), []);

    await b.node!.stop();
    await Deno.copyFile(authorityKey, clusterPaths(a.stateDir).authorityKey);
    await b.start([a]);
    assert.equal((await b.said("Renewed certificate")).by, "a");
    const own = new X509Certificate(await Deno.readTextFile(files.intermediate));
    assert.ok(own.ca && Date.parse(own.validTo) > Date.now() + 1094 * day);

    // A certificate that is not for the stored key is replaced too.
    await b.node!.stop();
    const { privateKey } = generateKeyPairSync("ed25519");
    const pem = privateKey.export({ type: "pkcs8", format: "pem" });
    await Deno.writeTextFile(files.intermediateKey, pem);
    await b.start([a]);
    await waitFor(
      "a certificate for the stored key",
      () => new X509Certificate(Deno.readFileSync(files.intermediate)).checkPrivateKey(privateKey),
    );
  },
);

/** An authority as a company may have: ECDSA, and nothing of ours in it. */
async function companyAuthority() {
  const { subtle } = crypto;
  const algorithm = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" };
  const keys = await subtle.generateKey(algorithm, true, ["sign", "verify"]) as CryptoKeyPair;
  const common = { signingAlgorithm: algorithm, notBefore: new Date(Date.now() - day) };
  const root = await x509.X509CertificateGenerator.createSelfSigned({
    ...common,
    name: "CN=Company CA",
    notAfter: new Date(Date.now() + 100 * day),
    keys,
    extensions: [new x509.BasicConstraintsExtension(true, undefined, true)],
  });
  return {
    root: root.toString("pem"),
    issue: async (id: string, privateKey: string) => {
      const certificate = await x509.X509CertificateGenerator.create({
        ...common,
        subject: `CN=${id}`,
        issuer: root.subject,
        notAfter: new Date(Date.now() + day),
        publicKey: await importPublicKey(publicKeyOf(privateKey)),
        signingKey: keys.privateKey,
        extensions: [
          new x509.SubjectAlternativeNameExtension([
            { type: "url", value: `spiffe://test/sclerotia/${id}` },
          ]),
        ],
      });
      return certificate.toString("pem");
    },
  };
}

clusterTest(
  "certificates of an existing authority serve as well, and rotate as files",
  async () => {
    await using nodes = await cluster("sclerotia", 1);
    const { a, b } = nodes;
    const company = await companyAuthority();
    const filesOf = ({ stateDir }: Machine) => ({
      certPath: `${stateDir}/tls.crt`,
      keyPath: `${stateDir}/tls.key`,
      caCertPath: `${stateDir}/company.crt`,
    });
    const deliver = async (machine: Machine, key: string) => {
      const files = filesOf(machine);
      await Deno.writeTextFile(files.caCertPath, company.root);
      await Deno.writeTextFile(files.certPath, await company.issue(machine.id, key));
    };
    for (const machine of [a, b]) {
      const key = generatePrivateKey();
      await Deno.writeTextFile(filesOf(machine).keyPath, key);
      await deliver(machine, key);
    }
    await a.start([], 0, { plugins: { identity: filesOf(a) } });
    const node = await b.start([a], 0, { plugins: { identity: filesOf(b) } });
    await node.cluster.join(a.node!.addresses);
    const linkOf = () => node.members()[0]!.links.filter(({ state }) => state === "up")[0]!.id;
    const link = linkOf();

    // First the certificate for a key that is not there yet, as orchestrators may write it.
    const key = generatePrivateKey();
    await deliver(b, key);
    await b.said(
      "New credentials are invalid; keeping the old ones",
      /the key does not match/,
    );
    await Deno.writeTextFile(filesOf(b).keyPath, key);
    await b.said("Loaded new credentials");
    assert.equal(linkOf(), link);
    assert.deepEqual(b.healthProblems(), []);
  },
);
