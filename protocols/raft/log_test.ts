import assert from "node:assert/strict";
import type { RaftEntry } from "./entry.ts";
import { RaftLog } from "./log.ts";
import { encodeMembership } from "./membership.ts";
import { entriesAfter, members } from "../../tests/doubles/protocols/raft.ts";

const entry = (index: number, term: number, bytes = 0): RaftEntry => ({
  index,
  term,
  kind: "command",
  payload: new Uint8Array(bytes),
});
const first = { index: 0, term: 0, membership: { members: members([1]) } };

/** A log with entries of these terms, none of them on disk. */
function logOf(...terms: number[]): RaftLog {
  const log = new RaftLog(first, []);
  terms.forEach((term, at) => log.append(entry(at + 1, term)));
  return log;
}

Deno.test("a write that ends late says nothing of the entries that replaced its own", () => {
  const log = logOf(1, 1, 1);
  log.takeUnwritten(1);
  log.append(entry(2, 2)); // Replaces 2 and 3.
  log.append(entry(3, 2));
  log.takeUnwritten(2);
  log.append(entry(2, 1)); // And back, as an old leader's entries may come back by a new one.
  log.append(entry(3, 1));
  log.persisted(1);
  assert.equal(log.durableIndex, 1);
  log.persisted(2);
  assert.equal(log.durableIndex, 1);
  assert.deepEqual(log.takeUnwritten(3).map(({ index }) => index), [2, 3]);
  log.persisted(3);
  assert.equal(log.durableIndex, 3);
});

Deno.test("entries are handed out once, when they are committed and on disk", () => {
  const log = logOf(1, 1, 1);
  log.commit(2);
  assert.deepEqual(log.takeCommitted(1e6), []);
  log.takeUnwritten(1);
  log.persisted(1);
  assert.deepEqual(log.takeCommitted(1e6).map(({ index }) => index), [1, 2]);
  assert.deepEqual(log.takeCommitted(1e6), []);
});

Deno.test("a slice has as many bytes as are allowed, or one larger entry", () => {
  const log = new RaftLog(first, []);
  for (const bytes of [100, 100, 5000, 100]) log.append(entry(log.lastIndex + 1, 1, bytes));
  const indexes = (from: number) => log.slice(from, 500).map(({ index }) => index);
  assert.deepEqual([indexes(1), indexes(3), indexes(4)], [[1, 2], [3], [4]]);
});

Deno.test("compaction keeps what is still to be applied, the terms, the sizes and the members", () => {
  const log = logOf(1, 1, 2);
  log.append({
    index: 4,
    term: 2,
    kind: "membership",
    payload: encodeMembership({ members: members([1, 2]) }),
  });
  log.append(entry(5, 3));
  log.takeUnwritten(1);
  log.persisted(1);
  log.commit(4);
  const bytes = log.bytesBetween(4);
  log.takeCommitted(1e6);
  log.compact(5);
  assert.deepEqual([log.start, log.last.index], [{ index: 4, term: 2 }, 5]);
  assert.deepEqual([log.termAt(3), log.termAt(4), log.termAt(5)], [undefined, 2, 3]);
  assert.equal(log.bytesBetween(4), bytes);
  assert.deepEqual(log.committedMembership.members, members([1, 2]));
});

Deno.test("the members are those of before when the entry that changed them is replaced", () => {
  const log = logOf(1);
  const payload = encodeMembership({ members: members([1, 2]) });
  log.append({ index: 2, term: 1, kind: "membership", payload });
  assert.deepEqual(log.membership.members, members([1, 2]));
  log.append(entry(2, 2));
  assert.deepEqual(log.membership.members, members([1]));
});

Deno.test("where two logs may still be the same is found term by term", () => {
  const log = logOf(1, 1, 1, 3, 3, 5);
  assert.deepEqual(log.lastUpTo({ index: 6, term: 4 }), { index: 5, term: 3 });
  assert.deepEqual(log.lastUpTo({ index: 5, term: 2 }), { index: 3, term: 1 });
  assert.deepEqual(log.lastUpTo({ index: 90, term: 9 }), { index: 6, term: 5 });
});

const snapshotOf = (index: number, term: number, voters = [1]) => {
  return { index, term, membership: { members: members(voters) } };
};

Deno.test("a restored log skips the entries in its snapshot, and has nothing to write", () => {
  const log = new RaftLog(snapshotOf(2, 1), entriesAfter(0, [1, 1, 1]));
  assert.deepEqual([log.lastIndex, log.durableIndex, log.hasUnwritten], [3, 3, false]);
  log.compact(1);
  assert.equal(log.start.index, 2);
});

Deno.test("a log that its snapshot has replaced writes the entries that follow", () => {
  const log = new RaftLog(snapshotOf(2, 2), entriesAfter(0, [1, 1, 1]));
  log.append(entriesAfter(2, [2])[0]);
  assert.deepEqual([log.lastIndex, log.hasUnwritten], [3, true]);
});

Deno.test("replaced entries count neither as durable nor in the log's size", () => {
  const log = new RaftLog(snapshotOf(0, 0), entriesAfter(0, [1, 1, 1]));
  const bytes = log.bytesBetween(0, 2);
  log.append({ ...entriesAfter(1, [2])[0], payload: new Uint8Array(10) });
  assert.deepEqual([log.durableIndex, log.bytesBetween(0)], [1, bytes + 10]);
});

Deno.test("a snapshot replaces the log, and is handed out when durable and before later entries", () => {
  const log = new RaftLog(snapshotOf(1, 1), entriesAfter(1, [1, 1]));
  const snapshot = snapshotOf(2, 2, [1, 2]);
  log.reset(snapshot);
  assert.deepEqual([log.lastIndex, log.commitIndex, log.durableIndex], [2, 2, 0]);
  assert.deepEqual([log.hasUnwritten, log.takeSnapshot()], [false, undefined]);
  log.append(entriesAfter(2, [2])[0]);
  log.commit(3);
  log.takeUnwritten(1);
  log.persisted(1);
  assert.deepEqual([log.takeCommitted(1000), log.takeSnapshot()], [[], snapshot]);
  assert.deepEqual(log.takeCommitted(1000), entriesAfter(2, [2]));
});

Deno.test("compaction keeps no membership from before the log's start", () => {
  const log = new RaftLog(snapshotOf(0, 0), entriesAfter(0, [1, 1]));
  log.commit(2);
  log.takeCommitted(1000);
  log.compact(2);
  assert.equal(log.membershipIndex, 2);
});
