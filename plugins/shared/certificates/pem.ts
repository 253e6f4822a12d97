/**
 * Extracts certificates and private keys from PEM files (RFC 7468) as tools and editors write them.
 *
 * Text around the blocks, blocks of other kinds, indentation and any line length or line ending are
 * accepted. The result is canonical PEM, so every TLS library reads the same thing, and a key that
 * shares a file with its certificate is never passed on with it.
 */
import type { KeyObject } from "node:crypto";
import { nulProblem } from "../../../core/mod.ts";
import { nodeCrypto } from "../node/builtins.ts";

interface PemBlock {
  readonly label: string;
  /** Undefined if the END line is missing. */
  readonly body: string | undefined;
}

function blocksIn(text: string): PemBlock[] {
  return text.split("-----BEGIN ").slice(1).map((part) => {
    const label = /^[A-Z\d ]{0,40}/.exec(part)![0];
    const end = part.indexOf(`-----END ${label}-----`);
    return { label, body: end < 0 ? undefined : part.slice(`${label}-----`.length, end) };
  });
}

function canonical({ label, body }: PemBlock, source: string): string {
  if (body === undefined) throw new Error(`${source}: its ${label} block is truncated`);
  // A literal \n remains where the text was copied out of JSON or an environment file.
  const base64 = body.replaceAll(/\s|\\[rn]/g, "");
  if (!/^[A-Za-z\d+/]+={0,2}$/.test(base64)) {
    throw new Error(`${source}: its ${label} block cannot be read: invalid base64`);
  }
  const lines = base64.match(/.{1,64}/g)!.join("\n");
  return `-----BEGIN ${label}-----\n${lines}\n-----END ${label}-----\n`;
}

function missing(what: string, text: string, source: string): Error {
  return new Error(`${source}: no ${what} (PEM) found${contentHint(text)}`);
}

function contentHint(text: string): string {
  const labels = [...new Set(blocksIn(text).map(({ label }) => label))].slice(0, 5);
  if (labels.length > 0) return `; it contains only: ${labels.join(", ")}`;
  // An ASN.1 sequence starts with 0x30, and its length is not text.
  if (text.startsWith("0") && text.includes("\ufffd")) {
    return "; it looks like DER or PKCS#12, which openssl can convert to PEM";
  }
  return text.includes("\0") ? `; it ${nulProblem}` : "";
}

/**
 * The certificates of a PEM bundle, each in canonical form. Truncated blocks are skipped.
 * @param source names the file in errors.
 * @throws if there is no whole certificate.
 */
export function certificatesIn(text: string, source: string): string[] {
  const blocks = certificateBlocksIn(text, source);
  const whole = blocks.filter(({ body }) => body !== undefined);
  return (whole.length > 0 ? whole : blocks).map((it) => canonical(it, source));
}

function certificateBlocksIn(text: string, source: string): PemBlock[] {
  const blocks = blocksIn(text).filter(({ label }) => label === "CERTIFICATE");
  if (blocks.length === 0) throw missing("certificate", text, source);
  return blocks;
}

/**
 * The first private key of a PEM text (PKCS#8, PKCS#1 or SEC1), in canonical form.
 * @throws if there is none, or it needs a passphrase.
 */
export function privateKeyIn(text: string, source: string): string {
  const block = blocksIn(text).find(({ label }) => label.endsWith("PRIVATE KEY"));
  if (block === undefined) throw missing("private key", text, source);
  if (block.label.startsWith("ENCRYPTED") || block.body?.includes("Proc-Type: 4,ENCRYPTED")) {
    const remedy = "decrypt it with `openssl pkey -in <file> -out <new file>`";
    throw new Error(`${source}: the private key is encrypted with a passphrase; ${remedy}`);
  }
  if (block.label.startsWith("OPENSSH")) {
    throw new Error(`${source}: the private key is in OpenSSH format; PKCS#8 is expected`);
  }
  return canonical(block, source);
}

/** True if two PEM texts hold the same certificates, in any order and layout. */
export function haveSameCertificates(a: string, b: string): boolean {
  const contentOf = (text: string) => certificatesIn(text, "").sort().join("");
  try {
    return contentOf(a) === contentOf(b);
  } catch {
    return false;
  }
}

/** The text of a file, and its name for errors. */
export interface PemFile {
  readonly text: string;
  readonly source: string;
}

function parsed<T>(what: string, { source }: PemFile, parse: () => T): T {
  try {
    return parse();
  } catch (cause) {
    throw new Error(`${source}: ${what} cannot be parsed`, { cause });
  }
}

/**
 * A certificate chain and its private key in canonical form. A chain that does not start with the
 * key's certificate is reordered, leaf first.
 * @throws naming the file at fault, also if no certificate belongs to the key.
 */
export function keyPairIn(certFile: PemFile, keyFile: PemFile): { cert: string; key: string } {
  // Unlike a bundle, a chain is of no use without one of its certificates.
  const blocks = certificateBlocksIn(certFile.text, certFile.source);
  const chain = blocks.map((it) => canonical(it, certFile.source)).map((pem) => ({
    pem,
    x509: parsed("a certificate", certFile, () => new (nodeCrypto().X509Certificate)(pem)),
  }));
  const key = privateKeyIn(keyFile.text, keyFile.source);
  const spki = (it: KeyObject) => it.export({ type: "spki", format: "pem" });
  const own = parsed(
    "the private key",
    keyFile,
    () => spki(nodeCrypto().createPublicKey(nodeCrypto().createPrivateKey(key))),
  );
  let at = chain.findIndex(({ x509 }) => spki(x509.publicKey) === own);
  if (at < 0) {
    throw new Error(
      `${keyFile.source}: the key does not match the certificate in ${certFile.source}`,
    );
  }
  const ordered: typeof chain = [];
  for (const isReordered = at > 0; isReordered && at >= 0;) {
    const [next] = chain.splice(at, 1);
    ordered.push(next);
    at = chain.findIndex(({ x509 }) => x509.subject === next.x509.issuer);
  }
  return { cert: [...ordered, ...chain].map(({ pem }) => pem).join(""), key };
}
