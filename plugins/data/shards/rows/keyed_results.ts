/** Encodes the result that is stored under an idempotency key. */
import { encode } from "@mycnet/protocols/codec";

/** The value of an idempotency key's row. A repeated call must match one of its fingerprints. */
export interface KeyedResult {
  /** The fingerprint of the parsed input, which changes with the schema. */
  readonly fingerprint: Uint8Array;
  /** The encoded outcome of the call. */
  readonly result: Uint8Array;
  /** The wall-clock time at which its short life ends, or 0 for never. */
  readonly expires: number;
  /**
   * The later time until which it is kept, as for a user's key. `expires` cannot hold that: the erasure of a
   * history derives the time of the call from it, also in release 10.
   */
  readonly keptUntil?: number | undefined;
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
  nestedClientDigest?: string | undefined,
  keptUntil?: number,
];

/** Returns the value of an idempotency key's row. */
export function encodeKeyedResult(keyed: KeyedResult): Uint8Array {
  const { sentFingerprint = null, claimsDigest, nestedClientDigest, keptUntil } = keyed;
  const tuple: KeyedResultTuple = [keyed.fingerprint, keyed.result, keyed.expires];
  if (keptUntil !== undefined) {
    tuple.push(sentFingerprint, claimsDigest, nestedClientDigest, keptUntil);
  } else if (claimsDigest !== undefined) {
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
  const [fingerprint, result, expires, sent, claimsDigest, nestedClientDigest, keptUntil] =
    decoded as KeyedResultTuple;
  const sentFingerprint = sent ?? undefined;
  return {
    fingerprint,
    result,
    expires,
    keptUntil,
    sentFingerprint,
    claimsDigest,
    nestedClientDigest,
  };
}

/** Returns the time at which the row of a result is due to be deleted, or 0 for never. */
export function endOfKeyedResult({ expires, keptUntil }: KeyedResult): number {
  return Math.max(expires, keptUntil ?? 0);
}
