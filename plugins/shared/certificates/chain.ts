/**
 * Verifies that a certificate chain identifies a node of the cluster.
 *
 * The path is built from the leaf upward. Each certificate must be issued (name and signature) by
 * one of the cluster's CAs, or by another certificate of the chain that is a CA with a sufficient
 * path length. This follows RFC 5280, section 6, without policies and name constraints, which we do
 * not issue.
 *
 * Trust is checked before dates, so that errors never discuss the dates of an untrusted
 * certificate. The name is read last, and must be exactly one URI: a mycnet SPIFFE id. Reasons are
 * readable sentences, where TLS libraries give one code for most of these cases.
 */
import { parseSpiffeId, type Principal } from "@mycnet/protocols/identity";
import type { CertifiedName } from "@mycnet/protocols/removals";
import type { KeyObject, X509Certificate } from "node:crypto";
import { nodeCrypto } from "../node/builtins.ts";

/** The result of checking a chain. */
export type ChainVerdict =
  | {
    readonly ok: true;
    /** The node that the certificate names. */
    readonly principal: Principal;
    /** When the first certificate of the path expires, in ms since the epoch. */
    readonly expiresAt: number;
    /**
     * True if a CA expires first, so that a new certificate from the same CA would last no longer.
     */
    readonly endsWithAuthority: boolean;
    /** The leaf. */
    readonly certificate: X509Certificate;
    /** The CAs from the leaf's issuer up to the root. */
    readonly issuers: readonly X509Certificate[];
    /** The nodes named along the path, leaf first. Certificates that name no node are left out. */
    readonly path: readonly CertifiedName[];
  }
  | {
    readonly ok: false;
    readonly reason: string;
    /** True if only the validity period is wrong. */
    readonly lapsed?: boolean;
  };

/**
 * How far a node's clock may be behind another's, in ms. Certificates are backdated by this much. A
 * clock that is ahead is harmless too, because certificates are renewed halfway through their
 * lifetime.
 */
export const clockToleranceMs = 3_600_000;

/** The maximum length of a chain, including the leaf and excluding the root. */
export const maxChainLength = 4;

/**
 * Checks a chain of DER certificates, leaf first, at the wall-clock time `nowMs`.
 * Never throws.
 * @param rootMs the time at which the root must be valid. A renewed one is younger than old chains.
 */
export function checkChain(
  chain: readonly Uint8Array[],
  authorities: readonly X509Certificate[],
  nowMs: number,
  rootMs: number = nowMs,
): ChainVerdict {
  const no = (reason: string): ChainVerdict => ({ ok: false, reason });
  const lapsed = (reason: string): ChainVerdict => ({ ok: false, reason, lapsed: true });
  if (chain.length === 0) return no("no certificate was presented");
  if (chain.length > maxChainLength + 1) {
    return no(`the chain has more than ${maxChainLength} certificates below the root`);
  }
  let certificates: X509Certificate[];
  try {
    certificates = chain.map((der) => new (nodeCrypto().X509Certificate)(der));
  } catch {
    return no("the certificate cannot be parsed");
  }
  try {
    const path = buildPath(certificates, authorities, rootMs);
    if (typeof path === "string") return no(path);
    const [leafProblem, ...above] = path.map((it) =>
      dateProblem(it, it === path.at(-1) ? rootMs : nowMs)
    );
    if (leafProblem !== undefined) return lapsed(`it ${leafProblem}`);
    const problem = above.find((it) => it !== undefined);
    if (problem !== undefined) return lapsed(`the issuing CA ${problem}`);
    const leaf = certificates[0]!;
    const extensions = readExtensions(leaf.raw);
    if (extensions === undefined) return no("the certificate cannot be parsed");
    if (extensions.authority) {
      return no("it is a CA certificate, not a node certificate");
    }
    const [uri, ...more] = extensions.uris;
    const principal = uri === undefined || more.length > 0 ? undefined : parseSpiffeId(uri);
    if (principal === undefined) {
      return no(
        "it is not a node certificate: it must contain exactly one spiffe://<cluster>/<node " +
          "type>/<node id> URI",
      );
    }
    const expiresAt = Math.min(...path.map((it) => validUntil(it)));
    const endsWithAuthority = path.slice(1).some((it) => validUntil(it) === expiresAt);
    return {
      ok: true,
      principal,
      expiresAt,
      endsWithAuthority,
      certificate: leaf,
      issuers: path.slice(1),
      path: namesIn(path),
    };
  } catch {
    return no("the certificate cannot be verified: unsupported key or signature algorithm");
  }
}

/** The maximum number of cached valid chains. The oldest is evicted first. */
const maxCachedChains = 256;

/**
 * Returns a caching {@linkcode checkChain}, for callers that see the same signers repeatedly: a
 * chain costs ten times as much as a signature. A valid chain stays cached until it expires, the
 * clock goes back, or the CAs change.
 */
export function cachingChainCheck(): (
  chain: readonly Uint8Array[],
  authorities: readonly X509Certificate[],
  nowMs: number,
) => ChainVerdict {
  const good = new Map<
    string,
    { verdict: ChainVerdict & { ok: true }; authorities: unknown; sinceMs: number }
  >();
  return (chain, authorities, nowMs) => {
    const name = chain.map(fingerprint).join();
    const known = good.get(name);
    if (
      known?.authorities === authorities && known.sinceMs <= nowMs &&
      nowMs <= known.verdict.expiresAt
    ) return known.verdict;
    const verdict = checkChain(chain, authorities, nowMs);
    if (verdict.ok) good.set(name, { verdict, authorities, sinceMs: nowMs });
    if (good.size > maxCachedChains) good.delete(good.keys().next().value!);
    return verdict;
  };
}

/** SHA-256, lower-case hexadecimal. */
export function fingerprint(bytes: Uint8Array): string {
  return nodeCrypto().createHash("sha256").update(bytes).digest("hex");
}

/** Formats the subject OU that records how many removals of the node's id the issuer knew of. */
export function removalsUnit(count: number): string {
  return `removals ${count}`;
}

/** How many removals of its node's id the issuer of a certificate knew of. */
export function removalsOf({ subject }: X509Certificate): number {
  return Number(/^OU=removals (\d{1,15})$/m.exec(subject)?.[1] ?? 0);
}

/** The maximum number of tags in a certificate. */
export const maxTags = 16;
/**
 * Valid tag names and values. They exclude anything that would start another line of the subject.
 */
const tagName = /^[A-Za-z0-9._-]{1,63}$/;
const tagValue = /^[\x20-\x7e]{0,255}$/;

/** Returns why tags cannot be put in a certificate, or undefined if they can. */
export function tagsProblem(tags: Readonly<Record<string, string>>): string | undefined {
  const all = Object.entries(tags);
  if (all.length > maxTags) return `tags: at most ${maxTags} are allowed`;
  const wrong = all.find(([name, value]) => !tagName.test(name) || !tagValue.test(value));
  return wrong &&
    `tags: ${JSON.stringify(wrong[0])} is invalid: a name may contain only letters, digits, ` +
      `".", "_" and "-", and a value at most 255 ASCII characters`;
}

/** Formats the subject OU for a tag that the issuer vouches for. */
export function tagUnit([name, value]: readonly [string, string]): string {
  return `tag ${name}=${value}`;
}

/** Returns the tags that a certificate's issuer vouches for. */
export function tagsOf({ subject }: X509Certificate): Readonly<Record<string, string>> {
  const found = subject.matchAll(/^OU=tag ([^=\n]+)=(.*)$/gm);
  return Object.fromEntries([...found].map(([, name, value]) => [name!, value!]));
}

/** Formats the subject OU that records the strength of the node's claim to its id. */
export function claimUnit(claim: number): string {
  return `claim ${claim}`;
}

/** Returns the strength of the node's claim to its id, or undefined if the certificate has none. */
export function claimIn({ subject }: X509Certificate): number | undefined {
  const found = /^OU=claim (-?\d{1,12})$/m.exec(subject)?.[1];
  return found === undefined ? undefined : Number(found);
}

/** Returns the name of an unauthenticated node, which has no certificate. */
export function unauthenticatedName({ id, type }: Pick<Principal, "id" | "type">): CertifiedName {
  return { id, type, key: "", removals: 0 };
}

/**
 * Returns the nodes that certificates name, in order. Certificates that name no node, such as a
 * root, are left out. A full node issues its own certificate, so its removal count is capped at the
 * count that others wrote into its CA certificate.
 */
export function namesIn(path: readonly X509Certificate[]): readonly CertifiedName[] {
  const names = path.flatMap((certificate) => {
    const uri = readExtensions(certificate.raw)?.uris[0];
    const principal = uri === undefined ? undefined : parseSpiffeId(uri);
    if (principal === undefined) return [];
    const { id, type } = principal;
    const key = fingerprint(certificate.publicKey.export({ type: "spki", format: "der" }));
    const claim = claimIn(certificate);
    return [{
      ...{ id, type, key, removals: removalsOf(certificate), tags: tagsOf(certificate) },
      ...(claim === undefined ? {} : { claim }),
    }];
  });
  return names.map((it, at) => {
    const own = names.slice(at).filter(({ id }) => id === it.id);
    return { ...it, removals: Math.min(...own.map(({ removals }) => removals)) };
  });
}

/** Returns the path from the leaf to a CA of the cluster, or the reason why there is none. */
function buildPath(
  certificates: readonly X509Certificate[],
  authorities: readonly X509Certificate[],
  nowMs: number,
): readonly X509Certificate[] | string {
  const path: X509Certificate[] = [];
  let current = certificates[0]!;
  for (let below = 0; below <= maxChainLength; below++) {
    path.push(current);
    // A root presented as a leaf is its own issuer; the name check refuses it later.
    const roots = authorities.filter((it) => isIssuer(it, current, below));
    // A root that was renewed with the same key may be listed next to its predecessor.
    const root = roots.find((it) => dateProblem(it, nowMs) === undefined) ?? roots[0];
    if (root !== undefined) return root.raw.equals(current.raw) ? path : [...path, root];
    const next = certificates.find((it) => !path.includes(it) && isIssuer(it, current, below));
    if (next === undefined) break;
    current = next;
  }
  const issuer = current.issuer.replaceAll(/\s+/g, " ").slice(0, 120);
  return `it was issued by an unknown CA ("${issuer}"), not by a CA of this cluster`;
}

/**
 * Returns why a certificate is not a currently valid intermediate CA under one of `roots`, or
 * undefined if it is. The text is a predicate, such as "is not a CA certificate".
 */
export function intermediateProblem(
  certificate: X509Certificate,
  roots: readonly X509Certificate[],
  nowMs: number,
): string | undefined {
  if (readExtensions(certificate.raw)?.authority !== true) return "is not a CA certificate";
  const above = roots.filter((it) => isIssuer(it, certificate, 1));
  if (above.length === 0) return "was not issued by a CA of this cluster";
  const problem = dateProblem(certificate, nowMs);
  if (problem !== undefined) return problem;
  const problems = above.map((it) => dateProblem(it, nowMs));
  return problems.includes(undefined) ? undefined : `was issued by a root CA that ${problems[0]}`;
}

/** Caches the parsed key and extensions of CAs, which every handshake needs. */
const authorityFacts = new WeakMap<X509Certificate, {
  readonly key: KeyObject;
  readonly extensions: CertificateExtensions | undefined;
}>();

function factsOf(certificate: X509Certificate) {
  let facts = authorityFacts.get(certificate);
  if (facts === undefined) {
    facts = { key: certificate.publicKey, extensions: readExtensions(certificate.raw) };
    authorityFacts.set(certificate, facts);
  }
  return facts;
}

/**
 * True if `issuer` signed `subject` and is allowed to, with `below` intermediates between itself
 * and the leaf.
 */
function isIssuer(issuer: X509Certificate, subject: X509Certificate, below: number): boolean {
  if (!subject.checkIssued(issuer)) return false;
  const { key, extensions } = factsOf(issuer);
  if (!subject.verify(key)) return false;
  return extensions !== undefined && extensions.authority &&
    (extensions.pathLength === undefined || below <= extensions.pathLength);
}

/**
 * Returns why a certificate is invalid at a time, as a predicate ("has expired: ..."), or undefined
 * if it is valid.
 */
export function dateProblem(certificate: X509Certificate, nowMs: number): string | undefined {
  const from = validFrom(certificate);
  const until = validUntil(certificate);
  if (!(nowMs >= from)) {
    return `is not valid yet: valid from ${iso(from)}, but the local time is ${iso(nowMs)}`;
  }
  if (!(nowMs <= until)) {
    return `has expired: valid until ${iso(until)}, but the local time is ${iso(nowMs)}`;
  }
  return undefined;
}

/** The end of a certificate's validity, in ms since the epoch. */
export function validUntil(certificate: X509Certificate): number {
  return Date.parse(certificate.validTo);
}

/** The start of a certificate's validity, in ms since the epoch. */
export function validFrom(certificate: X509Certificate): number {
  return Date.parse(certificate.validFrom);
}

function iso(ms: number): string {
  return Number.isNaN(ms) ? "an invalid date" : new Date(ms).toISOString();
}

// The code below reads two extensions directly from a certificate's DER (X.690, RFC 5280): the
// subject alternative names and the basic constraints.
//
// `X509Certificate.subjectAltName` joins the names with commas, so a DNS name that contains ",
// URI:spiffe://…" would be read as a separate URI. A node's identity depends on these bytes, so
// they are parsed exactly.

/** The subject alternative names and basic constraints of a certificate. */
interface CertificateExtensions {
  /** The URIs among the subject alternative names, in order. */
  readonly uris: readonly string[];
  /** Whether it may sign certificates. */
  readonly authority: boolean;
  /** The maximum number of intermediates below it. Undefined for no limit. */
  readonly pathLength: number | undefined;
}

/** A DER element. */
export interface Element {
  readonly tag: number;
  readonly content: Uint8Array;
}

const sequence = 0x30;
const boolean = 0x01;
const integer = 0x02;
const octetString = 0x04;
const objectId = 0x06;
/** The explicit [3] that holds the extensions in a TBSCertificate. */
const extensionsTag = 0xa3;
/** uniformResourceIdentifier, the implicit [6] of GeneralName. */
const uriTag = 0x86;
/** dNSName, the implicit [2]. */
const dnsTag = 0x82;
/** iPAddress, the implicit [7]. */
const ipTag = 0x87;
/** 2.5.29.17, subjectAltName. */
const subjectAltName = "551d11";
/** 2.5.29.19, basicConstraints. */
const basicConstraints = "551d13";

/** Reads the extensions of a DER certificate. Returns undefined if it is malformed. */
export function readExtensions(der: Uint8Array): CertificateExtensions | undefined {
  try {
    const uris: string[] = [];
    let authority = false;
    let pathLength: number | undefined;
    for (const { id, value } of extensionsIn(der)) {
      if (id === subjectAltName) {
        for (const name of elements(single(value, sequence))) {
          if (name.tag === uriTag) uris.push(String.fromCharCode(...name.content));
        }
      } else if (id === basicConstraints) {
        for (const { tag, content } of elements(single(value, sequence))) {
          if (tag === boolean) authority = content[0] !== 0;
          // More than a byte of intermediates is as good as no limit.
          if (tag === integer && content.length === 1) pathLength = content[0];
        }
      }
    }
    return { uris, authority, pathLength };
  } catch {
    return undefined;
  }
}

/**
 * Returns the DNS names and IP addresses of a DER certificate, in order, or none if it is
 * malformed.
 */
export function readHosts(der: Uint8Array): readonly string[] {
  try {
    const names = extensionsIn(der).filter(({ id }) => id === subjectAltName)
      .flatMap(({ value }) => elements(single(value, sequence)));
    return names.flatMap(({ tag, content }) =>
      tag === dnsTag
        ? [String.fromCharCode(...content)]
        : tag === ipTag
        ? [addressText(content)]
        : []
    );
  } catch {
    return [];
  }
}

/** Returns the extensions of a certificate with their identifiers. @throws if it is malformed. */
export function extensionsIn(
  der: Uint8Array,
): { readonly id: string; readonly isCritical: boolean; readonly value: Uint8Array }[] {
  const certificate = elements(single(der, sequence));
  const body = elements(expect(certificate[0], sequence));
  // The algorithm appears twice, once unsigned, and the two must match (RFC 5280, section 4.1.1.2).
  const signed = expect(body.find(({ tag }) => tag === sequence), sequence);
  if (signed.toHex() !== expect(certificate[1], sequence).toHex()) {
    throw new RangeError("signature algorithm mismatch");
  }
  const wrapped = body.find(({ tag }) => tag === extensionsTag);
  return (wrapped ? elements(single(wrapped.content, sequence)) : []).map((extension) => {
    const parts = elements(expect(extension, sequence));
    return {
      id: expect(parts[0], objectId).toHex(),
      isCritical: parts[1]?.tag === boolean && parts[1].content[0] !== 0,
      value: expect(parts.at(-1), octetString),
    };
  });
}

/** Formats an IP address. */
function addressText(bytes: Uint8Array): string {
  if (bytes.length === 4) return bytes.join(".");
  const groups = bytes.toHex().match(/.{4}/g)?.join(":") ?? "";
  return URL.parse(`http://[${groups}]/`)?.hostname.slice(1, -1) ?? "";
}

/** The content of the only element in `der`. */
export function single(der: Uint8Array, tag: number): Uint8Array {
  const all = elements(der);
  if (all.length !== 1) throw new RangeError("one element expected");
  return expect(all[0], tag);
}

function expect(element: Element | undefined, tag: number): Uint8Array {
  if (element?.tag !== tag) throw new RangeError("unexpected tag");
  return element.content;
}

/** Splits a run of elements. Certificates use neither long tags nor indefinite lengths. */
export function elements(der: Uint8Array): Element[] {
  const found: Element[] = [];
  let at = 0;
  while (at < der.length) {
    const tag = der[at]!;
    let length = der[at + 1] ?? NaN;
    at += 2;
    if (length >= 0x80) {
      const width = length & 0x7f;
      if (width === 0 || width > 3) throw new RangeError("unsupported length");
      length = 0;
      for (let i = 0; i < width; i++) length = length * 256 + (der[at++] ?? NaN);
    }
    if (!(at + length <= der.length)) throw new RangeError("truncated");
    found.push({ tag, content: der.subarray(at, at + length) });
    at += length;
  }
  return found;
}
