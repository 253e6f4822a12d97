/** Estimates the space of rows in `sessions.db`. */

/** The record's own fields, with the row's header. */
const fieldBytes = 30;
/** B-tree pages are not full. */
const slack = 1.15;

/** Returns a row's bytes in an LSM tree. */
export function treeRowBytes(keyBytes: number, valueBytes: number): number {
  return (keyBytes + valueBytes + fieldBytes) * slack;
}
