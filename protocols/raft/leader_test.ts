/** Each rule of a leader alone, against peers that the test plays. */
import assert from "node:assert/strict";
import { members, ScriptedMember } from "../../tests/doubles/protocols/raft.ts";

const command = Uint8Array.of(7);
const idleConfig = { idleHeartbeatMs: 1000 };

/** The leader of term 2, whose first entry is 3. */
class Leader extends ScriptedMember {
  constructor(config = {}, stored = {}) {
    super(config, stored);
    this.winElection();
  }

  /** Returns a leader whose followers have all its entries. */
  static settled(config = {}, stored = {}): Leader {
    const leader = new Leader(config, stored);
    leader.ackAll();
    return leader;
  }

  /** Returns a leader that has just become idle. */
  static idle(): Leader {
    const leader = Leader.settled(idleConfig);
    leader.beat(20);
    leader.ackAll({ idle: true });
    leader.beat(1);
    assert.equal(leader.machine.isIdle, true);
    return leader;
  }

  ack(from: number, index = this.machine.last.index, fields = {}) {
    const response = { type: "append_response", matches: true, previousIndex: index, round: 0 };
    return this.receive({ ...response, from, position: { index, term: 2 }, ...fields });
  }

  ackAll(fields = {}): void {
    for (const { id } of this.machine.progress()) this.ack(id, this.machine.last.index, fields);
  }

  /** Runs timers while all followers answer, and returns what the timers sent. */
  beat(count: number, fields = {}) {
    return Array.from({ length: count }, () => {
      const sent = this.wait();
      this.ackAll(fields);
      return sent;
    }).flat();
  }

  propose() {
    this.machine.propose(command);
    return this.drain();
  }

  change(voters: number[], learners: number[] = []) {
    const outcome = this.machine.changeMembers(members(voters, learners));
    this.drain();
    return outcome;
  }

  get matches(): string[] {
    return this.machine.progress().map(({ id, matchIndex }) => `${id}: ${matchIndex}`);
  }
}

const recipients = (messages, type) => messages.filter((it) => it.type === type).map((it) => it.to);

Deno.test("a new leader knows itself, and sends its next heartbeat one interval later", () => {
  const { machine, nowMs } = new Leader();
  assert.deepEqual([machine.leader, machine.nextTimerMs], [1, nowMs + 100]);
});

Deno.test("a leader commits only entries of its own term, and counts its own disk", () => {
  const leader = new Leader();
  const { machine } = leader;
  leader.ack(2, 2);
  assert.equal(machine.commitIndex, 0);
  leader.isDiskSlow = true;
  leader.propose();
  leader.ack(2, 4);
  assert.equal(machine.commitIndex, 3);
  machine.handlePersisted(leader.writes.at(-1).sequence, leader.nowMs);
  assert.equal(machine.commitIndex, 4);
});

Deno.test("a read needs a quorum's answer to its round, and the term's first entry", () => {
  const settled = Leader.settled();
  settled.machine.read();
  settled.drain();
  assert.deepEqual(settled.reads, []);

  const leader = new Leader();
  const ticket = leader.machine.read();
  leader.drain();
  leader.ack(2, 2, { round: ticket });
  assert.deepEqual(leader.reads, []);
  leader.ack(2, 3);
  assert.deepEqual(leader.reads, [{ ticket, granted: true }]);
});

Deno.test("a deposed leader refuses its reads, and reuses none of their tickets", () => {
  const leader = Leader.settled();
  const { machine } = leader;
  const ticket = machine.read();
  leader.receive({ type: "vote_response", term: 3, pre: false, granted: false });
  assert.deepEqual(leader.reads, [{ ticket, granted: false }]);
  assert.deepEqual([machine.role, machine.read()], ["follower", "not_leader"]);
  assert.equal(machine.nextTimerMs, leader.nowMs + 225);
  leader.winElection();
  assert.ok(machine.read() > ticket);
});

Deno.test("a mismatch is probed at once, also below what a follower has acknowledged", () => {
  const leader = Leader.settled();
  const sent = leader.ack(2, 3, { matches: false, position: { index: 1, term: 1 } });
  assert.deepEqual(sent.map((it) => it.previous.index), [1]);
  assert.deepEqual(leader.matches, ["2: 0", "3: 3"]);
});

Deno.test("after a broken connection a follower is told the commit index again", () => {
  const leader = Leader.settled();
  leader.machine.handleDisconnected(9, leader.nowMs);
  leader.machine.handleDisconnected(2, leader.nowMs);
  assert.deepEqual(leader.ack(2).map((it) => it.commitIndex), [3]);
});

Deno.test("entries whose acknowledgement comes late are not sent again", () => {
  const leader = Leader.settled({ maxInflightBytes: 1, maxMessageBytes: 1 });
  for (let count = 0; count < 3; count++) leader.propose();
  const sent = leader.ack(2, 5).filter((it) => it.to === 2);
  assert.deepEqual(sent.flatMap((it) => it.entries).map((it) => it.index), [6]);
});

Deno.test("entries do not linger for a slow follower while the quick one is disconnected", () => {
  const leader = Leader.settled({ lingerMs: 10 });
  leader.propose();
  leader.ack(3);
  leader.nowMs += 4;
  leader.ack(2);
  leader.machine.handleDisconnected(3, leader.nowMs);
  assert.deepEqual(recipients(leader.propose(), "append_request"), [2]);
});

Deno.test("a commit index that has been sent needs no timer", () => {
  const { machine, nowMs } = Leader.settled({ lingerMs: 10 });
  machine.handleTimer(nowMs + 10);
  assert.equal(machine.takeOutput().messages.length, 2);
  assert.equal(machine.nextTimerMs, nowMs + 100);
});

Deno.test("a follower that has been silent is not caught up by the time of the next command", () => {
  const { machine, nowMs } = Leader.settled();
  machine.advance(nowMs + 1000);
  assert.equal(machine.transferLeadership(), "behind");
});

Deno.test("a transfer goes to the voter that is named, and blocks changes until it times out", () => {
  const leader = Leader.settled();
  const { machine } = leader;
  leader.change([1, 2, 3], [4]);
  leader.ackAll();
  assert.equal(machine.transferLeadership(4), "behind");
  assert.equal(machine.transferLeadership(3), undefined);
  assert.deepEqual(recipients(leader.drain(), "timeout_now"), [3]);
  leader.beat(9);
  const refusals = [machine.propose(command), leader.change([1, 2]), machine.transferLeadership()];
  assert.deepEqual(refusals, Array(3).fill("transferring"));
  leader.beat(1);
  assert.deepEqual(machine.propose(command), { index: 5, term: 2 });
});

Deno.test("a leader hands over only when its disk has completed no write for five seconds", () => {
  const leader = Leader.settled();
  const asksWithin = (beats: number): boolean => {
    leader.propose();
    return recipients(leader.beat(beats), "timeout_now").length > 0;
  };
  leader.beat(60);
  leader.isDiskSlow = true;
  assert.equal(asksWithin(40), false);
  const { sequence } = leader.writes.at(-1);
  leader.propose();
  leader.machine.handlePersisted(sequence, leader.nowMs + 100);
  assert.equal(asksWithin(51), false);
  assert.deepEqual(recipients(leader.wait(), "timeout_now"), [2]);
});

Deno.test("a change of members needs a leader, a valid list, caught-up voters and no other change", () => {
  assert.equal(new ScriptedMember().machine.changeMembers(members([1])), "not_leader");
  const leader = Leader.settled();
  assert.throws(() => leader.change([]), /members: a voter expected/);
  assert.equal(leader.change([1, 2, 3, 4]), "behind");
  leader.change([1, 2, 3], [4]);
  assert.equal(leader.machine.membership.previous, undefined);
  assert.deepEqual(leader.matches, ["2: 3", "3: 3", "4: 0"]);
  assert.equal(leader.change([1, 2, 3]), "changing");
});

Deno.test("a change of voters commits its joint entry first, and then drops the removed member", () => {
  const leader = Leader.settled();
  leader.propose();
  leader.change([1, 2]);
  leader.ack(2, 4);
  assert.equal(leader.machine.last.index, 5);
  leader.ack(2, 5);
  assert.deepEqual(leader.matches, ["2: 5", "3: 3"]);
  leader.ack(2, 6);
  assert.deepEqual(leader.matches, ["2: 6"]);
});

Deno.test("a leader that removes itself leads until the last commit, and names a successor", () => {
  const leader = Leader.settled();
  leader.change([2, 3]);
  leader.ackAll();
  leader.ack(2, 5);
  assert.equal(leader.machine.role, "leader");
  assert.deepEqual(recipients(leader.ack(3, 5), "timeout_now"), [2]);
  assert.equal(leader.machine.role, "follower");
});

const membership = { members: members([1, 2, 3]) };
const pieceOf = (index: number, offset = 0) => {
  return { snapshot: { index, term: 1, membership }, offset, bytes: command, last: false };
};

/** Returns a leader whose log starts after 2, and that has asked for a snapshot for member 3. */
function sendingSnapshot(): Leader {
  const stored = { snapshot: { index: 2, term: 1, membership }, entries: [] };
  const leader = new Leader({ maxLogBytes: 1 }, stored);
  leader.ack(2);
  leader.ack(3, 2, { matches: false, position: { index: 0, term: 0 } });
  assert.deepEqual(leader.pieces.splice(0), [{ to: 3, index: 0, offset: 0 }]);
  leader.machine.sendPiece(3, pieceOf(2));
  assert.deepEqual(recipients(leader.drain(), "snapshot_request"), [3]);
  return leader;
}

Deno.test("an answer to a chunk asks for the next one once, and shows that its sender is alive", () => {
  const leader = sendingSnapshot();
  leader.nowMs += 50;
  const response = { type: "snapshot_response", index: 2, pieceOffset: 0, offset: 1 };
  for (const from of [9, 3, 3]) leader.receive({ ...response, from });
  assert.deepEqual(leader.pieces, [{ to: 3, index: 2, offset: 1 }]);
  assert.equal(leader.machine.progress()[1].heardMs, leader.nowMs);
});

Deno.test("a chunk is dropped if its follower needs none, or if the log has passed its snapshot", () => {
  const leader = sendingSnapshot();
  leader.machine.sendPiece(2, pieceOf(2));
  leader.machine.sendPiece(3, pieceOf(1, 5));
  assert.deepEqual(leader.drain(), []);
  leader.machine.advance(leader.nowMs + 3001);
  leader.drain();
  assert.deepEqual(leader.pieces, [{ to: 3, index: 0, offset: 0 }]);
});

Deno.test("a follower whose snapshot was overtaken by a compaction gets the next one at once", () => {
  const leader = sendingSnapshot();
  leader.machine.compact(3);
  leader.ack(3, 2);
  assert.deepEqual(leader.pieces, [{ to: 3, index: 0, offset: 0 }]);
});

Deno.test("a busy leader without a quorum steps down as soon as if it never idled", () => {
  const leader = Leader.settled(idleConfig);
  for (let beat = 0; beat < 10; beat++) {
    leader.propose();
    leader.wait();
  }
  assert.equal(leader.machine.role, "follower");
});

Deno.test("a group is not idle while a follower lacks an entry", () => {
  const leader = Leader.settled(idleConfig);
  leader.propose();
  leader.beat(30, { idle: true, position: { index: 3, term: 2 } });
  assert.equal(leader.machine.isIdle, false);
});

Deno.test("a broken connection ends idleness", () => {
  const leader = Leader.idle();
  leader.machine.handleDisconnected(2, leader.nowMs);
  assert.equal(leader.machine.isIdle, false);
});

Deno.test("a background read takes the place of an idle heartbeat", () => {
  const leader = Leader.idle();
  leader.wait(600);
  leader.machine.read(true);
  leader.drain();
  assert.deepEqual([leader.wait(400), leader.wait(600).length], [[], 2]);
});

Deno.test("a transfer ends idleness with a prompt heartbeat, which followers have time to answer", () => {
  const leader = Leader.idle();
  leader.wait(850);
  leader.machine.transferLeadership();
  assert.equal(leader.machine.nextTimerMs, leader.nowMs + 100);
  leader.wait();
  leader.wait();
  assert.deepEqual([leader.machine.role, leader.machine.isIdle], ["leader", false]);
});
