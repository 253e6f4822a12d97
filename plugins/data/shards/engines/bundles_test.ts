/** Bundled rows must behave like single ones. Here ten neighbouring keys share a bundle. */
import assert from "node:assert/strict";
import fc from "fast-check";
import { BundledRows, bundleLimits, unbundle } from "./bundles.ts";
import type { RowWrite } from "./engine.ts";
import { FakeShardRows } from "./fakes.ts";

const bundling = { stem: /^index\/\d+(?=.$)/ };
const keyOf = (number: number) => `index/${`${number}`.padStart(4, "0")}`;
const valueOf = (length: number, fill = 1) => new Uint8Array(length).fill(fill);
const created = (number: number, length = 1): RowWrite => ({
  key: keyOf(number),
  value: valueOf(length),
  isNew: true,
});

/** Stored rows that record their reads and the size of each write, and can refuse writes. */
class WatchedRows extends FakeShardRows {
  readonly writtenBytes: number[] = [];
  reads = 0;
  /** The number of writes that it still takes. */
  room = Infinity;

  override get(key: string): Uint8Array | undefined {
    this.reads++;
    return super.get(key);
  }

  override write(rows: RowWrite[]): void {
    if (this.room === 0) throw new Error("refused");
    this.room--;
    this.writtenBytes.push(rows.reduce((sum, { value }) => sum + (value?.length ?? 0), 0));
    super.write(rows);
  }
}

Deno.test("bundled rows read like single ones, whatever their sizes", () => {
  const change = fc.record({
    number: fc.nat(40),
    length: fc.constantFrom(0, 1, 1, 500, 500, 600),
    isDeletion: fc.boolean(),
    saysNew: fc.boolean(),
  });
  const step = fc.record({
    changes: fc.uniqueArray(change, { selector: (it) => it.number, size: "medium" }),
    event: fc.constantFrom("none", "none", "restart", "refusal"),
    after: fc.nat(40),
  });
  fc.assert(fc.property(fc.array(step), (steps) => {
    const model = new FakeShardRows();
    const stored = new WatchedRows();
    let rows = new BundledRows(stored, bundling);
    for (const [round, step] of steps.entries()) {
      if (step.event === "restart") rows = new BundledRows(stored, bundling);
      const writes = step.changes.map(({ number, length, isDeletion, saysNew }): RowWrite => {
        const key = keyOf(number);
        const isNew = saysNew && model.get(key) === undefined;
        return { key, value: isDeletion ? undefined : valueOf(length, round), isNew };
      });
      stored.room = step.event === "refusal" ? 0 : Infinity;
      if (step.event === "refusal") assert.throws(() => rows.write(writes), /refused/);
      else for (const it of [rows, model]) it.write(writes);

      for (let at = 0; at <= 40; at++) assert.deepEqual(rows.get(keyOf(at)), model.get(keyOf(at)));
      for (const after of ["index/", keyOf(step.after)]) {
        assert.deepEqual([...rows.scan("index/", after)], model.scan("index/", after));
      }
      const all = [...stored.scan("", "")].flatMap((it) => unbundle(bundling, it));
      assert.deepEqual(all.map(([key]) => key).sort(), model.keys);
    }
  }));
});

Deno.test("new neighbours share a row", () => {
  const stored = new FakeShardRows();
  new BundledRows(stored, bundling).write([created(1), created(2)]);
  assert.deepEqual(stored.keys, ["index/000*"]);
});

Deno.test("a row that is too large, or finds its bundle full, is on its own", () => {
  const stored = new FakeShardRows();
  const rows = new BundledRows(stored, bundling);
  rows.write([created(10, bundleLimits.memberBytes + 1)]);
  rows.write(Array.from({ length: 8 }, (_, at) => created(at, bundleLimits.memberBytes)));
  assert.deepEqual(stored.keys, ["index/000*", "index/0006", "index/0007", "index/0010"]);
  assert.ok(stored.get("index/000*")!.length <= bundleLimits.bytes);
});

Deno.test("a bundle cannot be read as a row", () => {
  const rows = new BundledRows(new FakeShardRows(), bundling);
  rows.write([created(1)]);
  assert.equal(rows.get("index/000*"), undefined);
});

Deno.test("a bundle that starts with its first key is never read", () => {
  const stored = new WatchedRows();
  const rows = new BundledRows(stored, { ...bundling, first: /0$/ });
  for (let at = 0; at < 30; at++) rows.write([created(at)]);
  assert.equal(stored.reads, 0);
});

Deno.test("a write to very many bundles stays small, and takes effect whole or not at all", () => {
  const stored = new WatchedRows();
  const rows = new BundledRows(stored, bundling);
  for (let at = 0; at < 5000; at++) rows.write([created(at, 300)]);
  const deletions = Array.from(
    { length: 500 },
    (_, at) => ({ key: keyOf(10 * at), value: undefined }),
  );
  const count = () => [...rows.scan("index/", "index/")].length;
  stored.room = 100;
  assert.throws(() => rows.write(deletions), /refused/);
  assert.equal(count(), 5000);
  stored.room = Infinity;
  rows.write(deletions);
  assert.equal(count(), 4500);
  assert.ok(Math.max(...stored.writtenBytes) <= bundleLimits.rewrittenBytes);
});
