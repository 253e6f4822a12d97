/** The cache of row counts must give right totals, and reread only what has changed. */
import assert from "node:assert/strict";
import type { RowRange } from "../../rows/row_order.ts";
import { CountedRanges } from "./counted_ranges.ts";

const keyOf = (group: string, at: number): string => `${group}${1e7 + at}`;
const placeOf = (key: string): number => key.length === 24 ? -1 : Number(key.slice(24)) - 1e7;

/** Groups of numbered rows, which take no memory. */
class Groups {
  readonly deleted = new Set<string>();
  readonly counted = new CountedRanges(this);
  rowsRead = 0;

  *scan({ after, before }: RowRange, isBackward = false) {
    const group = after.slice(0, 24);
    const end = placeOf(before);
    const start = placeOf(after) + 1;
    for (let at = start; at < end; at++) {
      const key = keyOf(group, isBackward ? start + end - 1 - at : at);
      this.rowsRead++;
      if (this.has(key)) yield { key };
    }
  }

  has(key: string): boolean {
    return !this.deleted.has(key);
  }

  delete(group: string, at: number): void {
    this.deleted.add(keyOf(group, at));
    this.counted.noteChange(keyOf(group, at));
  }

  /** Counts the rows below `end`, and the reads that this takes. */
  count(group: string, end: number) {
    this.rowsRead = 0;
    let total = 0;
    for (let after: string | undefined = group; after !== undefined;) {
      const { rows, last } = this.counted.count(group, { after, before: keyOf(group, end) });
      total += rows;
      after = last;
    }
    return { total, rowsRead: this.rowsRead };
  }
}

const first = "x".repeat(24);
const second = "x".repeat(23) + "y";

Deno.test("a group too large to remember is counted right, and only its end is read again", () => {
  const groups = new Groups();
  assert.equal(groups.count(first, 1_100_000).total, 1_100_000);
  for (const at of [5, 1_099_000]) groups.delete(first, at);
  const { total, rowsRead } = groups.count(first, 1_100_000);
  assert.equal(total, 1_099_998);
  assert.ok(rowsRead > 50_000 && rowsRead < 53_000, `${rowsRead} rows`);
});

Deno.test("a new group takes the memory of the one that was counted longest ago", () => {
  const groups = new Groups();
  groups.count(first, 1_048_576);
  groups.count(second, 2560);
  assert.deepEqual(groups.count(second, 2560), { total: 2560, rowsRead: 0 });
  groups.delete(first, 5);
  assert.deepEqual(groups.count(first, 2560), { total: 2559, rowsRead: 2561 });
});

Deno.test("the rows after the last whole range are not read again", () => {
  const groups = new Groups();
  groups.count(first, 400);
  assert.deepEqual(groups.count(first, 400), { total: 400, rowsRead: 0 });
  assert.deepEqual(groups.count(first, 410), { total: 410, rowsRead: 10 });
});
