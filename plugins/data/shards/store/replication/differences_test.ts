/** Replicating large rows as differences from their previous values. */
import assert from "node:assert/strict";
import { encode } from "@mycnet/protocols/codec";
import { encodeChange, recordRow, writeRecord } from "@mycnet/protocols/sessions";
import { Random } from "../../../../../simulator/random.ts";
import { openInMemory, type ShardDatabase } from "../database/database.ts";
import { DecryptedRows } from "../stored/decrypted_rows.ts";
import { RowBudget } from "../memory/row_budget.ts";
import { ShardCopy } from "../copy/shard_copy.ts";
import { decodeWithDifferences, encodeWithDifferences, hasDifferences } from "./differences.ts";

const key = recordRow("k");

/** Returns the entry's size, after checking that it reproduces the value. */
function roundTrip(base: Uint8Array, value: Uint8Array): number {
  const entry = encodeWithDifferences({ time: 0, rows: [{ key, value, due: 7 }] }, () => base);
  if (!hasDifferences(entry)) return entry.length;
  const { rows } = decodeWithDifferences(entry, () => base, assert.fail);
  assert.deepEqual(rows, [{ key, value, due: 7 }]);
  return entry.length;
}

function randomBytes(random: Random, length: number, alphabet = 256): Uint8Array {
  return Uint8Array.from({ length }, () => random.below(alphabet));
}

Deno.test("a difference reproduces any edit, and is never much larger than the value", () => {
  for (let seed = 1; seed <= 300; seed++) {
    const random = new Random(seed);
    const alphabet = random.pick([1, 2, 256]);
    const base = randomBytes(random, random.below(12_000), alphabet);
    const value = [...base];
    for (let edits = random.pick([0, 1, 3, 40]); edits > 0; edits--) {
      const inserted = randomBytes(random, random.below(random.pick([4, 2000])), alphabet);
      value.splice(random.below(value.length + 1), random.below(300), ...inserted);
    }
    assert.ok(roundTrip(base, Uint8Array.from(value)) < value.length + 64, `seed ${seed}`);
  }
});

Deno.test("one changed field of 100 KiB takes under 1 KiB, also with events and an expiry", () => {
  const items = Array.from({ length: 2600 }, (_, id) => ({ id, name: "an item", isSold: false }));
  const recordOf = (at: number) => {
    const state = encode({ items, padding: "x".repeat(20_000) });
    const record = {
      stateVersion: 1,
      state,
      usedAt: at,
      timers: [],
      events: { start: 0, dropped: 0, last: at, bytes: at },
    };
    return writeRecord("k", record, Infinity).value;
  };
  const edits = [0, 700, 1300, 2599].flatMap((at) => [
    () => items[at].isSold = true,
    () => items[at].name = "an item with a longer name",
    () => items[at].name = "",
    () => items.splice(at, 0, { id: -1, name: "new", isSold: false }),
    () => items.splice(at, 1),
  ]);
  for (const [at, edit] of edits.entries()) {
    const base = recordOf(at + 1);
    edit();
    assert.ok(base.length > 90_000);
    assert.ok(roundTrip(base, recordOf(at + 2)) < 1024, `edit ${at}`);
  }
});

async function open(database: ShardDatabase, shard: number): Promise<ShardCopy> {
  const stored = new DecryptedRows(database, "type", shard);
  return new ShardCopy(stored, await stored.open(), { now: () => 0 }, new RowBudget(20_000));
}

Deno.test("a copy converges from a snapshot with later changes, across a restart", async () => {
  for (let seed = 1; seed <= 10; seed++) {
    const random = new Random(seed);
    await using database = openInMemory();
    const source = await open(database, 0);
    const keys = Array.from({ length: 70 }, (_, at) => recordRow(`${at}`));
    const log: Uint8Array[] = [];
    const write = (key: string) => {
      // Few values, so that a row often returns to an earlier one.
      const value = random.chance(0.05) ? undefined : new Uint8Array(20_000).fill(1);
      value?.fill(random.below(3), 100, 104);
      const change = { time: 0, rows: [{ key, value, due: 0 }] };
      log.push(encodeWithDifferences(change, (it) => source.get(it)).slice());
      source.apply(change, log.length);
    };
    keys.forEach(write);
    await source.checkpoint(0);
    let sequence = log.length;
    let copy = await open(database, 1);
    await copy.clear();
    for await (const chunk of source.snapshot(() => sequence = log.length)) {
      await copy.load(chunk);
      for (let count = 0; count < 60; count++) write(random.pick(keys));
      await source.checkpoint(0);
    }
    await copy.checkpoint(sequence);
    copy = await open(database, 1);
    keys.forEach(write);
    while (sequence < log.length) copy.defer(log[sequence], ++sequence);
    copy.catchUp();
    await copy.checkpoint(0);
    for (const key of keys) assert.deepEqual(copy.get(key), source.get(key), `seed ${seed}`);
  }
});

Deno.test("a difference that a snapshot of release 4 has overtaken is skipped", async () => {
  await using database = openInMemory();
  const copy = await open(database, 0);
  const later = new Uint8Array(5000).fill(2);
  const rows = [{ key, value: later, due: 0 }, { key: "s", value: encode(1), due: 0 }];
  await copy.load(Uint8Array.of(1, ...encodeChange({ time: 0, rows })));
  const change = { time: 0, rows: [{ key, value: new Uint8Array(5000), due: 0 }] };
  const entry = encodeWithDifferences(change, () => new Uint8Array(5001)).slice();
  copy.defer(entry, 1);
  assert.deepEqual(copy.get(key), later);
  assert.throws(() => copy.defer(entry, 2), { message: /lacks the state/ });
});

Deno.test("a copy that lacks the base of a difference fails instead of diverging", async () => {
  await using database = openInMemory();
  const copy = await open(database, 0);
  const change = { time: 0, rows: [{ key, value: new Uint8Array(5000), due: 0 }] };
  const entry = encodeWithDifferences(change, () => new Uint8Array(5001));
  assert.throws(() => copy.defer(entry, 1), { message: /lacks the state/ });
});

Deno.test("a large row that keeps changing is stored, so that a restart replays little", async () => {
  await using database = openInMemory();
  const stored = new DecryptedRows(database, "type", 0);
  const copy = new ShardCopy(stored, undefined, { now: () => 0 }, new RowBudget(256 * 1024));
  const rows = [{ key, value: new Uint8Array(100_000), due: 0 }];
  for (let sequence = 1; sequence <= 1000; sequence++) {
    copy.apply({ time: 0, rows }, sequence);
    await null;
  }
  assert.ok((await stored.open()).sequence > 500);
});
