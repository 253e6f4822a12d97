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
import type { ClaimInput, Stamp, StampTuple } from "./requests.ts";
import { termRow, writeOf } from "./rows.ts";
import type { ShardIndexes } from "./shard_indexes.ts";
import type { StateLevel } from "./spec.ts";

/** A shard's claim of a term. */
interface Claim {
  /** The shard that may have a session with the term. */
  readonly shard: number;
  /** The stamp of its latest request. */
  readonly stamp: Stamp;
}

/** A claim as its row stores it. */
type ClaimTuple = readonly [shard: number, stamp: StampTuple];

/** Returns the shards that have claimed a term. */
export async function claimantsOf(
  { term: primaryTerm }: ShardIndexes,
  index: ShardIndex,
  term: string,
): Promise<number[]> {
  const row = termRow(index, "claim", term);
  await primaryTerm.copy.prefetch(row);
  return claimsIn(primaryTerm.read(row)).map((it) => it.shard);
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
  { from, stamp: stampTuple, isRelease }: Omit<ClaimInput, "terms">,
): Promise<number[][]> {
  const keys = terms.map((it) => termRow(index, "claim", it));
  await Promise.all(keys.flatMap((it) => primaryTerm.copy.prefetch(it) ?? []));
  if (!primaryTerm.isOpen) throw primaryTerm.notOwner(false);
  const stamp = stampFromTuple(stampTuple);
  const rows: Row[] = [];
  const claimants = keys.map((key) => {
    const claims = claimsIn(primaryTerm.read(key));
    const others = claims.filter((it) => it.shard !== from);
    const earlier = claims.find((it) => it.shard === from);
    const takesEffect = earlier === undefined ? !isRelease : isLater(stamp, earlier.stamp);
    const next: Claim[] = isRelease ? others : [...others, { shard: from, stamp }];
    if (takesEffect) rows.push(writeOf(key, next.length > 0 ? encodeClaims(next) : undefined));
    return claims.map((it) => it.shard);
  });
  primaryTerm.write(rows);
  return claimants;
}

/** Returns the tuple to encode for a stamp. */
export function stampToTuple({ epoch, count }: Stamp): StampTuple {
  return [epoch, count];
}

function stampFromTuple([epoch, count]: StampTuple): Stamp {
  return { epoch, count };
}

function claimsIn(value: Uint8Array | undefined): readonly Claim[] {
  if (value === undefined) return [];
  const tuples = decode(value) as ClaimTuple[];
  return tuples.map(([shard, stamp]) => ({ shard, stamp: stampFromTuple(stamp) }));
}

function encodeClaims(claims: readonly Claim[]): Uint8Array {
  return encode(claims.map(({ shard, stamp }): ClaimTuple => [shard, stampToTuple(stamp)]));
}

function isLater(stamp: Stamp, other: Stamp): boolean {
  return stamp.epoch === other.epoch ? stamp.count > other.count : stamp.epoch > other.epoch;
}
