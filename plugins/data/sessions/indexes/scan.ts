/** What a query reads of one shard, and what it finds there. */
import type { RowRange } from "../../shards/rows/row_order.ts";
import { restOfRange } from "./conditions.ts";
import type { PositionRange } from "./encoding.ts";
import type { Part } from "./shard_queries.ts";

/** Some positions of a part, in one direction. */
export interface Scan {
  readonly part: Part;
  readonly range: PositionRange;
  readonly isBackward: boolean;
}

/** A session's entry. */
export interface Entry {
  readonly part: Part;
  readonly position: string;
  /** The position as it is compared. */
  readonly order: string;
  /** The number of its term in the query. */
  readonly term: number;
}

/** Returns the part of a scan that follows a position. */
export function scanAfter(scan: Scan, position: string): Scan {
  return { ...scan, range: restOfRange(scan.range, position, scan.isBackward) };
}

/** Returns the rows of some positions in a group. */
export function rowsIn(group: string, [after, before]: PositionRange): RowRange {
  return [group + after, group + before];
}
