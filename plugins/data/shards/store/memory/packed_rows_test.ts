import assert from "node:assert/strict";
import { seeded } from "../../../../../tests/doubles/protocols/common.ts";
import { PackedRows } from "./packed_rows.ts";

const filled = (length, byte) => new Uint8Array(length).fill(byte);

Deno.test("packed rows behave as a map, and values that were read never change", () => {
  for (let seed = 1; seed <= 20; seed++) {
    const random = seeded(seed);
    const below = (limit) => Math.floor(random() * limit);
    const rows = new PackedRows();
    const model = new Map();
    const reads = [];
    for (let step = 0; step < 2000; step++) {
      const key = `key-${below(seed * 3)}`;
      if (below(5) === 0) {
        rows.delete(key);
        model.delete(key);
      } else {
        const length = [0, below(300), 1020 + below(6), below(5000)][below(4)];
        const value = below(6) === 0 ? undefined : filled(length, step);
        const row = { key, value, due: below(2) * step };
        assert.equal(rows.set(row), !model.has(key));
        model.set(key, row);
      }
      reads.push([rows.get(key), model.get(key)]);
    }
    for (const [read, expected] of reads) assert.deepEqual(read, expected);
    assert.deepEqual(rows.values(), [...model.values()]);
    const due = model.values().filter((it) => it.due > 0).map((it) => [it.key, it.due]);
    assert.deepEqual(rows.dueTimes, new Map(due));
    assert.equal(rows.hasDeletions, model.values().some((it) => it.value === undefined));
  }
});

Deno.test("a hot key does not make packed rows grow", () => {
  const rows = new PackedRows();
  for (let step = 0; step < 10_000; step++) {
    rows.set({ key: "hot", value: filled(200, step), due: 0 });
    assert.ok(rows.bytes > 200 && rows.bytes < 10_000, `${rows.bytes} bytes`);
  }
});

Deno.test("small rows share buffers, and no row keeps the buffer of a view", () => {
  const source = filled(100_000, 1);
  const rows = new PackedRows();
  for (let at = 0; at < 1000; at++) {
    rows.set({ key: `${at}`, value: source.subarray(0, at === 0 ? 5000 : 200), due: 0 });
  }
  const buffers = new Set(rows.values().map((it) => it.value.buffer));
  assert.ok(buffers.size < 40, `${buffers.size} buffers`);
  assert.ok(!buffers.has(source.buffer));
  const heldBytes = buffers.values().reduce((sum, it) => sum + it.byteLength, 0);
  assert.ok(heldBytes <= rows.bytes, `${heldBytes} bytes are counted as ${rows.bytes}`);
});
