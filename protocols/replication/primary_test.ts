import assert from "node:assert/strict";
import { ShardCopy, ShardLeader } from "./mod.ts";

const b = { node: "b", copy: 2 };
const c = { node: "c", copy: 3 };
const small = Uint8Array.of(1);
const large = new Uint8Array(200 * 1024);

/** The primary of epoch 2. Its log has committed entries up to 10, and its term starts at 11. */
class Primary {
  readonly copy = new ShardCopy(0);
  readonly leader: ShardLeader;
  /** The round of the latest append. */
  round = 0;

  /** @param base the entries up to here are no longer in memory. */
  constructor({ backups = [b], learners = [], base = 0, entry = small } = {}) {
    this.copy.replace(1, 7, base, Math.min(base, 1));
    while (this.copy.log.last < 10) this.copy.log.push(1, entry);
    this.copy.commitTo(10);
    this.leader = new ShardLeader(this.copy, 2, 7);
    this.leader.setMinCopies(1);
    this.leader.setBackups(backups);
    this.leader.setLearners(learners.map((it) => it.node));
    this.copy.skipWrites();
  }

  /** Returns a primary whose followers have all acknowledged the start of the term. */
  static settled({ backups = [b], learners = [] } = {}): Primary {
    const primary = new Primary({ backups, learners });
    primary.send();
    for (const it of [...backups, ...learners]) primary.ack(it, 11);
    return primary;
  }

  append(entry = small): void {
    this.leader.append(entry);
    this.copy.skipWrites();
  }

  /** Returns the appends that are due, each as `<node> <previous>+<number of entries>`. */
  send(admit?): string[] {
    const sent: string[] = [];
    this.leader.takeAppends(() => true, (node, { previous, entries, round }) => {
      sent.push(`${node} ${previous}+${entries.length}`);
      this.round = round;
    }, admit);
    return sent;
  }

  /** Returns true if a learner has caught up. */
  ack({ node, copy }, matched: number, fields = {}): boolean {
    const ack = { kind: "ack", shard: 0, epoch: 2, copy, round: this.round, matched, ...fields };
    const hasCaughtUp = this.leader.handleAck(node, ack);
    this.leader.advance();
    return hasCaughtUp;
  }

  /** By default the follower has entries up to 8, of which 4 are committed. */
  reject({ node, copy }, fields = {}) {
    const header = { kind: "reject", shard: 0, epoch: 2, copy, round: this.round, lineage: 7 };
    const log = { previous: 10, commit: 4, last: 8, lastEpoch: 1 };
    return this.leader.handleReject(node, { ...header, ...log, ...fields });
  }

  /** Returns the numbers of the ticks after which something is sent. */
  ticksThatSend(count: number, afterTick = () => {}): number[] {
    const ticks = Array.from({ length: count }, (_, at) => at + 1);
    return ticks.filter(() => {
      this.leader.handleTick();
      afterTick();
      return this.send().length > 0;
    });
  }

  get followers(): string[] {
    return [...this.leader.followers].map((it) => it.node);
  }
}

Deno.test("a term verifies its copy, and sends nothing until its epoch is on disk", () => {
  const copy = new ShardCopy(0);
  copy.replay({ ...copy.takeWrite(), copy: 1 });
  const leader = new ShardLeader(copy, 2, 7);
  assert.deepEqual([copy.epoch, copy.lineage, copy.isVerified], [2, 7, true]);
  leader.setBackups([b]);
  leader.takeAppends(() => true, () => assert.fail("sent"));
  assert.equal(leader.hasAppends, true);
});

Deno.test("an entry is sent once, when the link and the window have room", () => {
  const primary = Primary.settled();
  assert.deepEqual([primary.leader.hasAppends, primary.send()], [false, []]);
  for (let count = 0; count < 12; count++) primary.append(large);
  primary.leader.takeAppends(() => false, () => assert.fail("sent"));
  const sent = [primary.send(), primary.send(), primary.send()];
  assert.deepEqual(sent, [["b 11+10"], ["b 21+1"], []]);
  primary.ack(b, 21);
  assert.deepEqual(primary.send(), ["b 22+1"]);
});

Deno.test("a commit needs every backup, and the first entry of the term", () => {
  const primary = new Primary({ backups: [b, c] });
  primary.send();
  primary.ack(b, 11);
  assert.equal(primary.copy.commit, 10);
  primary.ack(c, 10);
  assert.deepEqual([primary.copy.commit, primary.leader.confirmed], [10, 0]);
  primary.ack(c, 11);
  assert.deepEqual([primary.copy.commit, primary.leader.confirmed], [11, primary.round]);
});

Deno.test("nothing is committed while the members are too few or are not accepted", () => {
  const primary = new Primary();
  const { leader, copy } = primary;
  primary.send();
  leader.setMinCopies(3);
  primary.ack(b, 11);
  assert.equal(copy.commit, 10);
  leader.setMinCopies(2, (backups) => backups.includes(c));
  assert.equal(leader.mayCommit, false);
  leader.setBackups([b, c]);
  assert.equal(leader.mayCommit, true);
  leader.setBackups([b]);
  assert.equal(leader.mayCommit, false);
});

Deno.test("an acknowledgement of another term, or of what was never sent, commits nothing", () => {
  const primary = Primary.settled();
  primary.append();
  primary.send();
  primary.ack(b, 12, { epoch: 1 });
  primary.ack(b, 13);
  primary.ack(b, 12, { round: primary.round + 1 });
  primary.ack(c, 12);
  assert.equal(primary.copy.commit, 11);
  assert.equal(primary.ack(b, 12), false);
  assert.deepEqual([primary.copy.commit, primary.leader.caughtUp], [12, []]);
});

Deno.test("a node's new copy inherits no progress, and its old one does not come back", () => {
  const primary = Primary.settled();
  const oldRound = primary.round;
  primary.leader.handleInstalled("b", 9, 5);
  primary.leader.handleInstalled("stranger", 9, 5);
  primary.ack(b, 11, { round: oldRound });
  const { copy, matched } = primary.leader.progressOf("b");
  assert.deepEqual([copy, matched, primary.send()], [9, 0, ["b 5+6"]]);
});

Deno.test("a learner is reported once when it has every committed entry, and commits wait for it", () => {
  const primary = new Primary({ backups: [], learners: [c] });
  primary.send();
  assert.deepEqual([primary.ack(c, 9), primary.leader.caughtUp], [false, []]);
  assert.equal(primary.copy.commit, 10);
  assert.deepEqual([primary.ack(c, 11), primary.ack(c, 11)], [true, false]);
  assert.deepEqual(primary.leader.caughtUp, [c]);
});

Deno.test("a learner that lacks released entries is not counted, and needs a snapshot", () => {
  const primary = new Primary({ backups: [], learners: [c], base: 6 });
  primary.send();
  primary.ack(c, 5);
  assert.equal(primary.copy.commit, 11);
  primary.append();
  primary.leader.advance();
  primary.copy.log.trim(12, 0);
  assert.deepEqual([primary.send(), primary.ticksThatSend(20)], [[], []]);
  primary.ack(c, 12);
  primary.reject(c, { last: 12, lastEpoch: 2 });
  assert.equal(primary.leader.progressOf("c").needsSnapshot, true);
  assert.deepEqual(primary.leader.caughtUp, []);
  primary.leader.handleInstalled("c", 9, 12);
  assert.deepEqual(primary.send(), ["c 12+0"]);
});

Deno.test("an unwanted learner is dropped, unless a record may have made it a member", () => {
  for (const isProposed of [false, true]) {
    const primary = Primary.settled({ learners: [c] });
    const { leader, copy } = primary;
    leader.propose(isProposed ? [b, c] : [b]);
    leader.setLearners([]);
    primary.append();
    primary.ack(b, 12);
    const expected = isProposed ? [true, ["b", "c"], 11] : [false, ["b"], 12];
    assert.deepEqual([leader.hasProposal, primary.followers, copy.commit], expected);
    leader.setBackups([b]);
    leader.setLearners([]);
    assert.deepEqual([leader.hasProposal, primary.followers], [false, ["b"]]);
  }
});

Deno.test("a learner that becomes a member keeps its progress", () => {
  const primary = Primary.settled({ learners: [c] });
  primary.leader.setBackups([b, c]);
  assert.deepEqual([primary.leader.caughtUp, primary.send()], [[], []]);
  assert.equal(primary.leader.progressOf("c").matched, 11);
});

Deno.test("a dropped backup is asked at the next tick, and becomes a learner", () => {
  const primary = Primary.settled();
  primary.leader.setBackups([]);
  assert.deepEqual(primary.ticksThatSend(1), [1]);
  assert.equal(primary.ack(b, 11), true);
});

Deno.test("after a refusal the primary resumes from the last entry that can match", () => {
  const cases = [
    [{}, ["b 8+3"]],
    [{ lastEpoch: 0 }, ["b 4+7"]],
    [{ lastEpoch: 0, commit: 1 }, ["b 3+8"]],
    [{ lastEpoch: 0, commit: 1, previous: 3 }, "snapshot"],
    [{ copy: 0, previous: 4 }, "snapshot"],
    [{ lineage: 8, previous: 4 }, "snapshot"],
    [{ copy: 9, previous: 4, lastEpoch: 0 }, "snapshot"],
    [{ epoch: 1 }, []],
    [{ round: 1 }, []],
  ];
  for (const [fields, expected] of cases) {
    const primary = new Primary({ base: 3 });
    primary.send();
    assert.equal(primary.reject(b, fields), undefined);
    const { needsSnapshot } = primary.leader.progressOf("b");
    assert.deepEqual(needsSnapshot ? "snapshot" : primary.send(), expected, JSON.stringify(fields));
  }
});

Deno.test("a refusal voids earlier acknowledgements, and one from a later epoch deposes", () => {
  const primary = Primary.settled();
  primary.reject(b);
  assert.equal(primary.leader.progressOf("b").matched, 0);
  assert.equal(primary.reject(c), undefined);
  assert.equal(primary.reject(c, { epoch: 3 }), "deposed");
});

Deno.test("entries are repeated after four silent ticks, and not while a follower progresses", () => {
  const primary = Primary.settled();
  for (let count = 0; count < 10; count++) primary.append();
  primary.send();
  assert.deepEqual(primary.ticksThatSend(9), [4, 8]);
  let matched = 11;
  assert.deepEqual(primary.ticksThatSend(9, () => primary.ack(b, ++matched)), []);
});

Deno.test("a resend leaves out what is acknowledged, also if that arrives late", () => {
  const primary = new Primary({ base: 3 });
  primary.send();
  primary.append();
  primary.leader.resend("b");
  primary.leader.resend("stranger");
  assert.deepEqual(primary.send(), ["b 10+2"]);
  primary.ack(b, 8);
  primary.leader.resend("b");
  primary.ack(b, 9);
  assert.deepEqual(primary.send(), ["b 9+3"]);
});

/** Returns a primary whose learner has 2 of 10 large entries, and has been sent the third. */
function withLaggingLearner(): Primary {
  const primary = new Primary({ backups: [], learners: [c], entry: large });
  primary.leader.advance();
  primary.leader.handleInstalled("c", c.copy, 1);
  primary.send();
  primary.send();
  primary.ack(c, 2);
  return primary;
}

Deno.test("a lagging learner has sixteen ticks to answer", () => {
  for (const [ticks, expected] of [[15, "c 3+1"], [16, "c 2+1"]]) {
    const primary = withLaggingLearner();
    for (let tick = 0; tick < ticks; tick++) primary.leader.handleTick();
    assert.deepEqual(primary.send(), [expected]);
  }
});

Deno.test("nothing is repeated to a learner while flow control delays its appends", () => {
  const primary = withLaggingLearner();
  for (let tick = 0; tick < 20; tick++) {
    primary.leader.handleTick();
    assert.deepEqual(primary.send(() => false), []);
  }
  assert.deepEqual(primary.send(() => true), ["c 3+1"]);
});

Deno.test("appends that a commit waits for are never delayed", () => {
  assert.deepEqual(new Primary().send(() => false), ["b 10+1"]);
});

/** Returns a primary whose commits wait for its learner's pace. */
function slowedByLearner(): Primary {
  const primary = withLaggingLearner();
  assert.equal(primary.leader.pacedBy, undefined);
  for (let count = 0; count < 30; count++) primary.append(large);
  primary.leader.advance();
  assert.equal(primary.leader.pacedBy, "c");
  return primary;
}

Deno.test("a learner no longer slows commits once it has caught up", () => {
  const { leader, copy, round } = slowedByLearner();
  leader.handleAck("c", { kind: "ack", shard: 0, epoch: 2, copy: 3, round, matched: copy.commit });
  assert.deepEqual([leader.isPaced, leader.pacedBy], [false, undefined]);
});

Deno.test("a learner no longer slows commits once it needs a snapshot", () => {
  const primary = slowedByLearner();
  const { leader, copy } = primary;
  primary.reject(c, { copy: 0 });
  leader.advance();
  assert.deepEqual([leader.isPaced, leader.pacedBy, copy.commit], [false, undefined, 41]);
});

Deno.test("an idle shard sends its commit position once, after two ticks without a commit", () => {
  const primary = Primary.settled();
  assert.deepEqual(primary.ticksThatSend(4, () => primary.ack(b, 11)), [3]);
  assert.deepEqual(primary.ticksThatSend(9, () => primary.ack(b, 11)), []);
});

Deno.test("a backup that reads is told of each commit once, and of none beyond a hold", () => {
  const primary = Primary.settled({ backups: [b, c] });
  const { leader } = primary;
  const isReading = (node) => node === "b";
  const notices = () => {
    const sent = [];
    leader.takeCommits(isReading, (node, { commit }) => sent.push(`${node} ${commit}`));
    return sent;
  };
  leader.heldAt = 10;
  assert.deepEqual([leader.hasUnsentCommit(isReading), notices()], [false, []]);
  leader.heldAt = undefined;
  assert.deepEqual([leader.hasUnsentCommit(isReading), notices()], [true, ["b 11"]]);
  assert.deepEqual(notices(), []);
});
