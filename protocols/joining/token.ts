/**
 * The join token, which an operator copies from a cluster node to a new machine.
 *
 * It contains the issuer's addresses, the fingerprint of the cluster's CA, the granted node type,
 * an expiry and a secret. Its text form is `mycnet_` plus base64url, so that a double click selects
 * all of it. A checksum distinguishes a truncated token from a rejected one.
 */
import { decode, encode } from "../codec/mod.ts";
import { crc32 } from "../crc32.ts";
import { isCount, isText, type NodeType, nodeTypes } from "../identity.ts";

/** The contents of a join token. */
export interface JoinToken {
  /** The invitation's id at its issuer: 4 bytes, not secret. */
  readonly id: Uint8Array;
  /** The secret: 16 random bytes. */
  readonly secret: Uint8Array;
  /** The issuer's addresses, `host:port`, to try in order. */
  readonly addresses: readonly string[];
  /** SHA-256 of the public key (SPKI, DER) of the cluster's root CA. */
  readonly authority: Uint8Array;
  /** The new node's type. */
  readonly type: NodeType;
  /** The expiry by the issuer's clock, in Unix ms. */
  readonly expiresAt: number;
}

/** Bounds of a token. */
export const tokenLimits = {
  /** Bytes of the invitation id. */
  idBytes: 4,
  /** Bytes of the secret. */
  secretBytes: 16,
  /** Maximum number of addresses. */
  addresses: 4,
  /** Maximum length of an address. */
  addressLength: 261,
  /** Characters of the written token. */
  length: 2048,
} as const;

const prefix = "mycnet_";
const version = 1;
const sumBytes = 4;

/** Formats a token as a string. */
export function formatToken(token: JoinToken): string {
  const { id, secret, addresses, authority, type, expiresAt } = token;
  const content = encode([
    version,
    id,
    secret,
    authority,
    nodeTypes.indexOf(type),
    Math.ceil(expiresAt / 1000),
    ...addresses,
  ]);
  const sum = crc32(content);
  const bytes = new Uint8Array([...content, sum >>> 24, sum >>> 16, sum >>> 8, sum]);
  return prefix + bytes.toBase64({ alphabet: "base64url", omitPadding: true });
}

/**
 * Parses a token, ignoring surrounding white space.
 * @throws {TypeError} if it is invalid.
 */
export function parseToken(text: string): JoinToken {
  const word = text.trim();
  if (!word.startsWith(prefix)) {
    throw new TypeError(`a join token starts with ${prefix}; create one with \`mycnet invite\``);
  }
  const damaged = () => new TypeError("the token is corrupt or incomplete: copy the whole token");
  let bytes: Uint8Array;
  let content: unknown;
  try {
    if (word.length > tokenLimits.length) throw damaged();
    bytes = Uint8Array.fromBase64(word.slice(prefix.length), { alphabet: "base64url" });
    const end = bytes.length - sumBytes;
    const sum = bytes.subarray(end).reduce((sum, byte) => (sum << 8 | byte) >>> 0, 0);
    if (end < 1 || crc32(bytes, 0, end) !== sum) throw damaged();
    content = decode(bytes.subarray(0, end));
  } catch {
    throw damaged();
  }
  const [found, id, secret, authority, type, expiresAt, ...addresses] = Array.isArray(content)
    ? content
    : [];
  if (found !== version) {
    throw new TypeError(
      `the token is from another version of mycnet (${found}): upgrade the older node`,
    );
  }
  const isSound = isBytes(id, tokenLimits.idBytes) && isBytes(secret, tokenLimits.secretBytes) &&
    isBytes(authority, 32) && isCount(type) && type < nodeTypes.length && isCount(expiresAt) &&
    addresses.length > 0 && addresses.length <= tokenLimits.addresses &&
    addresses.every((it) => isText(it, tokenLimits.addressLength));
  if (!isSound) throw damaged();
  return {
    id,
    secret,
    addresses,
    authority,
    type: nodeTypes[type]!,
    expiresAt: expiresAt * 1000,
  };
}

/** True for a byte array of exactly `length` bytes. */
export function isBytes(value: unknown, length: number): value is Uint8Array<ArrayBuffer> {
  return value instanceof Uint8Array && value.length === length;
}

/** The ALPN name of the join protocol (RFC 7301). */
export const joinProtocol = "mycnet-join";
