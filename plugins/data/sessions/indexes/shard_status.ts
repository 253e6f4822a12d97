/** Reports the state of a shard's indexes. */
import { decode } from "@mycnet/protocols/codec";
import type { ShardIndex } from "./catalog.ts";
import { termInRow } from "./claim_updates.ts";
import type { IndexedPrimary } from "./primary_indexes.ts";
import { obstacleTo } from "./readiness.ts";
import type { ShardIndexStatus } from "./requests.ts";
import { rowsOfKind, sessionIn } from "./rows.ts";
import { levelIn, specsOf } from "./spec.ts";

/** The most problems, duplicates, and sessions of a duplicate that one shard reports. */
const maxReported = 20;

/**
 * Describes each index of a shard.
 * @param namesSessions false if the caller may not read sessions.
 */
export function statusOf(primary: IndexedPrimary, namesSessions: boolean): ShardIndexStatus[] {
  const { type, term, indexes } = primary;
  return indexes.own.catalog.all.map((index) => {
    const {
      secret: _secret,
      position: _position,
      projections: _projections,
      hasUnordered: _hasUnordered,
      ...known
    } = index;
    const isDetailed = namesSessions && !index.isDropping;
    // An index counts as ready if it answers the code that its host runs.
    const obstacle = isDetailed
      ? obstacleTo(primary, index, levelIn(type.definition, index.spec))
      : undefined;
    return {
      ...known,
      shard: term.primary.shard,
      lineage: term.primary.lineage,
      newestVersion: Math.max(type.stateVersion, indexes.own.newestVersion(index)),
      isDeclared: specsOf(type.definition).some((it) => it.signature === index.spec.signature),
      waitsFor: obstacle?.reason,
      remedy: obstacle?.remedy,
      problems: isDetailed ? problemsOf(primary, index) : [],
      duplicates: isDetailed ? duplicatesOf(primary, index) : [],
    };
  });
}

function problemsOf(
  { term, indexes }: IndexedPrimary,
  index: ShardIndex,
): ShardIndexStatus["problems"] {
  const unindexable = term.scan(rowsOfKind(index, "problem")).take(maxReported)
    .map((it) => ({ key: sessionIn(it.key), reason: decode(it.value) as string }));
  const { projector } = indexes.builder;
  const failures = index.projections.flatMap((it) => projector.failuresOf(index, it, maxReported));
  const unmigrated = failures.slice(0, maxReported)
    .map(({ key, reason }) => ({ key, reason: `it cannot be migrated: ${reason}` }));
  return [...unindexable, ...unmigrated];
}

function duplicatesOf({ term }: IndexedPrimary, index: ShardIndex): ShardIndexStatus["duplicates"] {
  return term.scan(rowsOfKind(index, "duplicate")).take(maxReported).map(termInRow)
    .toArray();
}
