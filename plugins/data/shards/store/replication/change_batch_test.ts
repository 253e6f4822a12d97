import assert from "node:assert/strict";
import {
  type Change,
  ChangeBuffer,
  decodeChange,
  type Receipt,
  recordRow,
  writeRecord,
} from "@mycnet/protocols/sessions";
import { Random } from "../../../../../simulator/random.ts";
import { ChangeBatch } from "./change_batch.ts";
import { changedKeys, decodeWithDifferences, hasDifferences } from "./differences.ts";

/** A change whose result is the state that it stores, as that of a table's update is. */
function update(key: string, state: Uint8Array, sequence: number, usedAt = 0): Change {
  const row = writeRecord(key, { stateVersion: 1, state, usedAt, timers: [] }, Infinity);
  const receipt = { client: "c", sequence, acknowledged: 0, expires: 9, result: state };
  return { time: 1, rows: [row], receipt: { ...receipt, stateOf: row.key } };
}

function receiptsOf({ receipt, moreReceipts = [] }: Change): Receipt[] {
  return [receipt!, ...moreReceipts];
}

function entryOf(changes: readonly Change[], stored = new Map<string, Uint8Array>()): Uint8Array {
  const batch = new ChangeBatch();
  for (const change of changes) batch.add(change, (key) => stored.get(key));
  return batch.encode();
}

Deno.test("each update of a batch gets its own result back, also if a later one replaces it", () => {
  for (let seed = 1; seed <= 200; seed++) {
    const random = new Random(seed);
    const changes = Array.from({ length: 1 + random.below(12) }, (_, at): Change => {
      const state = Uint8Array.from({ length: random.below(300) }, () => random.below(256));
      const change = update(`k${random.below(4)}`, state, at + 1, random.pick([0, 5]));
      const plain = { ...change.receipt!, result: Uint8Array.of(at), stateOf: undefined };
      return random.below(4) === 0 ? { ...change, receipt: plain } : change;
    });
    const entry = entryOf(changes);
    const buffer = new ChangeBuffer(1 << 20);
    buffer.add(entryOf([update("other", Uint8Array.of(1), 100)]));
    buffer.add(entry);
    const expected = changes.map((it) => it.receipt!.result);
    const decoded = decodeChange(entry);
    assert.deepEqual(receiptsOf(decoded).map((it) => it.result), expected, `seed ${seed}`);
    const [_other, ...deferred] = buffer.take().receipts;
    assert.deepEqual(deferred.map((it) => it.result), expected, `seed ${seed}`);
    assert.deepEqual(changedKeys(entry), decoded.rows.map((it) => it.key));
  }
});

Deno.test("an updated record stands once in its entry", () => {
  assert.ok(entryOf([update("k", new Uint8Array(1000), 1)]).length < 1100);
});

Deno.test("a small update of a large record takes a small entry, and has the whole result", () => {
  const random = new Random(1);
  const before = Uint8Array.from({ length: 100_000 }, () => random.below(256));
  const after = before.with(50_000, ~before[50_000]);
  const stored = new Map([[recordRow("k"), update("k", before, 1).rows[0].value!]]);
  const entry = entryOf([update("k", after, 2)], stored);
  assert.ok(hasDifferences(entry) && entry.length < 1000);
  const { receipt } = decodeWithDifferences(entry, (key) => stored.get(key), assert.fail);
  assert.deepEqual(receipt!.result, after);
});
