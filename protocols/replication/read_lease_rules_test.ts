/** Each rule of `ReadLeases` alone. read_leases_test.ts checks that together they are enough. */
import assert from "node:assert/strict";
import { readLeaseMs, ReadLeases, ShardCopy } from "./mod.ts";

const a = { node: "a", copy: 1 };
const b = { node: "b", copy: 2 };
const c = { node: "c", copy: 3 };
const d = { node: "d", copy: 4 };
const at = (nowMs: number, wallMs = nowMs) => ({ nowMs, wallMs });

/** Returns a host that has one shard for each list of members. */
function hostOf(self, ...memberLists) {
  const shards = memberLists.map((members, number) => {
    const copy = new ShardCopy(number);
    copy.replace(self.copy, 1, 0, 0);
    return { record: { version: 5, epoch: 1, members }, copy, leader: undefined, applied: 0 };
  });
  return { leases: new ReadLeases(self.node, 77, shards), shard: shards[0] };
}

/** Returns the backup `b`, which reads, and the backup `c`, which vouches. */
function backups() {
  const reader = hostOf(b, [a, b, c]);
  const grantor = hostOf(c, [a, b, c]);
  const ask = (leaseMs: number, nowMs = 0) =>
    reader.leases.nextRound([0], leaseMs, at(nowMs)).get("c");
  /** Has `a` and `c` give the same answer. */
  const answer = (question, fields = {}) => {
    const answer = { ...grantor.leases.answer("b", question, 0), ...fields };
    for (const node of "ac") reader.leases.handleAnswer(node, answer);
  };
  const hasLease = (time = at(0)) => reader.leases.beginRead(0, time).round === 0;
  return { reader, grantor, ask, answer, hasLease };
}

Deno.test("a read needs every other member's word, from a round that began after it", () => {
  const { reader: { leases }, grantor, ask, answer } = backups();
  const early = ask(0);
  const read = leases.beginRead(0, at(0));
  answer(early);
  const question = ask(0);
  assert.equal(question.asker, 77);
  answer(question, { asker: 78 });
  answer(question, { round: question.round + 1 });
  answer(question, { versions: [5, 5] });
  assert.equal(leases.outcomeOf(read, at(0)), "waiting");
  leases.handleAnswer("c", grantor.leases.answer("b", question, 0));
  assert.equal(leases.outcomeOf(read, at(0)), "waiting");
  answer(question);
  answer(early);
  assert.equal(leases.outcomeOf(read, at(0)), "current");
});

Deno.test("a read is refused if a member, or the reader itself, has another record", () => {
  const { reader: { leases, shard }, ask, answer } = backups();
  const read = leases.beginRead(0, at(0));
  answer(ask(0), { versions: [6] });
  assert.equal(leases.outcomeOf(read, at(0)), "refused");
  answer(ask(0));
  shard.record = { ...shard.record, version: 6 };
  assert.equal(leases.outcomeOf(read, at(0)), "refused");
});

Deno.test("a backup waits for the entries that matter, and a primary only for committed ones", () => {
  const { leases, shard } = hostOf(a, [a]);
  for (const value of [1, 2, 3]) shard.copy.log.push(1, Uint8Array.of(value));
  shard.leader = { epoch: 1, start: 1, mayCommit: true, shownCommit: 2 };
  const read = leases.beginRead(0, at(0));
  assert.deepEqual([read.sequence, leases.outcomeOf(read, at(0))], [3, "waiting"]);
  assert.equal(leases.beginRead(0, at(0), ([value]) => value === 1).sequence, 1);
  shard.applied = 1;
  assert.equal(leases.beginRead(0, at(0)).sequence, 2);
});

Deno.test("a host neither reads nor vouches unless its copy is a verified member", () => {
  const withRecord = (fields) => (shard) => Object.assign(shard.record, fields);
  const flaws = [
    (shard) => shard.record = undefined,
    (shard) => shard.copy.replace(9, 1, 0, 0),
    (shard) => shard.copy.replay(shard.copy.takeWrite()),
    withRecord({ abandoned: true }),
    withRecord({ members: [a, c] }),
    withRecord({ members: [a, { ...b, lost: true }] }),
    withRecord({ members: [b, a] }),
  ];
  const question = backups().ask(readLeaseMs);
  for (const addFlaw of flaws) {
    const { leases, shard } = hostOf(b, [a, b]);
    addFlaw(shard);
    assert.equal(leases.beginRead(0, at(0)), undefined);
    assert.deepEqual(leases.answer("a", question, 0).versions, [0]);
    assert.equal(leases.grantedMs(0, [], 0), 0);
  }
});

Deno.test("a lease lasts for 160 ms from its question by both clocks, and for one record", () => {
  const { reader: { shard }, ask, answer, hasLease } = backups();
  answer(ask(readLeaseMs), { leaseMs: 0 });
  assert.equal(hasLease(), false);
  answer(ask(readLeaseMs));
  answer(ask(readLeaseMs, 100), { versions: [0] });
  const times = [at(159), at(160, 0), at(0, 160), at(0, -160)];
  assert.deepEqual(times.map((it) => hasLease(it)), [true, false, false, false]);
  shard.record = { ...shard.record, version: 6 };
  assert.equal(hasLease(), false);
});

Deno.test("a round can bring a lease until it is too old, however many follow it", () => {
  const { ask, answer, hasLease } = backups();
  const questions = Array.from({ length: 1601 }, (_, tenths) => ask(readLeaseMs, tenths / 10));
  answer(questions[0]);
  assert.equal(hasLease(), false);
  answer(questions[1]);
  assert.equal(hasLease(at(160)), true);
});

Deno.test("a restarted host waits before it leads, unless the shard was handed to it", () => {
  const { leases, shard } = hostOf(a, [a, b]);
  leases.recall(0);
  const waitAfter = (handover) => {
    shard.record = { ...shard.record, epoch: 3, handover };
    return leases.termWaitMs(0, 50);
  };
  assert.deepEqual([undefined, 2, 3].map(waitAfter), [150, 150, 0]);
});

Deno.test("a reader that gives up its leases uses none, and frees their grantor", () => {
  const { grantor, ask, answer, hasLease } = backups();
  const oldRelease = ask(0);
  answer(ask(readLeaseMs));
  const late = ask(readLeaseMs);
  const release = ask(0);
  answer(late);
  assert.equal(hasLease(), false);
  grantor.leases.answer("b", oldRelease, 0);
  grantor.leases.answer("b", { ...release, asker: 78 }, 0);
  assert.equal(grantor.leases.grantedMs(0, [], 0), readLeaseMs);
  answer(release);
  assert.equal(grantor.leases.grantedMs(0, [], 0), 0);
});

Deno.test("a round asks each fellow member once, for the shards that it needs", () => {
  const { leases } = hostOf(b, [a, b], [a, b, c], [a, b], [a, d]);
  const asked = (shards, leaseMs) =>
    [...leases.nextRound(shards, leaseMs, at(0))]
      .map(([node, { shard, count }]) => `${node} ${shard}+${count}`);
  assert.deepEqual(asked([2, 1], 0), ["a 1+2", "c 1+1"]);
  assert.deepEqual(asked([], readLeaseMs), ["a 0+4", "c 0+4"]);
  assert.deepEqual(asked([], 0), ["a 0+0", "c 0+0"]);
  assert.deepEqual(asked([], 0), []);
});

Deno.test("a change of members waits only for the leases that it would break", () => {
  const cases = [[[a, c, b], 0], [[c, b], 0], [[a, c], 150], [[a, b, c, d], 150]];
  for (const [members, waitMs] of cases) {
    const { grantor: { leases }, ask, answer } = backups();
    answer(ask(readLeaseMs));
    assert.equal(leases.beginChange(0, members, 50), waitMs);
    const isSameSet = members.length === 3;
    assert.deepEqual(leases.answer("b", ask(0), 50).versions, [isSameSet ? 5 : 0]);
  }
});

Deno.test("a host grants no lease to a stranger, or if it trusts no clock", () => {
  const { grantor: { leases }, ask } = backups();
  assert.deepEqual(leases.answer("d", ask(readLeaseMs), 0).versions, [0]);
  const { leaseMs, versions } = leases.answer("b", ask(readLeaseMs), 0, false);
  assert.deepEqual([leaseMs, versions, leases.grantedMs(0, [], 0)], [0, [5], 0]);
});
