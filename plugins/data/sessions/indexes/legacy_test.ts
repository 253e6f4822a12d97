import assert from "node:assert/strict";
import { decode, encode } from "@mycnet/protocols/codec";
import { Catalog } from "./catalog.ts";
import { catalogRow } from "./rows.ts";

const level = { stateVersion: 2, defaulted: [] };
const spec = { signature: "s", name: "byEmail", on: ["email"], unique: true, ...level };

/** Returns a shard with an index of format 5, and a function that opens its catalog. */
function shardWith(fields: object, marks: readonly string[] = []) {
  const index = { spec, id: "abcdef", filled: level, round: "r", hasAllClaims: true, ...fields };
  const rows = new Map(marks.map((it) => [`xabcdef${it}`, Uint8Array.of(1)]));
  rows.set(catalogRow, encode({ version: 1, lineage: 0, indexes: [index] }));
  const term = {
    primary: { shard: 0, lineage: 0 },
    read: (key) => rows.get(key),
    write: (writes) => writes.forEach(({ key, value }) => rows.set(key, value)),
    isEmpty: ({ after, before }) => !rows.keys().some((it) => it > after && it < before),
  };
  return { rows, open: () => new Catalog({}, term, () => "secret") };
}

Deno.test("an index whose migration had ended keeps answering, and keeps its claims", () => {
  const [{ projections: [first] }] = shardWith({}).open().active;
  assert.deepEqual([first.phase, first.confirmedRound], ["claimed", "r"]);
});

Deno.test("a half migrated index reads all its sessions again", () => {
  const shards = [
    shardWith({}, ["o0000000000000001 k"]),
    shardWith({}, ["f k"]),
    shardWith({ filled: { stateVersion: 1, defaulted: [] } }),
    shardWith({ filled: undefined }),
  ];
  for (const shard of shards) {
    const [{ projections: [first] }] = shard.open().active;
    assert.deepEqual([first.phase, first.confirmedRound], ["filling", undefined]);
  }
});

Deno.test("installing stores the conversion, which then no longer depends on the marks", () => {
  const { rows, open } = shardWith({ migrations: 3, awaitsMigration: true }, ["f k"]);
  const catalog = open();
  assert.equal(catalog.hasUnsavedConversion, true);
  catalog.install([]);
  assert.equal(catalog.hasUnsavedConversion, false);
  const { version, indexes: [stored] } = decode(rows.get(catalogRow));
  assert.deepEqual([version, stored.migrations], [3, 3]);
  rows.delete("xabcdeff k");
  assert.equal(open().active[0].projections[0].phase, "filling");
});
