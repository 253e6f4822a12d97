/** Reports the state of a shard's indexes. */
import { decode } from "@mycnet/protocols/codec";
import type { Primary } from "../host/shard.ts";
import type { ShardIndex } from "./catalog.ts";
import { termInRow } from "./claim_updates.ts";
import type { ShardIndexStatus } from "./requests.ts";
import { keyOfMark, rowsOfKind } from "./rows.ts";
import { incompleteness } from "./shard_queries.ts";
import { specsOf } from "./spec.ts";

/** The most problems, duplicates, and sessions of a duplicate that one shard reports. */
const maxReported = 20;

/** @param namesSessions false for a caller that may not read sessions. */
export function statusOf(primary: Primary, namesSessions: boolean): ShardIndexStatus[] {
  const { type, term, indexes } = primary;
  return indexes.own.catalog.all.map((index) => {
    const { secret: _secret, position: _position, ...known } = index;
    const isDetailed = namesSessions && !index.isDropping;
    return {
      ...known,
      shard: term.primary.shard,
      isDeclared: specsOf(type.definition).some((it) => it.signature === index.spec.signature),
      waitsFor: isDetailed ? incompleteness(primary, index, ownView(primary, index)) : undefined,
      problems: isDetailed ? problemsOf(primary, index) : [],
      duplicates: isDetailed ? duplicatesOf(primary, index) : [],
    };
  });
}

/** After a rollback, no code expects the defaults that the index has recorded. */
function ownView({ type }: Primary, { spec }: ShardIndex): Parameters<typeof incompleteness>[2] {
  const declared = specsOf(type.definition).find((it) => it.signature === spec.signature);
  return declared ?? { stateVersion: spec.stateVersion, defaulted: [] };
}

function problemsOf({ term, indexes }: Primary, index: ShardIndex): ShardIndexStatus["problems"] {
  const unindexable = term.scan(rowsOfKind(index, "problem"), maxReported).take(maxReported)
    .map((it) => ({ key: keyOfMark(it.key), reason: decode(it.value) as string }));
  const unmigrated = [...indexes.builder.failures.get(index.id) ?? []]
    .map(([key, reason]) => ({ key, reason: `it cannot be migrated: ${reason}` }));
  return [...unindexable, ...unmigrated];
}

function duplicatesOf({ term }: Primary, index: ShardIndex): ShardIndexStatus["duplicates"] {
  return term.scan(rowsOfKind(index, "duplicate"), maxReported).take(maxReported).map(termInRow)
    .toArray();
}
