import assert from "node:assert/strict";
import fc from "fast-check";
import { type TableChange, TableHistory } from "./mod.ts";
import { put, Writer } from "../../tests/doubles/protocols/coordination.ts";

/** All that a history tells of a table; undefined if it has forgotten some. */
function since(history: TableHistory, revision: number, table: string): TableChange[] | undefined {
  const next = history.after(revision, new Set([table]));
  if (next === undefined) return undefined;
  return next.revision === revision
    ? []
    : [...next.changes, ...since(history, next.revision, table)!];
}

Deno.test("who was away hears of each change since, as long as all are remembered", () => {
  const writer = new Writer();
  const history = new TableHistory(writer.state.revision, 100_000);
  const revisions = Array.from({ length: 2000 }, (_, i) => {
    const { change } = writer.put("t", "k", String(i));
    history.add(change!);
    return change!.revision;
  });
  const last = revisions.at(-1)!;
  assert.deepEqual(since(history, last, "t"), []);
  const oldest = revisions.find((it) => history.after(it, new Set(["t"])) !== undefined)!;
  assert.ok(last - oldest > 300 && last - oldest < 500, `${last - oldest}`);
  assert.equal(since(history, oldest, "t")!.length, last - oldest);
  assert.equal(history.after(oldest - 1, new Set(["t"])), undefined);
  assert.deepEqual(history.after(oldest, new Set(["quiet"])), { revision: last, changes: [] });
});

Deno.test("the changes of one table are told whole, in order and as they were, from any revision", () => {
  const write = fc.record({
    table: fc.constantFrom("a", "b", "c"),
    text: fc.option(fc.string()),
    bound: fc.boolean(),
  });
  fc.assert(fc.property(fc.array(fc.array(write), { minLength: 20 }), fc.nat(20), (all, from) => {
    const writer = new Writer();
    const history = new TableHistory(0, 200_000);
    const expected: TableChange[] = [];
    for (const writes of all) {
      const then = writes.map(({ table, text, bound }, i) =>
        text === null ? { table, key: `${i}` } : put(table, `${i}`, text, bound)
      );
      const { change } = writer.commit({ then });
      if (change === undefined) continue;
      history.add(change);
      const entries = change.entries.filter((it) => it.table === "a");
      if (change.revision > from && entries.length > 0) expected.push({ ...change, entries });
    }
    assert.deepEqual(since(history, from, "a"), expected);
  }));
});

Deno.test("a change that is larger than the whole history is forgotten, with all before it", () => {
  const writer = new Writer();
  const history = new TableHistory(0, 1000);
  const changes = ["", "x".repeat(2000), ""].map((it) => writer.put("t", "k", it).change!);
  for (const it of changes) history.add(it);
  assert.equal(history.after(changes[0].revision, new Set(["t"])), undefined);
  assert.deepEqual(since(history, changes[1].revision, "t"), [changes[2]]);
});
