import assert from "node:assert/strict";
import {
  agreed,
  decodeMembership,
  encodeMembership,
  memberProblem,
  membershipLimits,
  sameVoters,
  voterIds,
} from "./membership.ts";
import { members } from "../../tests/doubles/protocols/raft.ts";

const ids = (count: number, first = 1) => Array.from({ length: count }, (_, at) => first + at);

Deno.test("a majority of three is two, of four three, and a learner adds nothing", () => {
  const reached = (id: number) => 10 * id;
  assert.equal(agreed({ members: members([1, 2, 3]) }, reached), 20);
  assert.equal(agreed({ members: members([1, 2, 3, 4]) }, reached), 20);
  assert.equal(agreed({ members: members([1], [2, 3]) }, reached), 10);
});

Deno.test("while voters change, the old majority and the new one must both agree", () => {
  const joint = { members: members([3, 4, 5]), previous: members([1, 2, 3]) };
  assert.equal(agreed(joint, (id) => id >= 3 ? 9 : 0), 0);
  assert.equal(agreed(joint, (id) => id <= 3 ? 9 : 0), 0);
  assert.equal(agreed(joint, (id) => id === 1 ? 0 : 9), 9);
  assert.deepEqual([...voterIds(joint)].sort(), [1, 2, 3, 4, 5]);
});

Deno.test("without voters nothing is ever agreed", () => {
  assert.equal(agreed({ members: [] }, () => 9), -Infinity);
});

Deno.test("voters are the same in any order and whatever learners there are", () => {
  assert(sameVoters(members([1, 20, 3]), members([3, 1, 20], [4])));
  assert(!sameVoters(members([1, 2]), members([1], [2])));
});

Deno.test("the largest membership comes back from its bytes", () => {
  const most = members(ids(7), ids(57, 8));
  assert.equal(most.length, membershipLimits.members);
  const joint = { members: most, previous: members(ids(7, 100)) };
  assert.deepEqual(decodeMembership(encodeMembership(joint)), joint);
});

Deno.test("a list of members that cannot be is refused in words", () => {
  assert.match(memberProblem(members(ids(8)))!, /at most 7 voters/);
  assert.match(memberProblem(members([1], ids(64, 2)))!, /at most 64 members/);
  assert.match(memberProblem(members([], [1]))!, /a voter/);
  assert.match(memberProblem(members([1, 1]))!, /unique ids expected/);
  assert.match(memberProblem([{ id: 0, node: "a", votes: true }])!, /id from 1/);
  assert.match(memberProblem([{ id: 1, node: "A b", votes: true }])!, /id of a node/);
  const bad = encodeMembership({ members: members([1, 1]) });
  assert.throws(() => decodeMembership(bad), /unique ids expected/);
});

Deno.test("a membership without a list, or with bytes left over, is refused", () => {
  const [, ...list] = encodeMembership({ members: members([1]) });
  assert.throws(() => decodeMembership(Uint8Array.of(0, ...list, ...list)), /lists: 1 or 2/);
  assert.throws(() => decodeMembership(Uint8Array.of(1, ...list, 0)), TypeError);
});
