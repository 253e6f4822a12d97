import assert from "node:assert/strict";
import { type DecidingBranch, MycnetError } from "../../../core/mod.ts";
import { FakeGroup } from "../../../tests/doubles/coordination.ts";
import { fakeHost } from "../../../tests/doubles/kernel.ts";
import { isPending } from "../../../tests/doubles/pending.ts";
import type { Branch } from "./attempt.ts";
import { completionMs, repeatRemedy, TwoPhaseCommit } from "./commit.ts";
import { workLost } from "./failover.ts";
import { attemptWith, database, hang, shard } from "./fakes.ts";
import { TransactionRecords } from "./records.ts";

const revertible = { receipt: "1", isRevertible: true };
const fail = () => Promise.reject(new MycnetError("unavailable", "it is down"));

function start(branches: Record<string, Branch>) {
  const host = fakeHost();
  const engine = new FakeGroup(fakeHost()).node("self");
  const records = new TransactionRecords(host, () => engine);
  const attempt = attemptWith(host, branches);
  const stop = new AbortController();
  const setup = { host, records, cluster: "c", self: "self", signal: stop.signal };
  return {
    host,
    engine,
    records,
    attempt,
    stop,
    commit: new TwoPhaseCommit(setup, attempt),
    async stored() {
      await records.flushed();
      return (await records.read(attempt.id)).records.get(attempt.id)?.record;
    },
    /** Deletes the record, as recovery does. */
    deleteRecord: async () => records.put(await records.history(), attempt.id, undefined),
    loseNextAnswer() {
      engine.beforeNextAnswer = () => {
        throw new MycnetError("no_quorum", "the answer was lost");
      };
    },
    /** Returns the result of some work that may take the whole time for a completion. */
    async inTime<T>(work: Promise<T>): Promise<T> {
      work.catch(() => {});
      await host.advance(completionMs + 500);
      assert.equal(await isPending(work), false);
      return await work;
    },
  };
}

async function prepared(branches: Record<string, Branch>) {
  const run = start(branches);
  await run.commit.prepare();
  return run;
}

async function decided(branches: Record<string, Branch>) {
  const run = await prepared(branches);
  assert.equal(await run.commit.decide(), true);
  return run;
}

Deno.test("a commit records each step, releases its branches, and leaves no record", async () => {
  const db = database();
  const { commit, stored } = await prepared({ db });
  assert.equal((await stored())?.state, "open");
  assert.equal(await commit.decide(), true);
  assert.equal((await stored())?.state, "committed");
  await commit.commit();
  assert.deepEqual(db.steps, ["prepare", "commit", "release"]);
  assert.equal(await stored(), undefined);
});

Deno.test("a prepare fails if one branch does", async () => {
  await assert.rejects(prepared({ a: database(), b: database({ prepare: fail }) }), /it is down/);
});

Deno.test("an attempt whose store was restored prepares nothing, and runs again", async () => {
  const db = database();
  const { commit, records, attempt } = start({ db });
  records.put = () => Promise.resolve(undefined);
  await assert.rejects(commit.prepare(), { code: "conflict" });
  assert.equal(attempt.failure?.isRetryable, true);
  assert.deepEqual(db.steps, []);
});

Deno.test("a node that may not write records tries again only if a shard can decide", async () => {
  for (const [branch, isRetryable] of [[shard(), true], [database(), undefined]] as const) {
    const { commit, records, attempt } = start({ branch });
    records.put = () => Promise.reject(new MycnetError("permission_denied", "no"));
    await assert.rejects(commit.prepare(), { code: "permission_denied" });
    assert.equal(attempt.failure?.isRetryable, isRetryable);
  }
});

Deno.test("a transaction that recovery has aborted is known not to have committed", async () => {
  const { commit, deleteRecord } = await prepared({ db: database() });
  await deleteRecord();
  assert.equal(await commit.decide(), false);
});

Deno.test("a decision whose answer was lost is found in the record", async () => {
  const { commit, loseNextAnswer, inTime } = await prepared({ db: database() });
  loseNextAnswer();
  assert.equal(await inTime(commit.decide()), true);
});

Deno.test("a decision whose answer and record are gone is unknown", async () => {
  const db = database();
  const { host, commit, loseNextAnswer, deleteRecord } = await prepared({ db });
  loseNextAnswer();
  const refused = assert.rejects(commit.decide(), {
    code: "transaction_unknown",
    message: /the answer was lost/,
  });
  await host.barrier();
  await deleteRecord();
  await host.advance(100);
  await refused;
  assert.deepEqual(db.steps, ["prepare", "release"]);
});

Deno.test("a decision without a store gives up in time, and says to reuse the key", async () => {
  const { commit, engine, attempt, inTime } = await prepared({ db: database() });
  attempt.keyContext("keys/k", undefined);
  engine.isCut = true;
  await assert.rejects(inTime(commit.decide()), {
    code: "transaction_unknown",
    remedy: repeatRemedy,
  });
});

Deno.test("a stopping node tries a database's commit once", async () => {
  const db = database({ commit: fail });
  const { commit, stop } = await decided({ db });
  stop.abort();
  await assert.rejects(commit.commit(), { code: "transaction_incomplete" });
  assert.deepEqual(db.steps, ["prepare", "commit", "release"]);
});

Deno.test("a database's commit is repeated with pauses, and then left to recovery", async () => {
  const db = database({ commit: fail });
  const { commit, stored, inTime } = await decided({ db, other: database() });
  await assert.rejects(inTime(commit.commit()), {
    code: "transaction_incomplete",
    message: /"db" has not applied it yet: it is down/,
  });
  const tries = db.steps.filter((it) => it === "commit").length;
  assert.ok(tries > 5 && tries < 30, `${tries} tries`);
  assert.deepEqual((await stored())?.participants, ["db", "other"]);
});

Deno.test("a database that never answers a commit does not hold up the caller", async () => {
  const { commit, inTime } = await decided({ db: database({ commit: hang }) });
  await assert.rejects(inTime(commit.commit()), /has not applied it yet: no response/);
});

Deno.test("a shard's failed commit is left to recovery, since its readers wait", async () => {
  const branch = shard({ commit: fail });
  const { commit, stored, inTime } = await decided({ branch });
  await inTime(commit.commit());
  assert.deepEqual(branch.steps, ["prepare", "commit"]);
  assert.equal((await stored())?.state, "committed");
});

Deno.test("work that a failover has lost is reported, and recorded for an operator", async () => {
  const lost = workLost("db");
  const db = database({ ...revertible, commit: () => Promise.reject(lost) });
  const { commit, stored, inTime } = await decided({ db, other: database() });
  await assert.rejects(inTime(commit.commit()), { code: lost.code, remedy: lost.remedy });
  assert.deepEqual(db.steps, ["prepare", "commit", "release"]);
  const record = await stored();
  assert.deepEqual([record?.participants, record?.lost], [["db"], ["db"]]);
});

Deno.test("a commit's progress does not change a record that a restore has reverted", async () => {
  const db = database({ ...revertible, commit: () => Promise.reject(workLost("db")) });
  const { commit, records, attempt, stored } = await decided({ db, other: database() });
  const reverted = { ...(await stored())!, state: "open" } as const;
  await records.put(await records.history(), attempt.id, reverted);
  await assert.rejects(commit.commit(), { code: "transaction_incomplete" });
  assert.deepEqual(await stored(), reverted);
});

Deno.test("an abort ends each branch once, and deletes the record", async () => {
  const branches = { db: database(), shard: shard() };
  const { commit, stored } = await prepared(branches);
  assert.equal(await commit.abort(), true);
  assert.deepEqual(branches.db.steps, ["prepare", "abort", "release"]);
  assert.deepEqual(branches.shard.steps, ["prepare", "abort"]);
  assert.equal(await stored(), undefined);
});

Deno.test("an abort before the prepare needs no record", async () => {
  const db = database();
  const { commit, engine } = start({ db });
  engine.isCut = true;
  assert.equal(await commit.abort(), true);
  assert.deepEqual(db.steps, ["abort", "release"]);
});

Deno.test("an abort does not overtake a database's prepare", async () => {
  const slow = Promise.withResolvers<void>();
  const db = database({ prepare: () => slow.promise });
  const { host, commit } = start({ db });
  const preparing = commit.prepare();
  await host.until(() => db.steps.length > 0);
  const aborting = commit.abort();
  assert.ok(await isPending(aborting));
  assert.deepEqual(db.steps, ["prepare"]);
  slow.resolve();
  await Promise.all([preparing, aborting]);
  assert.deepEqual(db.steps, ["prepare", "abort", "release"]);
});

Deno.test("an abort frees a shard's locks without waiting for its prepare", async () => {
  const branch = shard({ prepare: hang });
  const { host, commit } = start({ branch });
  void commit.prepare();
  await host.until(() => branch.steps.length > 0);
  assert.equal(await isPending(commit.abort()), false);
  assert.deepEqual(branch.steps, ["prepare", "abort"]);
});

Deno.test("an abort says if the body's reads may have been stale", async () => {
  const decider = { hasSucceeded: true } as DecidingBranch;
  const cases = [
    [shard({ decider }), true],
    [shard({ abort: () => Promise.resolve(false) }), false],
    [shard({ decider, abort: hang }), false],
    [database({ abort: fail }), true],
  ] as const;
  for (const [branch, heldLocks] of cases) {
    const { commit, inTime } = await prepared({ branch });
    assert.equal(await inTime(commit.abort()), heldLocks);
  }
});

Deno.test("an abort keeps its record until revertible databases have confirmed it", async () => {
  const { host, commit, stored } = await prepared({
    confirms: database(revertible),
    silent: database({ ...revertible, abort: hang }),
  });
  const aborting = commit.abort();
  await host.advance(999);
  assert.equal((await stored())?.state, "open");
  await host.advance(1);
  await aborting;
  const record = await stored();
  assert.deepEqual([record?.state, record?.participants], ["aborted", ["silent"]]);
});
