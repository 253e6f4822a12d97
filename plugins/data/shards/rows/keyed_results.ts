/** Encodes the result that is stored under an idempotency key. */
import { encode } from "@mycnet/protocols/codec";

/** The value of an idempotency key's row. A repeated call must match one of its fingerprints. */
export interface KeyedResult {
  /** The fingerprint of the parsed input, which changes with the schema. */
  readonly fingerprint: Uint8Array;
  /** The encoded outcome of the call. */
  readonly result: Uint8Array;
  /** The wall-clock time at which it expires, or 0 for never. */
  readonly expires: number;
  /** The fingerprint of the input as it was sent. Older rows lack it. */
  readonly sentFingerprint?: Uint8Array | undefined;
  /** The digest of the call's claims, which a repeat must have too. */
  readonly claimsDigest?: string | undefined;
  /** The digest of a nested call's client. It is stored only without `claimsDigest`. */
  readonly nestedClientDigest?: string | undefined;
}

/** A {@linkcode KeyedResult} as it is stored. */
export type KeyedResultTuple = [
  fingerprint: Uint8Array,
  result: Uint8Array,
  expires: number,
  sentFingerprint?: Uint8Array | null,
  claimsDigest?: string | undefined,
  nestedClientDigest?: string,
];

/** Returns the value of an idempotency key's row. */
export function encodeKeyedResult(keyed: KeyedResult): Uint8Array {
  const { sentFingerprint = null, claimsDigest, nestedClientDigest } = keyed;
  const tuple: KeyedResultTuple = [keyed.fingerprint, keyed.result, keyed.expires];
  if (claimsDigest !== undefined) {
    tuple.push(sentFingerprint, claimsDigest);
  } else if (nestedClientDigest !== undefined) {
    tuple.push(sentFingerprint, undefined, nestedClientDigest);
  } else if (sentFingerprint !== null) {
    tuple.push(sentFingerprint);
  }
  return encode(tuple);
}

/** Returns the result that the decoded value of an idempotency key's row holds. */
export function keyedResultOf(decoded: unknown): KeyedResult {
  const [fingerprint, result, expires, sent, claimsDigest, nestedClientDigest] =
    decoded as KeyedResultTuple;
  const sentFingerprint = sent ?? undefined;
  return { fingerprint, result, expires, sentFingerprint, claimsDigest, nestedClientDigest };
}
