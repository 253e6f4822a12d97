/** Tells a gateway client's retry from a call on behalf of someone else, by the call's metadata. */
import { hash } from "node:crypto";
import { isDeepStrictEqual } from "node:util";
import { CallError, clientMetadata, type GatewayClient, requestIdKey } from "../../../core/mod.ts";
import { inputBytes } from "./keyed.ts";

type Metadata = Readonly<Record<string, string>>;

/** The metadata key of the id that a client gives to all attempts of one call. */
export const callIdKey = "call.id";

/** All claims but a token's times and id, which change when it is refreshed. */
const lastingClaim = /^client\.(?!(exp|iat|nbf|auth_time|jti)$)/;

/** Returns a digest of 96 bits, which does not depend on the order of an object's keys. */
export function shortDigest(...values: unknown[]): string {
  return hash("sha256", inputBytes(values), "base64url").slice(0, 16);
}

/**
 * Returns a digest of the claims of a call's client, or undefined unless a public gateway sent it.
 * A nested call inherits the claims, but its key is the application's, which a job may repeat.
 */
export function claimsDigest(metadata: Metadata, depth: number): string | undefined {
  if (depth > 0 || clientName(metadata) === undefined) return undefined;
  return shortDigest(lastingClaims(metadata));
}

/**
 * Returns a digest of the client for whom a handler has made a call. A handler may pass on the key
 * that its client has chosen, and another client may choose the same.
 */
export function nestedClientDigest(metadata: Metadata, depth: number): string | undefined {
  const name = depth > 0 ? clientName(metadata) : undefined;
  return name && shortDigest(name);
}

/**
 * Refuses a key that another client has used. Work without a client, such as a job, may repeat
 * anybody's key.
 * @throws `conflict`.
 */
export function checkSameClient(
  subject: string,
  first: string | undefined,
  repeating: string | undefined,
): void {
  if (!first || !repeating || first === repeating) return;
  const message = `this idempotencyKey was already used for ${subject} by another client`;
  const remedy = "Put the user's name into the key.";
  throw new CallError("conflict", message, { remedy });
}

function clientName(metadata: Metadata): string | undefined {
  // A program may use the key `client` for metadata of its own.
  return metadata[requestIdKey] === undefined ? undefined : metadata.client;
}

/** True if two descriptions of a client differ in no claim but a token's times and id. */
export function hasSameClaims(a: GatewayClient, b: GatewayClient): boolean {
  return isDeepStrictEqual(lastingClaims(clientMetadata(a)), lastingClaims(clientMetadata(b)));
}

function lastingClaims(metadata: Metadata): Metadata {
  return Object.fromEntries(Object.entries(metadata).filter(([name]) => lastingClaim.test(name)));
}

/** True for a metadata key that describes a client, which only a gateway may set. */
export function isClientKey(key: string): boolean {
  return /^client([.:]|$)/.test(key);
}

/** Returns metadata without a client's name and claims. */
export function withoutClient(metadata: Metadata): Metadata {
  return Object.fromEntries(Object.entries(metadata).filter(([key]) => !isClientKey(key)));
}

/** Returns the refusal of a repeated key whose client's claims have changed. */
export function differentClaims(subject: string): CallError {
  const message = `this idempotencyKey was already used for ${subject} with different claims`;
  const remedy = "Use a new key for a new call.";
  return new CallError("invalid_argument", message, { mayHaveRun: true, remedy });
}
