/**
 * The claims that a shard stores: for each unique term that hashes to it, the shards that may have it.
 *
 * A claim is only a hint of whom to ask, so one that is left over does no harm. A missing one would,
 * which is why a release takes effect only if it is later than the shard's last claim.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import type { Row } from "@mycnet/protocols/sessions";
import { knownVersion, type ShardIndex } from "./catalog.ts";
import { declaredEqual, isSameLevel, needsProjection } from "./projections.ts";
import type { ClaimInput, Stamp } from "./requests.ts";
import { termRow, writeOf } from "./rows.ts";
import type { ShardIndexes } from "./shard_indexes.ts";
import type { StateLevel } from "./spec.ts";

type Claim = readonly [shard: number, stamp: Stamp];

/** Returns the shards that have claimed a term. */
export async function claimantsOf(
  { term: own }: ShardIndexes,
  index: ShardIndex,
  term: string,
): Promise<number[]> {
  const row = termRow(index, "claim", term);
  await own.copy.prefetch(row);
  return claimsIn(own.read(row)).map(([shard]) => shard);
}

/**
 * True if every term that a caller's code can see was claimed before its session got it. That does not
 * hold for the terms of converted states, and older code must learn that newer states exist.
 */
export function claimsCover(own: ShardIndexes, index: ShardIndex, level: StateLevel): boolean {
  // Code that has renamed the field declares another index or none. Every shard hears of both.
  const known = own.catalog.active.map(knownVersion);
  const newest = Math.max(own.type.stateVersion, own.newestVersion(index), ...known);
  if (newest > level.stateVersion || !isSameLevel(level, index.spec)) return false;
  return !needsProjection(level) || declaredEqual(index, level) === "stored";
}

/** Appends the claims or releases of some terms. Returns the earlier claimants of each. */
export async function changeClaims(
  { term: own }: ShardIndexes,
  index: ShardIndex,
  terms: readonly string[],
  { from, stamp, isRelease }: Omit<ClaimInput, "terms">,
): Promise<number[][]> {
  const keys = terms.map((it) => termRow(index, "claim", it));
  await Promise.all(keys.flatMap((it) => own.copy.prefetch(it) ?? []));
  if (!own.isOpen) throw own.notOwner(false);
  const rows: Row[] = [];
  const claimants = keys.map((key) => {
    const claims = claimsIn(own.read(key));
    const others = claims.filter(([shard]) => shard !== from);
    const earlier = claims.find(([shard]) => shard === from);
    const isNew = earlier === undefined ? !isRelease : isLater(stamp, earlier[1]);
    const next: Claim[] = isRelease ? others : [...others, [from, stamp]];
    if (isNew) rows.push(writeOf(key, next.length > 0 ? encode(next) : undefined));
    return claims.map(([shard]) => shard);
  });
  own.write(rows);
  return claimants;
}

function claimsIn(value: Uint8Array | undefined): readonly Claim[] {
  return value === undefined ? [] : decode(value) as Claim[];
}

function isLater(a: Stamp, b: Stamp): boolean {
  return (a[0] - b[0] || a[1] - b[1]) > 0;
}
