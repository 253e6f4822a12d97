/**
 * The types with which a host reads an index for a query.
 *
 * A part is one shard's share of the query. A scan reads a range of that part's entries, and each
 * entry stands for one session. A term is one of the values that the query asks for.
 */
import type { RowRange } from "../../shards/rows/row_order.ts";
import { restOfRange } from "./conditions.ts";
import type { PositionRange } from "./encoding.ts";
import type { Part } from "./shard_queries.ts";

/** A range of one shard's entries, in one direction. */
export interface Scan {
  readonly part: Part;
  readonly range: PositionRange;
  readonly isBackward: boolean;
}

/** A session's entry. */
export interface Entry {
  readonly part: Part;
  /** Its sort key: the ordered value, a space, and the session's key. */
  readonly position: string;
  /** The position in a form that `<` compares correctly. */
  readonly order: string;
  /** The index of its term among the values that the query asks for. */
  readonly term: number;
}

/** Returns the part of a scan that follows a position. */
export function scanAfter(scan: Scan, position: string): Scan {
  return { ...scan, range: restOfRange(scan.range, position, scan.isBackward) };
}

/**
 * Returns the rows of some positions.
 * @param group the common start of the rows of one term.
 */
export function rowsIn(group: string, { after, before }: PositionRange): RowRange {
  return { after: group + after, before: group + before };
}
