/** Scans within a group of rows: their results, and how many rows they have to read. */
import assert from "node:assert/strict";
import { Random } from "../../../../../simulator/random.ts";
import type { RowRange } from "../../rows/row_order.ts";
import { openInMemory, type ShardDatabase } from "../database/database.ts";
import { RowCursor } from "../lsm/block.ts";
import { PackedRows } from "../memory/packed_rows.ts";
import { RowBudget } from "../memory/row_budget.ts";
import { DecryptedRows } from "../stored/decrypted_rows.ts";
import { ShardCopy } from "./shard_copy.ts";

const host = { now: () => 0, after: () => ({ [Symbol.dispose]() {} }) };
const group = "x".repeat(24);
const whole = { after: group, before: `${group}~` };
const keyOf = (at: number): string => `${group}${`${at}`.padStart(5, "0")} é😀`;
const numbers = (from: number, count: number) => Array.from({ length: count }, (_, n) => from + n);

async function open(database: ShardDatabase): Promise<ShardCopy> {
  const stored = new DecryptedRows(database, "type", 0);
  return new ShardCopy(stored, await stored.open(), host, new RowBudget(2 ** 26, 2 ** 26));
}

function write(copy: ShardCopy, places: number[], isLive: boolean): void {
  const value = isLive ? Uint8Array.of(1) : undefined;
  const rows = places.map((it) => ({ key: keyOf(it), value, due: 0 }));
  copy.apply({ time: 0, rows }, copy.applied + 1);
}

/** Counts the rows and tombstones that some work looks at, in blocks and in memtables. */
function rowsReadBy(work: () => void): number {
  const { next } = RowCursor.prototype;
  const { get } = PackedRows.prototype;
  let count = 0;
  RowCursor.prototype.next = function () {
    count++;
    return next.call(this);
  };
  PackedRows.prototype.get = function (key) {
    count++;
    return get.call(this, key);
  };
  try {
    work();
    return count;
  } finally {
    RowCursor.prototype.next = next;
    PackedRows.prototype.get = get;
  }
}

Deno.test("a scan passes the tombstones of a group once, in memory and on disk", async () => {
  await using database = openInMemory();
  using copy = await open(database);
  write(copy, numbers(0, 20_000), true);
  await copy.checkpoint(0);
  const first = () => copy.scan(whole).next().value.key;
  for (const [round, isStored] of [false, true, false].entries()) {
    const end = 600 * (round + 1);
    write(copy, numbers(end - 600, 600), false);
    if (isStored) await copy.checkpoint(0);
    assert.equal(first(), keyOf(end));
    const count = rowsReadBy(first);
    assert.ok(count < 400, `${count} rows`);
  }
  write(copy, [700], true);
  assert.equal(first(), keyOf(700));
});

function countOf(copy: ShardCopy, { after: start, before }: RowRange): number {
  let total = 0;
  for (let after: string | undefined = start; after !== undefined;) {
    const { rows, last } = copy.countSome({ after, before });
    total += rows;
    after = last;
  }
  return total;
}

Deno.test("a second count reads only the rows near those that have changed", async () => {
  await using database = openInMemory();
  using copy = await open(database);
  write(copy, numbers(0, 20_000), true);
  await copy.checkpoint(0);
  assert.equal(countOf(copy, whole), 20_000);
  write(copy, [255, 7000], false);
  write(copy, [9000, 20_000], true);
  const afterChanges = rowsReadBy(() => assert.equal(countOf(copy, whole), 19_999));
  assert.ok(afterChanges < 1500, `${afterChanges} rows`);
  const unchanged = rowsReadBy(() => assert.equal(countOf(copy, whole), 19_999));
  assert.ok(unchanged < 200, `${unchanged} rows`);
});

Deno.test("counts of any range match a set, while rows come and go", async () => {
  for (let seed = 1; seed <= 4; seed++) {
    const random = new Random(seed);
    await using database = openInMemory();
    using copy = await open(database);
    const live = new Set(numbers(0, 6000));
    write(copy, [...live], true);
    for (let step = 0; step < 200; step++) {
      const isLive = random.chance(0.5);
      // Remembered ranges first end at multiples of 256.
      const first = random.chance(0.5) ? 256 * random.below(24) + 255 : random.below(6000);
      const places = numbers(first, random.chance(0.8) ? 1 : random.below(400));
      write(copy, places, isLive);
      for (const it of places) live[isLive ? "add" : "delete"](it);
      if (random.chance(0.05)) await copy.checkpoint(0);
      const low = random.chance(0.5) ? -1 : random.below(3000);
      const high = random.chance(0.5) ? 9000 : low + 1 + random.below(4000);
      const expected = [...live].filter((it) => it > low && it < high).length;
      assert.equal(
        countOf(copy, { after: low < 0 ? group : keyOf(low), before: keyOf(high) }),
        expected,
      );
    }
    await copy.clear();
    assert.equal(countOf(copy, whole), 0);
  }
});

Deno.test("scans of a group match a set, through deletions of ranges and new rows in them", async () => {
  for (let seed = 1; seed <= 4; seed++) {
    const random = new Random(seed);
    await using database = openInMemory();
    using copy = await open(database);
    const live = new Set<number>();
    for (let step = 0; step < 250; step++) {
      const isLive = random.chance(0.65);
      const length = isLive && random.chance(0.8) ? 1 : random.below(400);
      const places = numbers(random.below(1000), length);
      write(copy, places, isLive);
      for (const it of places) live[isLive ? "add" : "delete"](it);
      const flushing = random.chance(0.1) ? copy.checkpoint(0) : undefined;
      // The scans then also see a memtable that is being written.
      await Promise.resolve();
      const [low, high] = random.chance(0.5) ? [-1, 2000] : [random.below(700), random.below(1400)];
      const range = { after: low < 0 ? group : keyOf(low), before: keyOf(high) };
      const expected = [...live].filter((it) => it > low && it < high).map(keyOf).sort();
      const isBackward = random.chance(0.5);
      if (isBackward) expected.reverse();
      const limit = random.chance(0.5) ? 3 : Infinity;
      const rows = isBackward ? copy.scanBackward(range) : copy.scan(range);
      assert.deepEqual([...rows.take(limit).map((it) => it.key)], expected.slice(0, limit));
      assert.deepEqual([...copy.scanKeys(range, isBackward).map((it) => it.key)], expected);
      await flushing;
    }
  }
});
