/** Appends, reservations and commits of a primary that has no backups. */
import assert from "node:assert/strict";
import { ShardCopy, ShardLeader } from "@mycnet/protocols/replication";
import { logLimits } from "../../../../core/mod.ts";
import { fakeHost } from "../../../../tests/doubles/kernel.ts";
import { Term } from "./term.ts";

const entry = Uint8Array.of(9);
const mebibyte = 1024 * 1024;
const encodeSequence = (sequence: number) => Uint8Array.of(sequence);

/** Returns the term of a shard without backups. */
function newTerm(overrides = {}) {
  const copy = new ShardCopy(3);
  const leader = new ShardLeader(copy, 2, 7);
  leader.setMinCopies(1);
  const flushes = { count: 0 };
  const term = new Term({
    label: "shard 3",
    copy,
    leader,
    previous: undefined,
    recovery: () => 0,
    refusal: () => undefined,
    changed: () => flushes.count++,
    confirm: () => undefined,
    hasWaitingReads: () => false,
    requestNewerHost: () => true,
    diskShortage: () => undefined,
    ...overrides,
  });
  const commit = () => {
    term.seal();
    copy.skipWrites();
    leader.advance();
    term.settle(copy.commit);
  };
  /** Returns the first byte of each entry after the term's own. */
  const entries = () => copy.log.after(1, Infinity).entries.map((it) => it[0]);
  return { term, leader, flushes, commit, entries };
}

/** Returns `pending`, `resolved` or the error's code. */
function stateOf(promise: Promise<void>): Promise<string> {
  const settled = promise.then(() => "resolved", (error) => error.code);
  return Promise.race([settled, fakeHost().barrier().then(() => "pending")]);
}

Deno.test("a term tells its shard, history and predecessor, and an epoch that counts restores", () => {
  const previous = { node: "b", planned: true };
  const { term } = newTerm({ previous, epochOffset: 100 });
  assert.deepEqual([term.shard, term.epoch, term.lineage, term.previous], [3, 102, 7, previous]);
});

Deno.test("an entry must be bytes, and neither empty nor too large", () => {
  const { term: { append }, entries, flushes } = newTerm();
  assert.throws(() => append("text"), { code: "invalid_argument" });
  assert.throws(() => append(new Uint8Array(0)), { code: "invalid_argument" });
  assert.throws(() => append(new Uint8Array(logLimits.entryBytes + 1)), { code: "too_large" });
  assert.deepEqual([append(entry), entries(), flushes.count], [2, [9], 1]);
});

Deno.test("uncommitted and reserved bytes are bounded, and a commit makes room", () => {
  const { term, commit } = newTerm();
  const large = new Uint8Array(3.5 * mebibyte);
  term.append(large);
  term.append(large);
  assert.throws(() => term.append(large), { code: "overloaded" });
  term.reserve(0.6 * mebibyte, encodeSequence);
  assert.throws(() => term.reserve(0.4 * mebibyte - 1, encodeSequence), { code: "overloaded" });
  commit();
  assert.equal(term.append(large), 5);
});

Deno.test("reservations share one entry of up to 1 MiB, which keeps its place in the order", () => {
  const { term, entries, flushes } = newTerm();
  const reserveHalf = () => term.reserve(mebibyte / 2, encodeSequence);
  assert.equal(term.reserve(mebibyte + 1, encodeSequence), false);
  assert.deepEqual([reserveHalf(), flushes.count], [true, 1]);
  assert.deepEqual([reserveHalf(), flushes.count, entries()], [true, 1, []]);
  reserveHalf();
  reserveHalf();
  assert.deepEqual(entries(), [2]);
  term.reserve(1, () => Uint8Array.of(8));
  term.append(entry);
  term.appendReserved();
  assert.deepEqual(entries(), [2, 3, 8, 9]);
});

Deno.test("a refusal stops appends and reservations", () => {
  const { term } = newTerm({ refusal: () => new Error("the disk is full") });
  assert.throws(() => term.append(entry), /the disk is full/);
  assert.throws(() => term.reserve(1, encodeSequence), /the disk is full/);
});

Deno.test("the waiters of one turn share a flush, and resolve with the commit", async () => {
  const { term, flushes, commit } = newTerm();
  const waiters = [term.committed(), term.committed()];
  assert.deepEqual([flushes.count, term.isIdle], [1, false]);
  assert.equal(await stateOf(Promise.race(waiters)), "pending");
  commit();
  assert.deepEqual([await stateOf(Promise.all(waiters)), term.isIdle], ["resolved", true]);
});

Deno.test("a hold covers the reserved entry, and its end asks for a flush", () => {
  const { term, leader, flushes, commit } = newTerm();
  term.reserve(1, encodeSequence);
  const hold = term.hold();
  term.append(entry);
  commit();
  assert.equal(leader.shownCommit, 2);
  flushes.count = 0;
  hold[Symbol.dispose]();
  assert.deepEqual([leader.shownCommit, flushes.count], [3, 1]);
});

Deno.test("the end of a term rejects its waiters and all later calls", async () => {
  const { term, entries } = newTerm();
  assert.equal(term.confirmed(), undefined);
  term.reserve(1, encodeSequence);
  const waiting = term.committed();
  term.end("it was replaced");
  for (const waiter of [waiting, term.committed(), term.confirmed()]) {
    assert.equal(await stateOf(waiter), "lease_lost");
  }
  assert.match(term.signal.reason.message, /primary of shard 3: it was replaced/);
  assert.throws(() => term.append(entry), { code: "lease_lost" });
  term.appendReserved();
  assert.deepEqual([entries(), term.requestNewerHost()], [[], false]);
});
