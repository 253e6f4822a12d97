/**
 * The forms of an idempotency key. A frame has room for 64 bytes, so a longer key travels as its
 * digest, after a control character that marks it.
 */
import { Buffer } from "node:buffer";
import { createHash } from "node:crypto";
import { MycnetError, sessionLimits } from "../../../core/mod.ts";
import { checkWellFormed } from "../encoding/well_formed.ts";

/** The length limit of every kind of idempotency key, in bytes of UTF-8. */
export const maxKeyBytes: number = sessionLimits.keyBytes;

const maxWireBytes = 64;
const digestMark = "\u0001";
/** Also says that the call names its `node`, whose memory then suffices for the key. */
const namedNodeMark = "\u0002";

/** @throws {MycnetError} `invalid_argument` unless the key is a string within the limit. */
export function checkIdempotencyKey(key: unknown): void {
  checkWellFormed("idempotencyKey", key);
  if (typeof key === "string" && key !== "" && Buffer.byteLength(key) <= maxKeyBytes) return;
  const shown = typeof key === "string"
    ? `has ${Buffer.byteLength(key)} bytes`
    : `is ${typeof key}`;
  throw new MycnetError(
    "invalid_argument",
    `idempotencyKey ${shown}; it must be a string of 1 to ${maxKeyBytes} UTF-8 bytes`,
  );
}

/** Returns a checked key as it is sent. */
export function wireKey(key: string, namesNode = false): string {
  if (namesNode) return namedNodeMark + digestOf(key);
  const fits = Buffer.byteLength(key) <= maxWireBytes && !isMarked(key);
  return fits ? key : digestMark + digestOf(key);
}

/** Returns the same text for all forms in which one key is sent. */
export function keyDigest(sent: string): string {
  return isMarked(sent) ? sent.slice(1) : digestOf(sent);
}

/** True if the call that has sent a key names its `node`. */
export function namesNode(sent: string): boolean {
  return sent.startsWith(namedNodeMark);
}

function isMarked(key: string): boolean {
  return key.startsWith(digestMark) || key.startsWith(namedNodeMark);
}

function digestOf(key: string): string {
  return createHash("sha256").update(key).digest("base64url");
}
