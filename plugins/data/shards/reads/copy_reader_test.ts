/** When a copy answers a read, when it waits for entries, and when it declines. */
import assert from "node:assert/strict";
import { encodeChange } from "@mycnet/protocols/sessions";
import { isNotOwner } from "../../../../core/mod.ts";
import { lineageAfterLoss } from "../../../shared/shards/lineage.ts";
import { encodeBulk, encodeWithDifferences, repairStateRow } from "../store/mod.ts";
import { restoreRow } from "../term/restore_state.ts";
import { PreparedStore } from "../transactions/prepared_store.ts";
import { ConfirmedCopy, CopyReader } from "./copy_reader.ts";

const rowOf = (key: string, bytes = 1) => ({ key, value: new Uint8Array(bytes), due: 0 });
const changeOf = (...rows) => encodeChange({ time: 0, rows }).slice();
const closed = restoreRow({ run: 1, phase: "closed", isPaused: false });

/** Returns a reader whose rows, like a real copy's, show applied changes only after `catchUp`. */
function newReader(layout?) {
  const rows = new Map();
  const watches = [];
  const applied = [];
  const copy = {
    get: (key) => rows.get(key),
    watchRows(matches) {
      watches.push({ hasChanged: true, matches });
      return watches.at(-1);
    },
    catchUp() {
      for (const { key, value } of applied.splice(0)) {
        rows.set(key, value);
        for (const watch of watches) watch.hasChanged ||= watch.matches(key);
      }
    },
  };
  const local = { id: 1, lineage: 7, confirm: () => true };
  const apply = (...changed) => applied.push(...changed);
  return { reader: new CopyReader(3, copy, local, layout), local, apply };
}

/** Returns for each entry whether a read of the row `sa` waits for it. */
function waitsFor(...entries: Uint8Array[]): boolean[] {
  const { reader, local } = newReader();
  local.confirm = (matters) => entries.map(matters);
  return reader.confirmRow("sa");
}

Deno.test("a read of one row waits for changes of that row and of the runtime's rows", () => {
  const entries = [changeOf(rowOf("sa")), changeOf(closed), changeOf(rowOf("sb"))];
  assert.deepEqual(waitsFor(...entries, new Uint8Array(0)), [true, true, false, false]);
});

Deno.test("a read of one row waits for entries that would be slow to inspect", () => {
  const large = rowOf(`"b"`, 20 * 1024);
  assert.deepEqual(waitsFor(encodeBulk([rowOf("sb")])), [true]);
  assert.deepEqual(waitsFor(changeOf(large), changeOf(large)), [false, true]);
});

Deno.test("a read waits for a difference only if that changes its row", () => {
  const large = rowOf(`"b"`, 20 * 1024);
  const entry = encodeWithDifferences({ time: 0, rows: [large] }, () => large.value);
  const { reader, local } = newReader();
  local.confirm = (matters) => matters(entry);
  assert.ok(entry.length < 1024);
  assert.deepEqual([reader.confirmRow(`"a"`), reader.confirmRow(`"b"`)], [false, true]);
});

Deno.test("a copy declines once it has been replaced or closed", () => {
  const { reader, apply } = newReader();
  assert.deepEqual([reader.canRead(1), reader.canRead(2)], [true, false]);
  apply(closed);
  assert.equal(reader.canRead(1), false);
});

Deno.test("a shard that resharding has made declines until it is opened", () => {
  const { reader, apply } = newReader({ generation: 2 });
  assert.equal(reader.canRead(1), false);
  apply(restoreRow({ run: 0, phase: "open", isPaused: false }));
  assert.equal(reader.canRead(1), true);
});

Deno.test("after an accepted loss a copy declines until the repair of that history is done", () => {
  const { reader, local, apply } = newReader();
  const canReadAfter = (lineage, isDone) => {
    apply(repairStateRow({ lineage, isDone, wasEmpty: false }));
    return reader.canRead(1);
  };
  assert.equal(canReadAfter(7, true), true);
  local.lineage = lineageAfterLoss(8);
  assert.equal(reader.canRead(1), false);
  assert.equal(canReadAfter(local.lineage, false), false);
  assert.equal(canReadAfter(local.lineage, true), true);
});

Deno.test("a copy declines only the rows that a prepared transaction changes", () => {
  const { reader, apply } = newReader();
  const term = { append: ({ rows }) => apply(...rows), write: (rows) => apply(...rows) };
  const work = { id: "1", xid: "x", coordinator: "a", keys: ["a"], notices: [] };
  new PreparedStore(term, { wallTime: () => 0 }).prepare({ ...work, rows: [rowOf("sa")] });
  assert.deepEqual([reader.canRead(1, "sa"), reader.canRead(1, "sb")], [false, true]);
  assert.deepEqual(reader.prepared.map((it) => it.id), ["1"]);
});

Deno.test("a derived value is computed again only for a change of its rows or of the copy", () => {
  const { reader, local, apply } = newReader();
  let computed = 0;
  const value = reader.derived((key) => key === "sa", () => ++computed);
  const valueAfter = (row) => {
    apply(row);
    reader.canRead(local.id);
    return value();
  };
  assert.deepEqual([value(), valueAfter(rowOf("sb")), valueAfter(rowOf("sa"))], [1, 1, 2]);
  local.id = 2;
  assert.equal(value(), 3);
});

Deno.test("a request goes to the primary if any copy is unconfirmed, or is replaced meanwhile", async () => {
  const first = newReader();
  const second = newReader();
  const confirmBoth = () => ConfirmedCopy.all([first.reader, second.reader]);
  const isDeclined = (error) => isNotOwner(error.details) && /shard 3 /.test(error.message);
  assert.deepEqual((await confirmBoth()).map((it) => it.reader), [first.reader, second.reader]);
  second.local.confirm = () => Promise.resolve(false);
  await assert.rejects(confirmBoth(), isDeclined);
  second.local.confirm = () => Promise.resolve(true);
  const confirming = confirmBoth();
  first.local.id = 2;
  await assert.rejects(confirming, isDeclined);
});
