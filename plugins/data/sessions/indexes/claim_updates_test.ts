import assert from "node:assert/strict";
import { encode } from "@mycnet/protocols/codec";
import { isPending } from "../../../../tests/doubles/pending.ts";
import { FakeShard } from "../../../../tests/doubles/shard.ts";
import { ada, ClaimingShard, index, spec } from "./claim_fakes.ts";
import { claimFound, termInRow, updateClaims } from "./claim_updates.ts";
import { newProjection } from "./projections.ts";
import { termRow, writeOf } from "./rows.ts";

/** Returns a shard that has to look at the term `ada`. */
function withTodo(shard: FakeShard) {
  const { term } = shard;
  const it = new ClaimingShard(term);
  const rowOf = (kind: "todo" | "duplicate") => termRow(index, kind, ada);
  const addTodo = (stamp: number) => term.write([writeOf(rowOf("todo"), encode([ada, stamp]))]);
  addTodo(1);
  const row = { key: rowOf("todo"), value: encode([ada, 1]), due: 0 };
  return {
    it,
    addTodo,
    update: (of = index) => updateClaims(it.indexes, it.unique, it.hosts, of, [row]),
    /** Returns the kinds of row that name the term. */
    marks: () =>
      (["todo", "duplicate"] as const).filter((kind) => {
        const value = term.read(rowOf(kind));
        return value !== undefined && termInRow({ ...row, value }) === ada;
      }),
  };
}

Deno.test("a backfill looks again only at terms that it finds twice or claimed", async () => {
  await using shard = await FakeShard.open();
  const { indexes, unique, hosts, rivals, sent } = new ClaimingShard(shard.term);
  indexes.addTodo = (_, term, rows) => void rows.push(writeOf(term, undefined));
  const todosOf = async (...found: string[]) =>
    (await claimFound(indexes, unique, hosts, index, found)).map((it) => it.key);
  assert.deepEqual(await todosOf("once", "twice", "twice"), ["twice"]);
  assert.deepEqual(sent, ["claim once", "claim twice"]);
  rivals.set(1, "free");
  assert.deepEqual(await todosOf("claimed"), ["claimed"]);
});

Deno.test("a term is released only once the change that gave it up is committed", async () => {
  await using shard = await FakeShard.open();
  shard.stall();
  const { it, update, marks } = withTodo(shard);
  const updating = update();
  assert.ok(await isPending(updating));
  assert.deepEqual(it.sent, []);
  shard.resume();
  assert.equal(await updating, true);
  assert.deepEqual([it.sent, marks()], [[`release ${ada}`], []]);
});

Deno.test("a term is a duplicate for as long as another shard has it too", async () => {
  await using shard = await FakeShard.open();
  const { it, update, marks } = withTodo(shard);
  it.hold("a", [ada]);
  it.rivals.set(1, "taken");
  assert.equal(await update(), true);
  assert.deepEqual([it.sent, marks()], [[`claim ${ada}`], ["duplicate"]]);
  const { appended } = shard;
  assert.equal(await update(), true);
  assert.equal(shard.appended, appended, "a known duplicate costs no entry");
  it.rivals.set(1, "free");
  await update();
  assert.deepEqual(marks(), []);
});

Deno.test("two sessions of one shard are duplicates, if the newest code sees both", async () => {
  await using shard = await FakeShard.open();
  const { it, update, marks } = withTodo(shard);
  const converted = [{ projection: 1, terms: [], order: "" }];
  it.hold("a", [ada], converted);
  it.hold("b", [ada], converted);
  await update();
  assert.deepEqual(marks(), ["duplicate"]);
  it.rivals.set(1, "taken");
  const level = { stateVersion: 2, defaulted: [] };
  await update({ ...index, projections: [newProjection(1, level, true)] });
  assert.deepEqual(marks(), []);
});

Deno.test("a term that a session is trying to get stays claimed and to do", async () => {
  await using shard = await FakeShard.open();
  const { it, update, marks } = withTodo(shard);
  using _attempt = it.unique.start("a", [{ spec, term: ada }]);
  assert.equal(await update(), false);
  assert.deepEqual([it.sent, marks()], [[], ["todo"]]);
});

Deno.test("a term that changes during its update stays to do", async () => {
  await using shard = await FakeShard.open();
  const { addTodo, update, marks } = withTodo(shard);
  const updating = update();
  addTodo(2);
  assert.equal(await updating, false);
  assert.deepEqual(marks(), ["todo"]);
});

Deno.test("an update writes nothing for an index that was dropped meanwhile", async () => {
  await using shard = await FakeShard.open();
  const { it, update, marks } = withTodo(shard);
  const updating = update();
  it.catalog.active = [];
  await updating;
  assert.deepEqual(marks(), ["todo"]);
});
