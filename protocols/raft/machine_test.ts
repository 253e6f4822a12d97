import assert from "node:assert/strict";
import type { RaftConfig } from "./config.ts";
import { RaftMachine } from "./machine.ts";
import type { AppendRequest, RaftMessage, SnapshotRequest } from "./messages.ts";
import { members, TestMember } from "../../tests/doubles/protocols/raft.ts";
import type { ReadOutcome } from "./types.ts";

const bytes = (length: number) => new Uint8Array(length).fill(7);
const isAppend = (it: RaftMessage): it is AppendRequest => it.type === "append_request";

/** Members that are driven by hand. Nothing is written or brought to anybody but by `talk`. */
class Group {
  nowMs = 0;
  readonly sent: RaftMessage[] = [];
  readonly reads: ReadOutcome[] = [];
  /** Whose disk ends no write. */
  readonly stuck = new Set<number>();
  readonly all: readonly TestMember[];

  constructor(
    voters: readonly number[],
    config: Partial<RaftConfig> = {},
    learners: number[] = [],
  ) {
    const first = { members: members(voters, learners) };
    const watcher = {
      send: (message: RaftMessage) => void this.sent.push(message),
      read: (outcome: ReadOutcome) => void this.reads.push(outcome),
    };
    this.all = first.members.map(({ id }) =>
      new TestMember(id, () => 0.5, config, watcher, first, 0)
    );
    this.timeOut(1);
    this.talk();
    assert.equal(this.get(1).role, "leader");
  }

  get(id: number): RaftMachine {
    return this.all[id - 1]!.machine!;
  }

  timeOut(id: number): void {
    this.nowMs = Math.max(this.nowMs, this.get(id).nextTimerMs);
    this.get(id).handleTimer(this.nowMs);
  }

  /** What a member says now. */
  hear(id: number): RaftMessage[] {
    this.sent.length = 0;
    this.all[id - 1]!.drain();
    return this.sent.splice(0);
  }

  /** All is written and said, but for what does not pass. @returns what was said. */
  talk(passes: (message: RaftMessage) => boolean = () => true): RaftMessage[] {
    const said: RaftMessage[] = [];
    for (;;) {
      for (const it of this.all) it.drain();
      const heard = this.sent.splice(0).filter(passes);
      const writing = this.all.filter((it) => it.disk.pending.length > 0 && !this.stuck.has(it.id));
      if (heard.length + writing.length === 0) return said;
      for (const it of writing) it.sync(this.nowMs);
      for (const it of heard) this.get(it.to).handleMessage(it, this.nowMs);
      said.push(...heard);
    }
  }
}

Deno.test("a member that is alone leads as soon as its vote is on disk", () => {
  const alone = new TestMember(5, () => 0.5, {}, { send: () => assert.fail() }, {
    members: members([5]),
  }, 40);
  assert.equal(alone.machine!.nextTimerMs, 40);
  alone.machine!.handleTimer(40);
  alone.drain();
  assert.equal(alone.machine!.role, "candidate");
  alone.sync(41);
  assert.equal(alone.machine!.role, "leader");
});

Deno.test("an election needs no timeout, whichever follower first notices the leader's loss", () => {
  for (const lagging of [2, 3, undefined]) {
    for (const order of [[2, 3], [3, 2]]) {
      const group = new Group([1, 2, 3]);
      group.get(1).propose(bytes(1));
      group.talk(({ to }) => to !== lagging);
      for (const id of order) {
        group.get(id).handleDisconnected(1, group.nowMs);
        group.talk(({ to }) => to !== 1);
      }
      const hasLeader = order.some((id) => group.get(id).role === "leader");
      assert(hasLeader, `no leader with order ${order} and lagging member ${lagging}`);
    }
  }
});

Deno.test("a member that belongs to no group yet waits without a timer", () => {
  const it = new TestMember(5, () => 0.5, {}, { send: () => assert.fail() }, { members: [] }, 0);
  it.machine!.handleTimer(10_000);
  it.drain();
  assert.equal(it.machine!.nextTimerMs, Infinity);
  assert.equal(it.machine!.propose(bytes(1)), "not_leader");
  assert.equal(it.machine!.read(), "not_leader");
  assert.equal(it.machine!.transferLeadership(), "not_leader");
});

Deno.test("what is proposed in one turn leaves in one message, before the leader has it on disk", () => {
  const group = new Group([1, 2]);
  for (let count = 0; count < 100; count++) group.get(1).propose(bytes(10));
  const said = group.hear(1);
  assert.deepEqual(said.map((it) => isAppend(it) && it.entries.length), [100]);
  assert.equal(group.get(1).commitIndex, 1);
});

Deno.test("several messages that one write makes durable are acknowledged by one", () => {
  const group = new Group([1, 2]);
  const said: RaftMessage[] = [];
  for (let count = 0; count < 5; count++) {
    group.get(1).propose(bytes(10));
    said.push(...group.hear(1));
  }
  for (const it of said) group.get(2).handleMessage(it, group.nowMs);
  assert.deepEqual(group.hear(2), []);
  group.all[1]!.sync(group.nowMs);
  const [answer, ...rest] = group.hear(2);
  assert(answer?.type === "append_response" && answer.position.index === 6);
  assert.deepEqual(rest, []);
});

Deno.test("a member that answers nothing is sent so many bytes and no more, and the others go on", () => {
  const group = new Group([1, 2, 3], { maxInflightBytes: 10_000, maxMessageBytes: 1000 });
  let sent = 0;
  for (let count = 0; count < 100; count++) {
    assert.equal(typeof group.get(1).propose(bytes(872)), "object");
    group.talk((it) => {
      if (it.to === 3 && isAppend(it)) sent += 1000 * it.entries.length;
      return it.to !== 3;
    });
  }
  assert.equal(sent, 10_000);
  assert.equal(group.get(2).last.index, 101);
  const [it] = group.get(1).progress().filter(({ id }) => id === 3);
  assert.deepEqual([it!.matchIndex, it!.isCaughtUp], [1, false]);
});

Deno.test("what a leader takes in before it is committed is bounded, and so is each command", () => {
  const group = new Group([1, 2], { maxUncommittedBytes: 10_000, maxEntryBytes: 1000 });
  assert.equal(group.get(1).propose(bytes(1001)), "too_large");
  let taken = 0;
  while (typeof group.get(1).propose(bytes(1000)) === "object") taken++;
  assert.equal(group.get(1).propose(bytes(1000)), "busy");
  assert.equal(taken, 8);
  group.talk();
  assert.equal(typeof group.get(1).propose(bytes(1000)), "object");
});

Deno.test("a leader whose disk is stuck lets another one lead", () => {
  const group = new Group([1, 2, 3]);
  group.stuck.add(1);
  group.get(1).propose(bytes(1));
  const sinceMs = group.nowMs;
  while (group.get(1).role === "leader" && group.nowMs < sinceMs + 10_000) {
    group.timeOut(1);
    group.talk();
  }
  assert.equal(Math.round((group.nowMs - sinceMs) / 1000), 5);
  assert.equal(group.get(2).role, "leader");
  assert.equal(group.get(3).last.index, 3);
});

Deno.test("reads of one turn share a ticket, and wait for no disk", () => {
  const group = new Group([1, 2, 3]);
  const ticket = group.get(1).read();
  assert.equal(group.get(1).read(), ticket);
  group.get(1).propose(bytes(1)); // Is being written all the while.
  for (const it of group.hear(1)) group.get(it.to).handleMessage(it, group.nowMs);
  for (const it of [...group.hear(2), ...group.hear(3)]) {
    group.get(1).handleMessage(it, group.nowMs);
  }
  group.hear(1);
  assert.deepEqual(group.reads, [{ ticket, granted: true }]);
  assert.notEqual(group.get(1).read(), ticket);
});

Deno.test("reads that no majority confirms are bounded", () => {
  const group = new Group([1, 2]);
  let turns = 0;
  while (typeof group.get(1).read() === "number") {
    turns++;
    group.hear(1);
  }
  assert.equal(group.get(1).read(), "busy");
  assert.equal(turns, 4096);
});

/** Member 3 missed entries that are only in a snapshot of several pieces by now. */
function withLaggard(config: Partial<RaftConfig> = {}): Group {
  const group = new Group([1, 2, 3], { maxLogBytes: 500, ...config });
  for (let count = 0; count < 5; count++) group.get(1).propose(bytes(10));
  group.talk(({ to }) => to !== 3);
  group.all[0]!.compact();
  group.get(1).handleDisconnected(3, group.nowMs);
  return group;
}
const isPiece = (it: RaftMessage): it is SnapshotRequest => it.type === "snapshot_request";

Deno.test("a snapshot goes on where a broken connection ended it", () => {
  const group = withLaggard();
  group.timeOut(1);
  let pieces = 0;
  const first = group.talk((it) => !isPiece(it) || ++pieces <= 2).filter(isPiece);
  assert.deepEqual(first.map(({ piece }) => piece.offset), [0, 16]);
  group.get(1).handleDisconnected(3, group.nowMs);
  group.timeOut(1);
  const rest = group.talk().filter(isPiece);
  assert.equal(rest[0]!.piece.offset, 32);
  assert.deepEqual(group.all[2]!.state, group.all[0]!.state);
});

Deno.test("a repeated piece or answer of a snapshot does not double what follows", () => {
  const group = withLaggard();
  group.timeOut(1);
  const twice = ({ type }: RaftMessage) =>
    type === "snapshot_request" || type === "snapshot_response";
  const pieces = new Map<number, number>();
  for (let turns = 0; turns < 100; turns++) {
    for (const it of group.all) {
      it.drain();
      it.sync(group.nowMs);
    }
    for (const it of group.sent.splice(0)) {
      if (isPiece(it)) pieces.set(it.piece.offset, (pieces.get(it.piece.offset) ?? 0) + 1);
      for (let copy = 0; copy < (twice(it) ? 2 : 1); copy++) {
        group.get(it.to).handleMessage(it, group.nowMs);
      }
    }
  }
  assert.deepEqual(group.all[2]!.state, group.all[0]!.state);
  assert.deepEqual([...new Set(pieces.values())], [1]);
});

Deno.test("a snapshot that comes later than the entries in it replaces nothing", () => {
  const group = withLaggard();
  group.timeOut(1);
  const late = group.talk((it) => !isPiece(it) || it.piece.offset === 0).find(isPiece)!;
  group.talk();
  const { state, disk } = group.all[1]!;
  const whole = { ...late, to: 2, piece: { ...late.piece, last: true } };
  group.get(2).handleMessage(whole, group.nowMs);
  group.talk();
  assert.equal(disk.snapshot.index, 0);
  assert.equal(group.all[1]!.state, state);
});

Deno.test("the log keeps what a member has yet to get, as long as there is room", () => {
  const group = new Group([1, 2, 3], { maxLogBytes: 2000, maxMessageBytes: 300 });
  const propose = () => {
    for (let count = 0; count < 5; count++) group.get(1).propose(bytes(72));
    group.talk(({ to }) => to !== 3);
  };
  propose();
  assert.equal(group.get(1).snapshotAt(6), undefined);
  group.get(1).compact(6);
  assert.equal(group.get(1).logBytes, 5 * 200);
  propose();
  assert.equal(group.get(1).snapshotAt(11)!.index, 11);
  group.get(1).compact(11);
  assert.equal(group.get(1).logBytes, 0);
});

Deno.test("a member says which entry, and who was a member, belongs to a state", () => {
  const group = new Group([1, 2], {}, [3]);
  group.get(1).propose(bytes(1));
  group.get(1).changeMembers(members([1, 2]));
  assert.equal(group.get(1).snapshotAt(2), undefined);
  group.talk();
  assert.deepEqual(group.get(1).snapshotAt(2)!.membership.members, members([1, 2], [3]));
  assert.deepEqual(group.get(1).snapshotAt(3)!.membership.members, members([1, 2]));
});

Deno.test("what cannot be on a disk or in the options is refused by name", () => {
  const snapshot = { index: 3, term: 2, membership: { members: members([1]) } };
  const entry = { index: 4, term: 2, kind: "command", payload: bytes(1) } as const;
  const start = (ballot: number, entries: readonly typeof entry[], options = {}) => () =>
    new RaftMachine({
      id: 1,
      random: () => 0,
      stored: { ballot: { term: ballot, vote: 0 }, snapshot, entries },
      ...options,
    }, 0);
  start(2, [entry])();
  assert.throws(start(2, [{ ...entry, index: 5 } as never]), /entry 5 .* cannot follow entry 3/);
  assert.throws(start(2, [{ ...entry, term: 1 } as never]), /term 1 cannot follow/);
  assert.throws(start(1, []), /stored term 1 is older than the log/);
  assert.throws(start(2, [], { id: 0 }), /id must be a whole number/);
  assert.throws(
    start(2, [], { config: { heartbeatMs: 500 } }),
    /heartbeatMs must be at most a third/,
  );
  assert.throws(start(2, [], { config: { maxLogBytes: 0 } }), /maxLogBytes must be 1 or more/);
});

Deno.test("after a crash between a new snapshot and the end of the old log, the snapshot holds", () => {
  const snapshot = { index: 2, term: 5, membership: { members: members([1]) } };
  const old = [1, 2, 3].map((index) => ({
    index,
    term: 1,
    kind: "command" as const,
    payload: bytes(1),
  }));
  const stored = { ballot: { term: 5, vote: 0 }, snapshot, entries: old };
  const machine = new RaftMachine({ id: 1, random: () => 0, stored }, 0);
  assert.deepEqual(machine.last, { index: 2, term: 5 });
});

Deno.test("the news of a commit goes with the next entry, or alone when it has lingered", () => {
  const group = new Group([1, 2, 3], { lingerMs: 3 });
  const [leader, follower] = [group.get(1), group.get(2)];
  for (let i = 0; i < 2; i++) {
    leader.propose(bytes(1));
    group.talk();
    assert.equal(follower.commitIndex, leader.commitIndex - 1);
  }
  assert.equal(leader.nextTimerMs, group.nowMs + 3);
  group.timeOut(1);
  group.talk();
  assert.equal(follower.commitIndex, leader.commitIndex);
  assert.ok(leader.nextTimerMs > group.nowMs + 3);
});

/** A group of three that has just written, and seen that member 3 takes a millisecond longer than 2. */
function busyGroup(): Group {
  const group = new Group([1, 2, 3], { lingerMs: 5 });
  group.stuck.add(3);
  group.get(1).propose(bytes(1));
  group.talk();
  group.nowMs++;
  group.stuck.clear();
  group.talk();
  return group;
}

const carried = (said: RaftMessage[]) =>
  said.filter(isAppend).filter((it) => it.entries.length > 0).map((
    it,
  ) => [it.to, it.entries.length]);

Deno.test("in a busy group the quickest majority gets each entry, and the others several at once", () => {
  const group = busyGroup();
  const leader = group.get(1);
  for (let i = 0; i < 3; i++) {
    leader.propose(bytes(1));
    assert.deepEqual(carried(group.talk()), [[2, 1]]);
    assert.equal(leader.commitIndex, leader.last.index);
  }
  leader.handleTimer(group.nowMs += 18);
  assert.deepEqual(carried(group.talk()), []);
  assert.equal(leader.nextTimerMs, group.nowMs + 1);
  group.timeOut(1);
  assert.deepEqual(carried(group.talk()), [[3, 3]]);

  leader.handleTimer(group.nowMs += 20);
  leader.propose(bytes(1));
  assert.deepEqual(carried(group.talk()), [[2, 1], [3, 1]], "after a pause all get it at once");
});

Deno.test("a quick member that stalls holds up one decision, for no longer than entries linger", () => {
  const group = busyGroup();
  const [leader, stalledMs] = [group.get(1), group.nowMs];
  group.stuck.add(2);
  leader.propose(bytes(1));
  group.talk();
  assert.equal(leader.commitIndex, leader.last.index - 1);
  group.timeOut(1);
  group.talk();
  assert.ok(group.nowMs <= stalledMs + 5);
  for (let i = 0; i < 3; i++) {
    assert.equal(leader.commitIndex, leader.last.index);
    leader.propose(bytes(1));
    group.talk();
  }
});

Deno.test("a member whose entries are deferred gets the commit index with them, not before", () => {
  const group = busyGroup();
  const [leader, slower] = [group.get(1), group.get(3)];
  const sent: RaftMessage[] = [];
  for (let ms = 1; ms < 20; ms++) {
    leader.propose(bytes(1));
    sent.push(...group.talk());
    leader.handleTimer(++group.nowMs);
  }
  assert.deepEqual(sent.filter(({ to }) => to === 3), []);
  group.talk();
  assert.equal(slower.commitIndex, leader.commitIndex);
});

Deno.test("a member that is removed hears of it, though news linger", () => {
  const group = busyGroup();
  group.get(1).changeMembers(members([1, 2]));
  group.talk();
  assert.deepEqual(group.get(3).committedMembership, { members: members([1, 2]) });
});
