/**
 * Merges a group's stored rows with the writes in a memtable. Stored rows stay undecoded cursors
 * into their blocks, so a scan pays only for the rows that its caller reads.
 */
import type { Row } from "@mycnet/protocols/sessions";
import { keyBytes, RowCursor } from "../lsm/block.ts";
import { sortable } from "../../rows/row_order.ts";

/** A row or a tombstone. A cursor is valid only until the scan moves on. */
export type ScannedRow = Row | RowCursor;

/** True if the row stands for a deletion. */
export function isTombstone(row: ScannedRow): boolean {
  return row instanceof RowCursor ? row.isDeleted : row.value === undefined;
}

/**
 * Merges two sorted sequences, of which `writes` wins. Unlike `overlay`, it yields tombstones too.
 */
export function* newestRows(
  older: Iterable<ScannedRow>,
  writes: Iterator<Row, undefined>,
  isBackward: boolean,
): Generator<ScannedRow> {
  const direction = isBackward ? -1 : 1;
  let write = writes.next().value;
  let encodedKey: Uint8Array | undefined;
  const compareWithWrite = (row: ScannedRow, key: string): number => {
    if (row instanceof RowCursor) {
      encodedKey ??= keyBytes(key);
      return row.compareKey(encodedKey);
    }
    if (row.key === key) return 0;
    return sortable(row.key) < sortable(key) ? -1 : 1;
  };
  for (const row of older) {
    let isReplaced = false;
    while (write !== undefined && !isReplaced) {
      const order = direction * compareWithWrite(row, write.key);
      if (order < 0) break;
      isReplaced = order === 0;
      yield write;
      write = writes.next().value;
      encodedKey = undefined;
    }
    if (!isReplaced) yield row;
  }
  for (; write !== undefined; write = writes.next().value) yield write;
}
