/** Prepared transactions and decisions must survive a failover. */
import assert from "node:assert/strict";
import { decode, encode } from "@mycnet/protocols/codec";
import { eventFloor, eventFloorRow, recordRow } from "@mycnet/protocols/sessions";
import { FakeShard } from "../../../../tests/doubles/shard.ts";
import { rowOf, workOf } from "./fakes.ts";
import { PreparedStore, readPreparedWork, slotRows } from "./prepared_store.ts";

const headerRow = "t";
const receipt = { client: "c", sequence: 1, acknowledged: 0, expires: 1, result: encode(true) };

/** Commits what was appended, and returns the store of the next term with the work that it finds. */
async function nextTerm(shard: FakeShard, { needsRepair = false } = {}) {
  await shard.term.answer(null);
  shard.failOver();
  shard.term.needsRepair = needsRepair;
  const store = new PreparedStore(shard.term, shard.host);
  const found = store.load()?.toSorted((a, b) => a.id.localeCompare(b.id));
  return { store, found };
}

function commit(store: PreparedStore, id: string, fields = {}): void {
  const work = workOf(id, fields);
  store.prepare(work);
  store.commit(work, undefined);
}

function loseHeader(shard: FakeShard): void {
  shard.term.write([{ key: headerRow, value: undefined, due: 0 }]);
}

Deno.test("the next term finds prepared work as it was stored, and decisions apart", async () => {
  await using shard = await FakeShard.open();
  const { store, found: none } = await nextTerm(shard);
  assert.equal(none, undefined);
  assert.deepEqual(readPreparedWork(shard.term.read), []);
  const plain = workOf("a", { keys: ["k"], rows: [rowOf("k", 1)] });
  const caused = workOf("b", { cause: { kind: "transaction", id: "b" } });
  const decision = workOf("c", { others: ["other"] });
  store.prepare(plain);
  store.prepare(caused);
  store.decide([], decision, receipt, () => {});
  const next = await nextTerm(shard);
  assert.deepEqual(next.found, [plain, caused]);
  assert.deepEqual([...next.store.decisions.values()], [decision]);
  assert.deepEqual(readPreparedWork(shard.term.read), [plain, caused]);
});

Deno.test("work that a later term ends or adds leaves all other work as it is", async () => {
  await using shard = await FakeShard.open();
  const { store: first } = await nextTerm(shard);
  for (const id of ["a", "b", "c"]) first.prepare(workOf(id));
  first.abort("b");
  const { store } = await nextTerm(shard);
  store.abort("c");
  for (const id of ["d", "e", "f"]) store.prepare(workOf(id));
  const { found } = await nextTerm(shard);
  assert.deepEqual(found?.map((it) => it.id), ["a", "d", "e", "f"]);
  const slots = (decode(shard.term.read(headerRow)!) as number[])[1];
  assert.equal(slots, 4, "every term reads all slots, so free ones must be used again");
});

Deno.test("a decision is deleted once, and an unknown one costs no entry", async () => {
  await using shard = await FakeShard.open();
  const { store } = await nextTerm(shard);
  store.decide([rowOf("k", 1)], workOf("a", { others: ["other"] }), receipt, () => {});
  store.forget(["a", "a"]);
  store.forget(["a", "unknown"]);
  assert.equal(shard.appended, 2);
  assert.equal((await nextTerm(shard)).store.decisions.size, 0);
  assert.equal(decode(shard.term.read(recordRow("k"))!), 1);
});

Deno.test("the latest 256 commits are remembered across terms", async () => {
  await using shard = await FakeShard.open();
  const { store: first } = await nextTerm(shard);
  for (let id = 0; id < 200; id++) commit(first, `${id}`);
  const { store } = await nextTerm(shard);
  for (let id = 200; id < 260; id++) commit(store, `${id}`);
  const remembered = ["3", "4", "199", "259", "never"].filter((it) => store.hasCommitted(it));
  assert.deepEqual(remembered, ["4", "199", "259"]);
});

Deno.test("a commit that a shard has decided displaces no evidence of others", async () => {
  await using shard = await FakeShard.open();
  const { store } = await nextTerm(shard);
  commit(store, "a", { xid: "mycnet:c:a:0=shard:n:", rows: [rowOf("k", 1)] });
  assert.equal(decode(shard.term.read(recordRow("k"))!), 1);
  assert.equal(store.hasCommitted("a"), false);
});

Deno.test("a commit never lowers the event floor", async () => {
  await using shard = await FakeShard.open();
  const { store } = await nextTerm(shard);
  const floors = [5, 3, 8].map((floor) => {
    commit(store, `${floor}`, { rows: [{ key: eventFloorRow, value: encode(floor), due: 0 }] });
    return eventFloor(shard.term.read);
  });
  assert.deepEqual(floors, [5, 5, 8]);
});

Deno.test("the header is stored once, and is known to be committed", async () => {
  await using shard = await FakeShard.open();
  const { store } = await nextTerm(shard);
  store.create();
  store.create();
  assert.equal(store.isCreating, true);
  const next = await nextTerm(shard);
  assert.equal(store.isCreating, false);
  assert.deepEqual(next.found, []);
  next.store.create();
  assert.equal(shard.appended, 1);
});

Deno.test("a repair finds prepared work and past commits without their header", async () => {
  await using shard = await FakeShard.open();
  const { store } = await nextTerm(shard);
  store.prepare(workOf("a"));
  store.prepare(workOf("b"));
  commit(store, "committed");
  loseHeader(shard);
  const repairing = await nextTerm(shard, { needsRepair: true });
  assert.deepEqual(repairing.found, [workOf("a"), workOf("b")]);
  repairing.store.restoreHeader();
  const repaired = await nextTerm(shard);
  assert.deepEqual(repaired.found, repairing.found);
  assert.ok(repaired.store.hasCommitted("committed"));
});

Deno.test("a repair gives no header to a shard without transactions", async () => {
  await using shard = await FakeShard.open();
  const { store, found } = await nextTerm(shard, { needsRepair: true });
  store.restoreHeader();
  assert.equal(found, undefined);
  assert.ok(shard.term.read(headerRow) === undefined && shard.term.isEmpty(slotRows));
});

Deno.test("prepared work in a newer format is refused", async () => {
  await using shard = await FakeShard.open();
  shard.term.write([{ key: headerRow, value: encode([99, 0, 0]), due: 0 }]);
  assert.throws(() => readPreparedWork(shard.term.read), { code: "format_too_new" });
  await assert.rejects(nextTerm(shard), { code: "format_too_new" });
});
