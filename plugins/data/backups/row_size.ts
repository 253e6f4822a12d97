/** Estimates the space of rows in `sessions.db`, from SQLite's file format (section 1.6). */

const pageBytes = 4096;
/** An overflow page starts with the number of the next one. */
const overflowBytes = pageBytes - 4;
/** The most and the least of a row that stays in its B-tree page. */
const maxLocalBytes = 1002;
const minLocalBytes = 489;
/** The record's own fields, with the row's header or its type and shard. */
const fieldBytes = 30;
/** A row's checksum is a row too, which repeats its key. */
const checksumBytes = 30;
/** B-tree pages are not full. */
const slack = 1.15;

/** Returns a row's bytes in an LSM tree. */
export function treeRowBytes(keyBytes: number, valueBytes: number): number {
  return (keyBytes + valueBytes + fieldBytes) * slack;
}

/** Returns a row's bytes in the plain table. A value of 1,100 bytes takes four times that. */
export function plainRowBytes(keyBytes: number, valueBytes: number): number {
  const payload = keyBytes + valueBytes + fieldBytes;
  const remainder = minLocalBytes + (payload - minLocalBytes) % overflowBytes;
  const spilled = remainder <= maxLocalBytes ? remainder : minLocalBytes;
  const local = payload <= maxLocalBytes ? payload : spilled;
  const overflowPages = Math.ceil((payload - local) / overflowBytes);
  return (local + keyBytes + checksumBytes) * slack + overflowPages * pageBytes;
}
