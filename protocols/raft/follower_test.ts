/** Each rule of a follower or candidate alone, against peers that the test plays. */
import assert from "node:assert/strict";
import { entriesAfter, members, ScriptedMember } from "../../tests/doubles/protocols/raft.ts";

const last = { index: 2, term: 1 };
const heartbeat = { type: "append_request", previous: last, commitIndex: 0, round: 0, entries: [] };
const voteRequest = { type: "vote_request", pre: false, transfer: false, last };
const preVote = { type: "vote_response", pre: true, granted: true };
const guarded = { restartWaitMs: 3000 };

function chunkOf(index: number, term: number, fields = {}) {
  const snapshot = { index, term, membership: { members: members([1, 2, 3]) } };
  const piece = { snapshot, offset: 0, bytes: Uint8Array.of(1), last: false, ...fields };
  return { type: "snapshot_request", piece };
}

const timeoutOf = ({ machine, nowMs }: ScriptedMember): number => machine.nextTimerMs - nowMs;

Deno.test("a member ignores a message for another member, or from its own id", () => {
  const member = new ScriptedMember();
  assert.deepEqual(member.receive({ ...heartbeat, to: 3 }), []);
  assert.deepEqual(member.receive({ ...heartbeat, from: 1 }), []);
  assert.equal(member.machine.leader, undefined);
});

Deno.test("a request of an old term is only told the current one, and a response is ignored", () => {
  const member = new ScriptedMember({}, { ballot: { term: 5, vote: 0 } });
  const sent = member.receive({ ...heartbeat, term: 4 });
  assert.deepEqual(sent.map((it) => [it.type, it.term, it.granted]), [["vote_response", 5, false]]);
  assert.deepEqual(member.receive({ ...preVote, term: 4 }), []);
});

Deno.test("a member votes once in a term, also across a restart", () => {
  const member = new ScriptedMember();
  const grants = (member, from) => member.receive({ ...voteRequest, from })[0].granted;
  assert.deepEqual([grants(member, 2), grants(member, 3), grants(member, 2)], [true, false, true]);
  assert.deepEqual(member.writes.map((it) => it.ballot), [{ term: 1, vote: 2 }]);
  assert.equal(grants(new ScriptedMember({}, { ballot: { term: 1, vote: 2 } }), 3), false);
});

Deno.test("a member ignores candidates for as long as it hears its leader", () => {
  const member = new ScriptedMember();
  const request = { ...voteRequest, from: 3, term: 2 };
  member.receive(heartbeat);
  member.wait(999);
  assert.deepEqual([member.receive(request), member.machine.term], [[], 1]);
  member.wait(1);
  assert.equal(member.receive(request)[0].granted, true);
  assert.deepEqual([member.machine.leader, timeoutOf(member)], [undefined, 225]);
});

Deno.test("of two precandidates with the same log, the lower id withdraws", () => {
  const member = new ScriptedMember();
  assert.equal(timeoutOf(member), 225);
  member.wait();
  member.receive({ ...voteRequest, pre: true });
  assert.equal(member.machine.role, "follower");
});

Deno.test("the election timeout doubles with each undecided term, until there is a leader", () => {
  const endings = [
    (member) => member.receive(heartbeat),
    (member) => member.receive({ ...preVote, pre: false }),
  ];
  for (const findLeader of endings) {
    const member = new ScriptedMember();
    const timeouts = Array.from({ length: 3 }, () => {
      member.wait();
      member.receive(preVote);
      return timeoutOf(member);
    });
    assert.deepEqual(timeouts, [225, 450, 900]);
    findLeader(member);
    member.wait(2000);
    assert.equal(timeoutOf(member), 225);
  }
});

Deno.test("an election after a broken connection is timed from the break", () => {
  const member = new ScriptedMember();
  member.receive(heartbeat);
  member.machine.handleDisconnected(2, 500);
  assert.equal(member.machine.nextTimerMs, 725);
});

Deno.test("repeated entries are acknowledged again, and not to the leader of a later term", () => {
  const member = new ScriptedMember();
  const append = { ...heartbeat, entries: entriesAfter(2, [1]) };
  const acknowledged = (fields) => member.receive(fields).at(-1).position.index;
  assert.deepEqual([acknowledged(append), acknowledged(append)], [3, 3]);
  assert.equal(acknowledged({ ...heartbeat, from: 3, term: 2 }), 2);
});

Deno.test("only the latest answer waits for the ballot, and none waits for entries", () => {
  const member = new ScriptedMember();
  member.isDiskSlow = true;
  const answeredRounds = (round) =>
    member.receive({ ...heartbeat, term: 2, round }).map((it) => it.round);
  assert.deepEqual([answeredRounds(1), answeredRounds(2)], [[], []]);
  member.machine.handlePersisted(1, 0);
  assert.deepEqual(member.drain().filter((it) => it.round > 0).map((it) => it.round), [2]);
  member.receive({ ...heartbeat, entries: entriesAfter(2, [2]) });
  assert.deepEqual(answeredRounds(3), [3]);
});

Deno.test("a snapshot starts again with a new leader, and is written once", () => {
  const member = new ScriptedMember();
  const lastChunk = chunkOf(9, 1, { offset: 1, last: true });
  member.receive(chunkOf(9, 1));
  assert.equal(member.machine.leader, 2);
  assert.equal(member.receive({ ...lastChunk, term: 2 })[0].offset, 0);
  member.receive(chunkOf(9, 1));
  assert.deepEqual(member.receive(lastChunk).at(-1).position, { index: 9, term: 1 });
  member.receive({ ...heartbeat, previous: { index: 9, term: 1 }, entries: entriesAfter(9, [2]) });
  assert.deepEqual(member.writes.flatMap((it) => it.snapshot?.index ?? []), [9]);
});

Deno.test("a snapshot of entries that are in the log commits them", () => {
  const member = new ScriptedMember();
  member.receive(chunkOf(2, 1));
  assert.deepEqual([member.machine.commitIndex, member.writes], [2, []]);
});

Deno.test("a leader takes no snapshot from a second leader of its term", () => {
  const member = new ScriptedMember();
  member.winElection();
  assert.deepEqual([member.receive(chunkOf(9, 2)), member.machine.role], [[], "leader"]);
});

Deno.test("a snapshot that contradicts a committed entry silences the member at once", () => {
  const member = new ScriptedMember({}, { committed: last });
  member.isDiskSlow = true;
  member.receive({ ...heartbeat, term: 2 });
  member.receive(chunkOf(2, 2));
  member.machine.handlePersisted(1, 0);
  assert.deepEqual([member.drain(), member.machine.leader], [[], undefined]);
});

Deno.test("a restarted member asks the other voters for their terms before it follows", () => {
  for (const request of [heartbeat, chunkOf(9, 1)]) {
    const member = new ScriptedMember(guarded);
    const sent = member.receive(request);
    assert.deepEqual(sent.map((it) => [it.type, it.to, it.term]), [["vote_request", 3, 0]]);
    assert.equal(member.machine.isCatchingUp, true);
    member.receive({ ...preVote, from: 3, granted: false });
    member.receive(heartbeat);
    assert.equal(member.machine.isCatchingUp, false);
  }
  const halted = new ScriptedMember(guarded, { committed: { ...last, contradictedAt: 1 } });
  assert.equal(halted.machine.isCatchingUp, false);
});

Deno.test("a restarted member does not stand for election before it has compared logs", () => {
  const member = new ScriptedMember(guarded);
  assert.deepEqual([member.receive({ type: "timeout_now" }), member.machine.term], [[], 1]);
});

Deno.test("a vote without an absent voter skips terms, unless there has been a leader since", () => {
  const termAfter = (meetLeader) => {
    const member = new ScriptedMember(guarded);
    meetLeader(member);
    member.nowMs += 3000;
    member.receive({ ...voteRequest, pre: true });
    return member.machine.term;
  };
  assert.ok(termAfter((member) => member.receive(preVote)) > 100);
  assert.equal(termAfter((member) => member.receive(heartbeat)), 1);
});

Deno.test("a member that has led since its restart skips no terms", () => {
  const snapshot = { index: 0, term: 0, membership: { members: members([1]) } };
  const member = new ScriptedMember(guarded, { snapshot });
  member.wait();
  member.machine.changeMembers(members([1], [2]));
  member.receive({ ...preVote, term: 3, granted: false });
  member.wait();
  assert.deepEqual([member.machine.role, member.machine.term], ["leader", 4]);
});
