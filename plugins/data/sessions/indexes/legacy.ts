/**
 * Converts the indexes that were stored at cluster format 5, which had no projections.
 *
 * Such an index marked each session that was behind the code, until that was stored migrated:
 *
 * | row                     | meaning                                           |
 * |-------------------------|---------------------------------------------------|
 * | `x<id>o<version> <key>` | the session has an older state                    |
 * | `x<id>f <key>`          | the session lacks the default of an indexed field |
 *
 * Its entries are those of the stored states, so they stay. A projection takes over the rest of the
 * migration, and the marks become garbage.
 */
import type { RowRange } from "../../shards/rows/row_order.ts";
import type { Term } from "../../shards/term/term.ts";
import type { ShardIndex } from "./catalog.ts";
import { needsProjection, newProjection } from "./projections.ts";
import { rowsOfLetter } from "./rows.ts";
import { covers } from "./spec.ts";

/** An index of format 5. Its `filled` is the level up to which all sessions were marked. */
export interface LegacyIndex extends Omit<ShardIndex, "projections"> {
  readonly projections?: undefined;
  /** True if it had finished its round without a host that could migrate its sessions. */
  readonly awaitsMigration?: boolean;
}

/** Gives an index its first projection. One whose migration had ended keeps answering. */
export function convertLegacyIndex(term: Pick<Term, "isEmpty">, legacy: LegacyIndex): ShardIndex {
  const { awaitsMigration: _awaitsMigration, ...index } = legacy;
  const { spec, filled, round, hasAllClaims } = index;
  const isMigrated = filled !== undefined && covers(filled, spec) &&
    legacyMarks(index.id).every((it) => term.isEmpty(it));
  const confirmedRound = isMigrated && hasAllClaims ? round : undefined;
  const first = { ...newProjection(1, spec, isMigrated), confirmedRound };
  return { ...index, projections: needsProjection(spec) ? [first] : [], lastProjection: 1 };
}

/** Returns the marks of an index. They must stay until its conversion is stored. */
export function legacyMarks(id: string): RowRange[] {
  return [rowsOfLetter(id, "o"), rowsOfLetter(id, "f")];
}
