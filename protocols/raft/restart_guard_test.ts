import assert from "node:assert/strict";
import { RaftLog } from "./log.ts";
import { membershipLimits } from "./membership.ts";
import { RestartGuard, termProbe } from "./restart_guard.ts";
import { members } from "../../tests/doubles/protocols/raft.ts";

const at = (index: number, term = 1) => ({ index, term });

/** Returns the guard of member 1, whose log ends at 5 in term 1. It waits for 3,000 ms. */
function guardOf(voters = [1, 2, 3], learners: number[] = []): RestartGuard {
  const log = new RaftLog({ ...at(5), membership: { members: members(voters, learners) } }, []);
  return new RestartGuard(1, log, 1, 3000);
}

const refusal = (from: number, term = 1) => ({ type: "vote_response", from, term, granted: false });
const request = (from: number, last) => ({ type: "vote_request", from, term: 1, pre: true, last });
const append = (index: number) => {
  return { type: "append_request", from: 2, term: 1, previous: at(index), commitIndex: 0 };
};

Deno.test("a single voter has nobody to wait for", () => {
  assert.deepEqual([guardOf([1]).hasEnded(0), guardOf().hasEnded(1e9)], [true, false]);
});

Deno.test("a leader is followed once every voter's term is known, or after the wait", () => {
  const guard = guardOf();
  guard.observe(append(9), 0);
  guard.observe({ ...termProbe, from: 3, last: at(5) }, 0);
  assert.deepEqual([2999, 3000].map((ms) => guard.admits(append(9), ms)), [false, true]);
  assert.equal(guard.hasEnded(5999), false);

  const informed = guardOf();
  for (const from of [2, 3]) informed.observe(refusal(from), 0);
  assert.equal(informed.admits(append(9), 0), true);
});

Deno.test("only silent voters are probed, thirty times in a wait", () => {
  const guard = guardOf();
  guard.observe(refusal(2), 0);
  assert.deepEqual([0, 99, 100].map((ms) => guard.takeProbes(ms)), [[3], [], [3]]);
});

Deno.test("the wait starts again with a member's term or log, but not with a repeat", () => {
  const guard = guardOf();
  guard.observe(refusal(2), 0);
  guard.observe(request(2, at(9)), 1000);
  guard.observe(request(2, at(9)), 2000);
  assert.deepEqual([3999, 4000].map((ms) => guard.hasEnded(ms)), [false, true]);
});

Deno.test("strangers cannot extend the wait for ever", () => {
  const guard = guardOf();
  for (let id = 2; id < 2 + membershipLimits.members; id++) guard.observe(refusal(id), 0);
  guard.observe(refusal(999), 2000);
  assert.equal(guard.hasEnded(3000), true);
});

Deno.test("no vote is cast in the highest term that was heard, even after the wait", () => {
  const guard = guardOf();
  guard.observe(refusal(2, 7), 0);
  assert.deepEqual([7, 8].map((term) => guard.mayVote(term, at(5), 3000)), [false, true]);
});

Deno.test("without a leader, a vote needs a log as long as every other voter's", () => {
  const guard = guardOf();
  guard.observe(request(2, at(9)), 0);
  guard.observe(refusal(3), 0);
  assert.equal(guard.mayVote(2, at(9), 0), false);
  guard.observe({ ...refusal(3), granted: true }, 0);
  assert.deepEqual([8, 9].map((index) => guard.mayVote(2, at(index), 0)), [false, true]);
});

Deno.test("after a leader was heard, a vote needs a log as long as that leader's", () => {
  const guard = guardOf();
  for (const from of [2, 3]) guard.observe(refusal(from), 0);
  for (const index of [0, 9, 6]) guard.admits(append(index), 0);
  assert.deepEqual([8, 9].map((index) => guard.mayVote(2, at(index), 0)), [false, true]);
});

Deno.test("terms are skipped only for an election that has a quorum and lacks a witness", () => {
  const skipped = (guard, heard, term = 1) => {
    for (const from of heard) guard.observe(refusal(from), 0);
    return guard.termsToSkip(term, 3000, () => 0);
  };
  assert.equal(skipped(guardOf(), [2]), 100);
  assert.equal(skipped(guardOf(), [2], 101), 0);
  assert.equal(skipped(guardOf([1, 2, 3, 4]), [2]), 0);
  assert.equal(skipped(guardOf([1, 2, 3], [4]), [2, 3]), 0);
  assert.equal(skipped(guardOf([1], [4]), []), 100);
});
