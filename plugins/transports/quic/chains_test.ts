// Certificates from a user's own CA: `quic` accepts exactly those that `tls` accepts.
import "reflect-metadata";
import assert from "node:assert/strict";
import {
  BasicConstraintsExtension,
  ExtendedKeyUsage,
  ExtendedKeyUsageExtension,
  Extension,
  PemConverter,
  SubjectAlternativeNameExtension,
  X509CertificateGenerator,
} from "@peculiar/x509";
import type { Credentials } from "../../../core/contracts/identity.ts";
import type { Connection, Transport } from "../../../core/contracts/transport.ts";
import type { Plugin } from "../../../core/kernel/plugin.ts";
import { bareIdentity } from "../../../tests/harness/test_ca.ts";
import { clusterTest } from "../../../tests/harness/leaks.ts";
import { testSettings } from "../../../tests/harness/settings.ts";
import { startPlugin } from "../../../tests/harness/start_plugin.ts";
import quic from "../quic.ts";
import tls from "../tls.ts";

/** How a chain differs from a plain one: the CAs' key type, and more extensions on each level. */
interface Variant {
  readonly ca?: EcKeyGenParams & { hash: string } | RsaHashedKeyGenParams;
  readonly root?: Extension;
  readonly intermediate?: Extension;
  readonly leaf?: Extension;
}

const ed25519 = { name: "Ed25519" };
const publicExponent = Uint8Array.of(1, 0, 1);
const rsa = (modulusLength: number, hash: string) => ({
  ca: { name: "RSASSA-PKCS1-v1_5", modulusLength, hash, publicExponent },
});
const der = (tag: number, body: Iterable<number>) => [tag, [...body].length, ...body];
const dns = (name: string) => der(0x82, new TextEncoder().encode(name));
const ip = (...addressAndMask: number[]) => der(0x87, addressAndMask);
const uri = (host: string) => der(0x86, new TextEncoder().encode(host));
const constraint = (tag: number) => (name: number[]) =>
  new Extension("2.5.29.30", true, Uint8Array.from(der(0x30, der(tag, der(0x30, name)))));
const [permit, exclude] = [constraint(0xa0), constraint(0xa1)];
const unknown = (critical: boolean) => new Extension("1.2.3.4", critical, Uint8Array.of(5, 0));
const usage = (...usages: ExtendedKeyUsage[]) => new ExtendedKeyUsageExtension(usages);

const accepted: Record<string, Variant> = {
  "Ed25519": {},
  "ECDSA P-256": { ca: { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" } },
  "ECDSA P-384": { ca: { name: "ECDSA", namedCurve: "P-384", hash: "SHA-384" } },
  "RSA 2048": rsa(2048, "SHA-256"),
  "an unknown extension": { leaf: unknown(false) },
  "an unknown critical extension in the root": { root: unknown(true) },
  "an intermediate for TLS": {
    intermediate: usage(ExtendedKeyUsage.serverAuth, ExtendedKeyUsage.clientAuth),
  },
  "a permitted domain": { intermediate: permit(dns("Example.org")) },
  "a permitted subdomain": { root: permit(dns(".example.org")) },
  "another excluded domain": { intermediate: exclude(dns("ample.org")) },
  "a permitted network": { intermediate: permit(ip(10, 0, 0, 0, 255, 0, 0, 0)) },
};
const rejected: Record<string, Variant> = {
  "RSA 1024": rsa(1024, "SHA-256"),
  "SHA-1": rsa(2048, "SHA-1"),
  "an unknown critical extension in the intermediate": { intermediate: unknown(true) },
  "an intermediate for code signing": { intermediate: usage(ExtendedKeyUsage.codeSigning) },
  "an intermediate for another domain": { intermediate: permit(dns("example.com")) },
  "a root for another domain": { root: permit(dns("example.com")) },
  "an excluded domain": { intermediate: exclude(dns("example.org")) },
  "an intermediate for another network": { intermediate: permit(ip(11, 0, 0, 0, 255, 0, 0, 0)) },
  "an excluded network": { intermediate: exclude(ip(10, 0, 0, 0, 255, 0, 0, 0)) },
  "an intermediate for another trust domain": { intermediate: permit(uri("other")) },
};

async function issue(variant: Variant): Promise<Credentials> {
  const { ca = ed25519 } = variant;
  const generate = (algorithm: Algorithm) =>
    crypto.subtle.generateKey(algorithm, true, ["sign", "verify"]) as Promise<CryptoKeyPair>;
  const keys = {
    root: await generate(ca),
    intermediate: await generate(ca),
    leaf: await generate(ed25519),
  };
  const id = crypto.randomUUID();
  const names = new SubjectAlternativeNameExtension([
    { type: "url", value: "spiffe://test/sclerotia/a" },
    { type: "dns", value: "a.example.org" },
    { type: "ip", value: "10.0.0.1" },
  ]);
  const certify = async (level: keyof typeof keys, issuer: keyof typeof keys) =>
    (await X509CertificateGenerator.create({
      subject: `CN=${level} ${id}`,
      issuer: `CN=${issuer} ${id}`,
      notBefore: new Date(Date.now() - 3_600_000),
      publicKey: keys[level].publicKey,
      signingKey: keys[issuer].privateKey,
      signingAlgorithm: ca,
      extensions: [
        level === "leaf" ? names : new BasicConstraintsExtension(true, undefined, true),
        ...variant[level] ? [variant[level]] : [],
      ],
    })).toString("pem") + "\n";
  const pkcs8 = await crypto.subtle.exportKey("pkcs8", keys.leaf.privateKey);
  return {
    certificate: await certify("leaf", "intermediate") + await certify("intermediate", "root"),
    privateKey: PemConverter.encode(pkcs8, "PRIVATE KEY"),
    authorities: await certify("root", "root"),
  };
}

/** Returns whether a listener accepts a dialer that has these credentials. */
async function accepts(plugin: Plugin<Transport>, credentials: Credentials): Promise<boolean> {
  const authorities = credentials.authorities + plain.authorities;
  const start = (own: Credentials) =>
    startPlugin(plugin, {
      needs: {
        settings: testSettings({ bindAddress: "127.0.0.1:0" }),
        identity: bareIdentity({ ...own, authorities }),
      },
    });
  await using listener = await start(plain);
  await using dialer = await start(credentials);
  const inbound = Promise.withResolvers<Connection>();
  using _ = listener.value.accept(inbound.resolve);
  const address = listener.value.addresses[0].split("://")[1];
  await dialer.value.dial(address, { signal: new AbortController().signal, timeoutMs: 30_000 });
  return (await inbound.promise).authentication.kind === "verified";
}

const plain = await issue({});

for (const [verdict, variants] of Object.entries({ accept: accepted, reject: rejected })) {
  for (const [name, variant] of Object.entries(variants)) {
    clusterTest(`tls and quic both ${verdict} a chain with ${name}`, async () => {
      const credentials = await issue(variant);
      const expected = verdict === "accept";
      assert.deepEqual(
        { tls: await accepts(tls, credentials), quic: await accepts(quic, credentials) },
        { tls: expected, quic: expected },
      );
    });
  }
}

// The TLS library does not even load such a certificate.
clusterTest("quic rejects a leaf with an unknown critical extension", async () => {
  assert.equal(await accepts(quic, await issue({ leaf: unknown(true) })), false);
});
