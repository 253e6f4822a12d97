/**
 * Issues X.509 certificates: a cluster's root CA, the intermediate CAs of full nodes, and node
 * certificates.
 *
 * A node certificate serves both ends of mutual TLS and names the node by its SPIFFE id. It also
 * lists `localhost` and the loopback addresses, for tools that require a host name. An intermediate
 * CA carries the name of the node that holds it, so every certificate can be traced to its issuer.
 * A CA certificate never authenticates a node (plugins/shared/certificates). Validity starts an
 * hour in the past, to allow for clock skew.
 */
import "reflect-metadata";
import {
  AuthorityKeyIdentifierExtension,
  BasicConstraintsExtension,
  ExtendedKeyUsage,
  ExtendedKeyUsageExtension,
  type Extension,
  KeyUsageFlags,
  KeyUsagesExtension,
  Pkcs10CertificateRequest,
  Pkcs10CertificateRequestGenerator,
  SubjectAlternativeNameExtension,
  SubjectKeyIdentifierExtension,
  X509Certificate,
  X509CertificateGenerator,
} from "@peculiar/x509";
import { isIP } from "node:net";
import type { Host } from "../../../core/mod.ts";
import { formatSpiffeId, parseSpiffeId, type Principal } from "@mycnet/protocols/identity";
import {
  claimUnit,
  clockToleranceMs,
  removalsUnit,
  tagUnit,
} from "../../shared/certificates/chain.ts";
import { importKeyPair, importPublicKey, keyAlgorithm } from "./keys.ts";

/** The clock and randomness that issuing needs. */
export type IssuingHost = Pick<Host, "wallTime" | "randomBytes">;

/** The OID of the Subject Alternative Name extension. */
const subjectAltName = "2.5.29.17";
/** Every node certificate carries these names, so that the node is reachable on its own machine. */
const loopbackNames = ["localhost", "127.0.0.1", "::1"] as const;

/** The parameters of {@linkcode issueRoot}. */
export interface RootRequest {
  readonly cluster: string;
  /** PKCS#8 PEM. */
  readonly privateKey: string;
  /** How long it is valid, in ms. */
  readonly validityMs: number;
  readonly host: IssuingHost;
}

/** Issues a root CA certificate, in PEM. */
export async function issueRoot(request: RootRequest): Promise<string> {
  const { cluster, privateKey, validityMs, host } = request;
  const keys = await importKeyPair(privateKey);
  const certificate = await X509CertificateGenerator.createSelfSigned({
    serialNumber: serialNumber(host),
    name: [{ CN: [`mycnet ${cluster} root`] }],
    ...validity(host, validityMs),
    keys,
    signingAlgorithm: keyAlgorithm,
    extensions: [
      new BasicConstraintsExtension(true, 1, true),
      new KeyUsagesExtension(KeyUsageFlags.keyCertSign | KeyUsageFlags.cRLSign, true),
      await SubjectKeyIdentifierExtension.create(keys.publicKey),
    ],
  });
  return pem(certificate);
}

/** A CA certificate with its private key, in PEM. */
export interface SigningAuthority {
  readonly certificate: string;
  /** PKCS#8. */
  readonly privateKey: string;
}

/** The parameters of {@linkcode issueIntermediate}. */
export interface IntermediateRequest {
  /** The node that the certificate is for. */
  readonly principal: Principal;
  /** The Ed25519 public key to certify, in SPKI DER. */
  readonly publicKey: Uint8Array;
  /**
   * How often this id is known to have been removed. A certificate with a lower count belongs to a
   * removed node. Default 0.
   */
  readonly removals?: number;
  /** Tags that the certificate attests. Default: none. */
  readonly tags?: Readonly<Record<string, string>>;
  /** The precedence of the node's claim to its id (protocols/claims.ts). Default: omitted. */
  readonly claim?: number | undefined;
  /** The signing CA. */
  readonly authority: SigningAuthority;
  /** How long the certificate is valid, in ms. It never outlasts the signing CA. */
  readonly validityMs: number;
  readonly host: IssuingHost;
}

/** Issues an intermediate CA certificate, in PEM. It can certify nodes, but no further CAs. */
export function issueIntermediate(request: IntermediateRequest): Promise<string> {
  return issueBelow(request, `${request.principal.id} authority`, [
    new BasicConstraintsExtension(true, 0, true),
    new KeyUsagesExtension(KeyUsageFlags.keyCertSign | KeyUsageFlags.cRLSign, true),
    new SubjectAlternativeNameExtension([
      { type: "url", value: formatSpiffeId(request.principal) },
    ]),
  ]);
}

/** The parameters of {@linkcode issueNode}. */
export interface NodeRequest extends IntermediateRequest {
  /** Further DNS names and IP addresses. */
  readonly names: readonly string[];
}

/** Issues a node certificate, in PEM. */
export function issueNode(request: NodeRequest): Promise<string> {
  const { principal } = request;
  const names = [...new Set([...loopbackNames, ...request.names])];
  return issueBelow(request, principal.id, [
    new BasicConstraintsExtension(false, undefined, true),
    new KeyUsagesExtension(KeyUsageFlags.digitalSignature, true),
    new ExtendedKeyUsageExtension([ExtendedKeyUsage.serverAuth, ExtendedKeyUsage.clientAuth]),
    new SubjectAlternativeNameExtension([
      { type: "url", value: formatSpiffeId(principal) },
      ...names.map((value) => ({ type: isIP(value) ? "ip" : "dns", value } as const)),
    ]),
  ]);
}

async function issueBelow(
  { host, authority, validityMs, publicKey: spki, removals = 0, tags = {}, claim }:
    IntermediateRequest,
  commonName: string,
  extensions: readonly Extension[],
): Promise<string> {
  const publicKey = await importPublicKey(spki);
  const { privateKey: signingKey } = await importKeyPair(authority.privateKey);
  const issuer = new X509Certificate(authority.certificate);
  const { notBefore, notAfter } = validity(host, validityMs);
  const units = [
    ...removals > 0 ? [removalsUnit(removals)] : [],
    ...Object.entries(tags).map(tagUnit),
    ...claim === undefined ? [] : [claimUnit(claim)],
  ];
  const certificate = await X509CertificateGenerator.create({
    serialNumber: serialNumber(host),
    subject: [{ CN: [commonName] }, ...units.map((it) => ({ OU: [it] }))],
    issuer: issuer.subject,
    notBefore,
    notAfter: notAfter < issuer.notAfter ? notAfter : issuer.notAfter,
    publicKey,
    signingKey,
    signingAlgorithm: keyAlgorithm,
    extensions: [
      ...extensions,
      await SubjectKeyIdentifierExtension.create(publicKey),
      await AuthorityKeyIdentifierExtension.create(issuer),
    ],
  });
  return pem(certificate);
}

/** Creates a signing request (PKCS #10) for a node's intermediate CA, in PEM. */
export async function requestIntermediate(
  principal: Principal,
  privateKey: string,
): Promise<string> {
  const request = await Pkcs10CertificateRequestGenerator.create({
    name: [{ CN: [`${principal.id} authority`] }],
    keys: await importKeyPair(privateKey),
    signingAlgorithm: keyAlgorithm,
    extensions: [
      new BasicConstraintsExtension(true, 0, true),
      new SubjectAlternativeNameExtension([{ type: "url", value: formatSpiffeId(principal) }]),
    ],
  });
  return pem(request);
}

/**
 * Reads the node and the public key (SPKI DER) from a request for an intermediate CA. Returns
 * undefined if the request is malformed or not signed with that key.
 */
export async function readRequest(
  text: string,
): Promise<{ readonly principal: Principal; readonly publicKey: Uint8Array } | undefined> {
  try {
    const request = new Pkcs10CertificateRequest(text);
    const extension = request.getExtension(subjectAltName);
    if (extension === null) return undefined;
    const names = new SubjectAlternativeNameExtension(extension.rawData).names.items;
    const [name, ...more] = names;
    if (name?.type !== "url" || more.length > 0 || !await request.verify()) return undefined;
    const principal = parseSpiffeId(name.value);
    return principal && { principal, publicKey: new Uint8Array(request.publicKey.rawData) };
  } catch {
    return undefined;
  }
}

function pem(certificate: X509Certificate | Pkcs10CertificateRequest): string {
  return `${certificate.toString("pem").trim()}\n`;
}

/** X.509 times have a resolution of one second. */
function validity(
  host: IssuingHost,
  validityMs: number,
): { readonly notBefore: Date; readonly notAfter: Date } {
  const now = Math.floor(host.wallTime() / 1000) * 1000;
  return { notBefore: new Date(now - clockToleranceMs), notAfter: new Date(now + validityMs) };
}

/** 127 random bits, positive and not zero (RFC 5280, section 4.1.2.2). */
function serialNumber(host: IssuingHost): string {
  const bytes = host.randomBytes(16);
  bytes[0] = (bytes[0]! & 0x3f) | 0x40;
  return bytes.toHex();
}
