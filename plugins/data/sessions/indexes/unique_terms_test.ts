import assert from "node:assert/strict";
import { isPending } from "../../../../tests/doubles/pending.ts";
import { FakeShard } from "../../../../tests/doubles/shard.ts";
import { idOf } from "../../shards/transactions/fakes.ts";
import { ada, ClaimingShard, index, spec } from "./claim_fakes.ts";
import { newProjection } from "./projections.ts";
import type { Claimant } from "./requests.ts";

const wanted = { spec, term: ada };
const lower: Claimant = { shard: 0 };
const higher: Claimant = { shard: 2 };
const passive: Claimant = { shard: 0, isPassive: true };
const older = idOf(1);
const own = idOf(2);
const younger = idOf(3);

const open = () => FakeShard.open({ number: 1 });

Deno.test("an attempt has its terms until it ends, and then frees no other's", async () => {
  await using shard = await open();
  const { unique } = new ClaimingShard(shard.term);
  const first = unique.start("a", [wanted]);
  assert.equal(unique.attemptAt(wanted)?.key, "a");
  assert.ok(await isPending(first.ended));
  first[Symbol.dispose]();
  await first.ended;
  assert.equal(unique.isPending(index, ada), false);
  using second = unique.start("b", [wanted]);
  first[Symbol.dispose]();
  assert.equal(unique.attemptAt(wanted), second);
});

Deno.test("an attempt yields only to a change of a lower shard, and then starts again", async () => {
  await using shard = await open();
  const { unique } = new ClaimingShard(shard.term);
  assert.equal(unique.answer(index, ada, higher), "free");
  using attempt = unique.start("a", [wanted]);
  assert.equal(unique.answer(index, ada, higher), "busy");
  assert.equal(unique.answer(index, ada, passive), "busy");
  assert.equal(attempt.state, "asking");
  assert.equal(unique.answer(index, ada, lower), "free");
  assert.equal(attempt.state, "overtaken");
  assert.equal(unique.answer(index, ada, higher), "free");
});

Deno.test("a granted attempt yields to nobody, and starts again if claims may be lost", async () => {
  await using shard = await open();
  const { unique } = new ClaimingShard(shard.term);
  using attempt = unique.start("a", [wanted]);
  attempt.state = "granted";
  assert.equal(unique.answer(index, ada, lower), "busy");
  unique.overtakeAll();
  assert.equal(attempt.state, "overtaken");
});

Deno.test("a term is taken for all sessions but the one that has it", async () => {
  await using shard = await open();
  const it = new ClaimingShard(shard.term);
  it.hold("a", [ada]);
  assert.equal(it.unique.answer(index, ada, lower), "taken");
  assert.equal(it.unique.holding(index, ada, lower, "a"), "free");
});

Deno.test("a shard whose backfill has not ended lets no change have a term", async () => {
  await using shard = await open();
  const { unique } = new ClaimingShard(shard.term);
  const filling = { ...index, filled: undefined };
  assert.equal(unique.answer(filling, ada, lower), "busy");
  assert.equal(unique.answer(filling, ada, passive), "free");
});

Deno.test("a term that a transaction gives up is free only for that transaction", async () => {
  await using shard = await open();
  const it = new ClaimingShard(shard.term);
  it.hold("a", [ada]);
  it.stage(own, "a", "renamed");
  assert.equal(it.unique.answer(index, ada, { ...lower, transaction: own }), "free");
  assert.equal(it.unique.answer(index, ada, lower), "taken");
  it.staged.length = 0;
  it.stage(own, "a", "renamed", true);
  assert.equal(it.unique.answer(index, ada, lower), "busy");
});

Deno.test("a staged term goes to plain calls and older transactions, until its prepare", async () => {
  await using shard = await open();
  const cases = [
    [lower, false, "free", [own]],
    [{ ...lower, transaction: older }, false, "free", [own]],
    [{ ...lower, transaction: own }, false, "taken", []],
    [{ ...lower, transaction: younger }, false, "busy", []],
    [passive, false, "busy", []],
    [lower, true, "busy", []],
  ] as const;
  for (const [claimant, isPrepared, holding, wounded] of cases) {
    const it = new ClaimingShard(shard.term);
    it.stage(own, "a", "ada", isPrepared);
    assert.deepEqual([it.unique.answer(index, ada, claimant), it.wounded], [holding, wounded]);
  }
});

Deno.test("a transaction may change a session again that has got a term in it", async () => {
  await using shard = await open();
  const it = new ClaimingShard(shard.term);
  it.stage(own, "a", "ada");
  assert.equal(it.unique.holding(index, ada, { shard: 1, transaction: own }, "a"), "free");
});

Deno.test("a term that newer code no longer sees stops old changes, but is no duplicate", async () => {
  await using shard = await open();
  const it = new ClaimingShard(shard.term);
  const level = { stateVersion: 2, defaulted: [] };
  const migrated = { ...index, projections: [newProjection(1, level, true)] };
  it.hold("a", [ada], [{ projection: 1, terms: ["converted"], order: "" }]);
  assert.equal(it.unique.answer(migrated, ada, lower), "taken");
  assert.equal(it.unique.answer(migrated, "converted", lower), "taken");
  assert.equal(it.unique.answer(migrated, ada, { ...lower, level }), "free");
  assert.equal(it.unique.answer(migrated, ada, passive), "free");
});

Deno.test("a claim gets the strongest answer of the other claimants", async () => {
  await using shard = await open();
  const { unique, hosts, rivals } = new ClaimingShard(shard.term);
  for (const [rival, holding] of [[0, "free"], [2, "busy"], [3, "taken"]] as const) {
    rivals.set(rival, holding);
    assert.deepEqual(await unique.claim(hosts, spec, [ada], { shard: 1 }), [holding]);
  }
});
