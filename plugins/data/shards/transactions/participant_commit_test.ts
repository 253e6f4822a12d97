/** A branch from its prepare or decision on, and its recovery. */
import assert from "node:assert/strict";
import { TestParticipant, type TestTransaction } from "../../../../tests/doubles/participant.ts";
import { isPending } from "../../../../tests/doubles/pending.ts";
import { lineageAfterLoss } from "../../../shared/shards/lineage.ts";
import { rowOf } from "./fakes.ts";
import { isAborted, isBranchLost } from "./wire.ts";

const others = ["session/things/1"];
const layout = { generation: 1, shards: 2, partitioned: false };
const nothing = { prepared: [], decided: [] };

async function written(it: TestParticipant, key = "k", age = 5): Promise<TestTransaction> {
  const tx = it.begin(age);
  await tx.write(key);
  return tx;
}

async function prepared(it: TestParticipant, key?: string, age?: number): Promise<TestTransaction> {
  const tx = await written(it, key, age);
  await tx.send("prepare");
  return tx;
}

/** Has a new shard inherit from the lineage "old", and opens it. */
function replaceOldShard({ shard: { term } }: TestParticipant): void {
  for (const part of term.parts) part.inherit?.(() => [["old"]]);
  term.setRestore({ phase: "open", resharding: undefined });
}

for (const steps of [["decide"], ["prepare", "prepare", "commit", "commit"]] as const) {
  Deno.test(`${steps.at(-1)} applies a branch once, with its events and its cause`, async () => {
    await using it = await TestParticipant.open();
    const { term } = it.shard;
    const cause = { kind: "transaction", id: "the cause" } as const;
    const tx = it.begin(1);
    await tx.call(
      "a",
      () => ({
        rows: [rowOf("a", 1)],
        notice: { key: "a", lastEvent: 1, events: [], deleted: false },
        cause,
      }),
    )();
    await tx.call("b", (staging) => {
      assert.equal(staging.cause, cause);
      return { notice: { key: "b", lastEvent: 1, events: [], deleted: true } };
    })();
    for (const verb of steps) assert.equal(await tx.send(verb), true);
    assert.deepEqual([it.valueOf("a"), it.counters.changes], [1, 1]);
    assert.deepEqual(it.notified, ["publish a", "publish b", "end b"]);
    assert.deepEqual(it.participant.transactionIds(), nothing);
    assert.deepEqual([...it.participant.staged()], []);
    assert.equal(
      await isPending(Promise.all([term.locks.idle(), it.participant.outcomes.all()])),
      false,
    );
    assert.equal(term.deadlines.size, 0);
  });
}

Deno.test("an abort discards prepared work for good, and says if the locks were held", async () => {
  await using it = await TestParticipant.open();
  const tx = await prepared(it);
  assert.equal(await tx.send("abort"), true);
  assert.equal(await tx.send("abort"), false);
  it.failOver();
  assert.deepEqual([it.valueOf("k"), it.counters.changes], [undefined, 0]);
  assert.deepEqual(it.participant.transactionIds(), nothing);
});

Deno.test("the next primary keeps calls and reads waiting for prepared work", async () => {
  await using it = await TestParticipant.open();
  const tx = await prepared(it);
  const waiting = [it.participant.outcomes.of("k"), it.shard.term.locks.acquire("k")];
  assert.ok(await isPending(Promise.race(waiting)));
  it.failOver();
  assert.equal(await isPending(Promise.all(waiting)), false, "the old primary lets them go");
  const inherited = [it.participant.outcomes.of("k"), it.begin(1).write("k", 2)];
  assert.ok(await isPending(Promise.race(inherited)));
  await tx.send("commit");
  await Promise.all(inherited);
  assert.equal(it.valueOf("k"), 1);
});

Deno.test("a branch is not prepared with a foreign xid, an unknown call or lost locks", async () => {
  await using it = await TestParticipant.open();
  const tx = await written(it);
  const invalid = { code: "invalid_argument" };
  await assert.rejects(tx.send("prepare", [], { xid: it.begin(9).xid }), invalid);
  await assert.rejects(tx.send("prepare", [], { previous: 2 }), isBranchLost);
  await assert.rejects(tx.send("commit"), { ...invalid, message: /is not prepared/ });
  it.failOver();
  await assert.rejects(tx.send("prepare"), isBranchLost);
});

Deno.test("a shard that prepares without any call takes part in recovery from then on", async () => {
  await using it = await TestParticipant.open();
  assert.equal(await it.begin(1).send("prepare"), true);
  assert.equal(it.recovery.registered.size, 1);
  it.failOver();
  assert.equal(it.recovery.registered.size, 1);
});

Deno.test("staged work says whether it is prepared", async () => {
  await using it = await TestParticipant.open();
  const first = await written(it, "a", 1);
  const second = await prepared(it, "b", 2);
  const staged = [...it.participant.staged()].map((it) => [it.id, it.isPrepared, [...it.rows]]);
  assert.deepEqual(staged, [[first.id, false, [rowOf("a", 1)]], [second.id, true, [
    rowOf("b", 1),
  ]]]);
});

Deno.test("a repair's changes to prepared work commit, in this term or the next", async () => {
  await using it = await TestParticipant.open();
  const first = await prepared(it, "a", 1);
  const second = await prepared(it, "b", 2);
  const { appended } = it.shard;
  it.participant.amend(it.begin(3).id, () => assert.fail("it is not prepared"));
  it.participant.amend(first.id, (rows) => [...rows]);
  assert.equal(it.shard.appended, appended);
  it.participant.amend(first.id, () => [rowOf("a", "repaired")]);
  it.participant.amend(second.id, () => [rowOf("b", "repaired")]);
  await first.send("commit");
  it.failOver();
  await second.send("commit");
  assert.deepEqual([it.valueOf("a"), it.valueOf("b")], ["repaired", "repaired"]);
});

Deno.test("a repair keeps prepared work whose header was lost", async () => {
  await using it = await TestParticipant.open();
  const tx = await prepared(it);
  it.shard.term.write([{ key: "t", value: undefined, due: 0 }]);
  await it.shard.term.answer(null);
  it.failOver(lineageAfterLoss(1));
  it.participant.restoreHeader();
  await it.shard.term.answer(null);
  it.failOver();
  assert.deepEqual(it.participant.transactionIds().prepared, [tx.id]);
});

Deno.test("a transaction that only reads appends no decision", async () => {
  await using it = await TestParticipant.open();
  const tx = it.begin(1);
  await tx.call("k")();
  const { appended } = it.shard;
  assert.equal(await tx.send("decide"), true);
  assert.equal(await it.begin(2).send("decide"), true);
  assert.deepEqual([it.shard.appended, it.counters.changes], [appended, 0]);
});

Deno.test("a decision stays until its own coordinator deletes it", async () => {
  await using it = await TestParticipant.open();
  const tx = await written(it);
  await tx.send("decide", others);
  await tx.send("forget", [tx.id], { caller: "other" });
  assert.deepEqual(await it.recoverable.decisionOf(tx.xid, true), others);
  await tx.send("forget", [tx.id]);
  assert.deepEqual(it.participant.transactionIds(), nothing);
});

Deno.test("a refused decision is a certain abort, which no duplicate can commit", async () => {
  await using it = await TestParticipant.open();
  const decide = (await written(it)).step("decide", others);
  it.shard.isRefusing = true;
  await assert.rejects(decide(), isAborted);
  it.shard.isRefusing = false;
  await assert.rejects(decide(), isBranchLost);
  const foreign = { xid: it.begin(9).xid };
  await assert.rejects((await written(it, "k", 6)).send("decide", others, foreign), /not an xid/);
  await assert.rejects(
    (await written(it, "k", 7)).send("decide", [], { previous: 2 }),
    isBranchLost,
  );
  assert.equal(it.valueOf("k"), undefined);
});

Deno.test("a repeated decision tells a commit from an abort, unless data was lost", async () => {
  await using it = await TestParticipant.open();
  const committed = (await written(it, "a", 1)).step("decide");
  const aborted = (await written(it, "b", 2)).step("decide");
  await committed();
  it.failOver();
  assert.equal(await committed(), true);
  it.shard.stall();
  const answer = aborted();
  assert.ok(await isPending(answer), "a later term may have committed it");
  it.shard.resume();
  await assert.rejects(answer, isBranchLost);
  it.failOver(lineageAfterLoss(1));
  await assert.rejects(aborted(), { code: "answer_gone" });
});

Deno.test("recovery aborts an undecided branch only when it asks for that", async () => {
  await using it = await TestParticipant.open();
  const tx = await written(it);
  assert.equal(await it.recoverable.decisionOf(tx.xid, false), undefined);
  assert.equal(await it.recoverable.decisionOf(tx.xid, true), "aborted");
  await assert.rejects(tx.send("decide", others), isBranchLost);
  it.failOver(lineageAfterLoss(1));
  assert.equal(await it.recoverable.decisionOf(tx.xid, true), undefined);
});

Deno.test("recovery ends prepared work and decisions, and waits for the log", async () => {
  await using it = await TestParticipant.open();
  const committed = await prepared(it, "a", 1);
  const aborted = await prepared(it, "b", 2);
  const decided = await written(it, "c", 3);
  await decided.send("decide", others);
  const { recoverable } = it;
  await recoverable.abort(aborted.xid);
  await recoverable.abort(decided.xid);
  assert.deepEqual(await recoverable.listPrepared(), [committed.xid, decided.xid]);
  it.shard.stall();
  const commits = [recoverable.commit(committed.xid), recoverable.commit(decided.xid)];
  assert.ok(await isPending(Promise.race(commits)));
  it.shard.resume();
  await Promise.all(commits);
  assert.deepEqual(await recoverable.listPrepared(), []);
  assert.deepEqual([it.valueOf("a"), it.valueOf("b")], [1, undefined]);
  it.failOver();
  await assert.rejects(async () => await recoverable.commit(committed.xid), {
    code: "unavailable",
  });
});

Deno.test("a shard is registered for recovery once, from its first transaction on", async () => {
  await using it = await TestParticipant.open();
  const { recovery } = it;
  const counts = () => [recovery.registrations, recovery.registered.size, recovery.subscriptions];
  assert.deepEqual(counts(), [0, 0, 0]);
  it.failOver();
  assert.deepEqual(counts(), [1, 0, 0], "a failover has recovery look once");
  await written(it, "a", 1);
  await written(it, "b", 2);
  assert.deepEqual(counts(), [2, 1, 1]);
  it.failOver();
  assert.deepEqual(counts(), [3, 1, 1]);
  it.stop.abort();
  it.failOver();
  assert.deepEqual(counts(), [3, 0, 0]);
});

Deno.test("after the switch, the first new shard answers for the replaced ones", async () => {
  await using first = await TestParticipant.open({ layout });
  await using second = await TestParticipant.open({ layout, number: 1 });
  first.failOver();
  assert.equal(first.recovery.registrations, 0, "an old shard has its name until the switch");
  replaceOldShard(first);
  replaceOldShard(second);
  assert.equal(first.recoverable.hasReplaced?.("old"), true);
  assert.equal(second.recovery.registrations, 0);
});
