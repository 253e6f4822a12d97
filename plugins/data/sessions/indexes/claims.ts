/**
 * The claims that a shard stores for a unique index.
 *
 * A term is a value of the index. Its sessions may be in any shard, so the shard that the term
 * hashes to lists the shards that may have it. Each item of that list is a claim (see
 * unique_terms.ts).
 *
 * A claim only says which shard to ask, so a stale one does no harm. A missing one would allow a
 * duplicate. Requests can overtake each other, so each has a stamp, and an older one is ignored.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import type { Row } from "@mycnet/protocols/sessions";
import { knownVersion, type ShardIndex } from "./catalog.ts";
import { declaredEqual, isSameLevel, needsProjection } from "./projections.ts";
import type { ClaimInput, Stamp } from "./requests.ts";
import { termRow, writeOf } from "./rows.ts";
import type { ShardIndexes } from "./shard_indexes.ts";
import type { StateLevel } from "./spec.ts";

/** A claim as its row stores it. */
type Claim = readonly [shard: number, stamp: Stamp];

/** Returns the shards that have claimed a term. */
export async function claimantsOf(
  { term: primaryTerm }: ShardIndexes,
  index: ShardIndex,
  term: string,
): Promise<number[]> {
  const row = termRow(index, "claim", term);
  await primaryTerm.copy.prefetch(row);
  return claimsIn(primaryTerm.read(row)).map(([shard]) => shard);
}

/**
 * True if a term without a claim certainly has no session, for a caller whose code has `level`.
 * That fails if the caller migrates states, whose terms are claimed late, or if newer states may
 * exist.
 */
export function claimsCover(indexes: ShardIndexes, index: ShardIndex, level: StateLevel): boolean {
  // Newer code that has renamed the field declares another index, so all indexes are considered.
  const known = indexes.catalog.active.map(knownVersion);
  const newest = Math.max(indexes.type.stateVersion, indexes.newestVersion(index), ...known);
  if (newest > level.stateVersion || !isSameLevel(level, index.spec)) return false;
  return !needsProjection(level) || declaredEqual(index, level) === "stored";
}

/** Appends the claims or releases of some terms. Returns the earlier claimants of each. */
export async function changeClaims(
  { term: primaryTerm }: ShardIndexes,
  index: ShardIndex,
  terms: readonly string[],
  { from, stamp, isRelease }: Omit<ClaimInput, "terms">,
): Promise<number[][]> {
  const keys = terms.map((it) => termRow(index, "claim", it));
  await Promise.all(keys.flatMap((it) => primaryTerm.copy.prefetch(it) ?? []));
  if (!primaryTerm.isOpen) throw primaryTerm.notOwner(false);
  const rows: Row[] = [];
  const claimants = keys.map((key) => {
    const claims = claimsIn(primaryTerm.read(key));
    const others = claims.filter(([shard]) => shard !== from);
    const earlier = claims.find(([shard]) => shard === from);
    const takesEffect = earlier === undefined ? !isRelease : isLater(stamp, earlier);
    const next: Claim[] = isRelease ? others : [...others, [from, stamp]];
    if (takesEffect) rows.push(writeOf(key, next.length > 0 ? encode(next) : undefined));
    return claims.map(([shard]) => shard);
  });
  primaryTerm.write(rows);
  return claimants;
}

function claimsIn(value: Uint8Array | undefined): readonly Claim[] {
  return value === undefined ? [] : decode(value) as Claim[];
}

function isLater([epoch, count]: Stamp, [, [claimEpoch, claimCount]]: Claim): boolean {
  return epoch === claimEpoch ? count > claimCount : epoch > claimEpoch;
}
