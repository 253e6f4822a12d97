/**
 * The keyed hashes of terms, which are indexed values. Rows' keys are not encrypted, so they hold a
 * term's hash instead of the term. Recent hashes are cached, since computing one takes several
 * times as long as a look-up in the key cache, and a claim needs its hash for several rows.
 */
import { hash } from "node:crypto";

/** 96 bits, in base64. With the start of its row, a hash fills `groupLength`. */
const hashLength = 16;
/** The estimated memory of a cached hash, besides its term's characters, in bytes. */
const entryBytes = 128;
/** Holds the 1,000 UUIDs of several large queries, under the secrets of several hosts. */
const maxBytes = 4 << 20;

const hashesBySecret = new Map<string, Map<string, string>>();
let cachedBytes = 0;

/** Returns the keyed hash of a term. */
export function termHash(secret: string, term: string): string {
  const known = hashesBySecret.get(secret)?.get(term);
  if (known !== undefined) return known;
  if (cachedBytes >= maxBytes) {
    hashesBySecret.clear();
    cachedBytes = 0;
  }
  const hashed = hash("sha256", secret + term, "base64url").slice(0, hashLength);
  hashesBySecret.getOrInsertComputed(secret, () => new Map()).set(term, hashed);
  cachedBytes += entryBytes + term.length;
  return hashed;
}
