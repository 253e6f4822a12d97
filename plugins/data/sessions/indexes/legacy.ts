/**
 * Converts the indexes that release 5 has stored. They have no projections, which are the views of
 * an index for newer code (projections.ts).
 *
 * Such an index instead marked each session that awaited its migration:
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
import { needsProjection, newProjection, type Projection } from "./projections.ts";
import { rowsOfLetter } from "./rows.ts";
import { covers, type IndexSpec, type StateLevel } from "./spec.ts";

/** The fields of such an index that its conversion depends on. */
export interface LegacyIndex {
  readonly id: string;
  readonly spec: IndexSpec;
  readonly projections?: undefined;
  /** The level for which a backfill has marked all sessions. */
  readonly filled: StateLevel | undefined;
  readonly round: string | undefined;
  readonly hasAllClaims: boolean;
}

/** The fields that a conversion replaces. */
export interface LegacyConversion {
  readonly projections: readonly Projection[];
  readonly lastProjection: number;
}

/**
 * Gives an index its first projection. If its migration had ended, that projection answers at once.
 */
export function convertLegacyIndex(term: Term, index: LegacyIndex): LegacyConversion {
  const { spec, filled, round, hasAllClaims } = index;
  const isMigrated = filled !== undefined && covers(filled, spec) &&
    legacyMarks(index.id).every((it) => term.isEmpty(it));
  const confirmedRound = isMigrated && hasAllClaims ? round : undefined;
  const first = { ...newProjection(1, spec, isMigrated), confirmedRound };
  const projections = needsProjection(spec) ? [first] : [];
  return { projections, lastProjection: 1 };
}

/** Returns the marks of an index. They must stay until its conversion is stored. */
export function legacyMarks(id: string): RowRange[] {
  return [rowsOfLetter(id, "o"), rowsOfLetter(id, "f")];
}
