/** The messages and timers of read leases, on one host. The test plays the other host. */
import assert from "node:assert/strict";
import { readLeaseMs, ShardCopy, ShardLeader } from "@mycnet/protocols/replication";
import { fakeHost } from "../../../../tests/doubles/kernel.ts";
import { Flusher } from "../flow_control/flusher.ts";
import { LocalReads } from "./local_reads.ts";

const a = { node: "a", copy: 1 };
const b = { node: "b", copy: 2 };

/** The reads of a log with one shard, whose primary is `a` and whose backup is `b`. */
class Reader {
  readonly host = fakeHost();
  readonly settings = { isHosting: true, trustsClock: true, isStaying: true, canAsk: true };
  /** What this host has sent to the other. */
  readonly sent = [];
  readonly shard;
  readonly reads: LocalReads;
  readonly #other: string;
  flushes = 0;

  constructor(self, members = [a, b]) {
    const copy = new ShardCopy(0);
    copy.replace(self.copy, 7, 0, 0);
    const record = { version: 5, epoch: 1, members };
    const leader = self === a ? new ShardLeader(copy, 1, 7) : undefined;
    leader?.setMinCopies(1);
    leader?.setBackups(members.slice(1));
    this.shard = { number: 0, record, copy, leader, applied: copy.log.last };
    this.#other = self === a ? "b" : "a";
    this.reads = new LocalReads({
      host: this.host,
      self: self.node,
      shards: [this.shard],
      flusher: new Flusher(this.host, () => this.flushes++),
      queue: (_, messages) => this.sent.push(...messages),
      isHosting: () => this.settings.isHosting,
      trustsClock: () => this.settings.trustsClock,
      isStaying: () => this.settings.isStaying,
      canAsk: () => this.settings.canAsk,
    });
  }

  /** Returns a host that has read once at time 0, and holds a lease. */
  static async leased(self): Promise<Reader> {
    const reader = new Reader(self);
    const confirmed = reader.confirm();
    await reader.answer();
    assert.equal(await confirmed, true);
    return reader;
  }

  confirm(): boolean | Promise<boolean> {
    return this.reads.confirm(this.shard);
  }

  /** Lets time pass, and returns what was sent. */
  async sentWithin(ms: number) {
    await this.host.advance(ms);
    await this.host.barrier();
    return this.sent.splice(0);
  }

  /** Answers the one question that is due. */
  async answer(): Promise<void> {
    const questions = await this.sentWithin(0);
    assert.equal(questions.length, 1);
    this.reads.handleAnswer(this.#other, { ...questions[0], kind: "vouched", versions: [5] });
  }

  /** Has the other host ask for a lease. */
  hearQuestion(wantsCommits: number): void {
    const question = { kind: "vouch", shard: 0, count: 1, asker: 9, round: 1, wantsCommits };
    this.reads.handleQuestion(this.#other, { ...question, leaseMs: readLeaseMs });
  }

  /** Has the primary commit an entry. */
  commit(): void {
    const { leader, copy } = this.shard;
    const matched = leader.append(Uint8Array.of(1));
    copy.skipWrites();
    const round = leader.nextRound();
    leader.handleAck("b", { kind: "ack", shard: 0, epoch: 1, copy: b.copy, round, matched });
    leader.advance();
    this.reads.handleProgress(this.shard);
  }
}

const kindsOf = (messages) => messages.map((it) => it.kind);

Deno.test("the first read waits for a round, and later ones use its lease", async () => {
  const reader = new Reader(b);
  const { reads, shard } = reader;
  assert.equal(reads.isCurrent(shard), false);
  reader.confirm();
  assert.equal(reads.isAwaited(shard), true);
  await reader.answer();
  assert.deepEqual([reads.isAwaited(shard), reads.isCurrent(shard)], [false, true]);
  assert.deepEqual([reader.confirm(), await reader.sentWithin(0)], [true, []]);
});

Deno.test("a read goes to the primary at once if this host may not read, or cannot ask", async () => {
  for (const setting of ["isHosting", "canAsk"]) {
    const reader = new Reader(b);
    reader.settings[setting] = false;
    assert.deepEqual([reader.confirm(), await reader.sentWithin(300)], [false, []]);
  }
});

Deno.test("leases are renewed every 100 ms, until two seconds after the last read", async () => {
  const reader = await Reader.leased(b);
  reader.confirm();
  assert.equal((await reader.sentWithin(3000)).length, 19);
  assert.equal(reader.host.pendingTimers, 0);
  reader.confirm();
  assert.equal((await reader.sentWithin(150)).length, 2);
});

Deno.test("a shard with one copy needs no lease, message or timer", () => {
  const reader = new Reader(a, [a]);
  assert.deepEqual([reader.confirm(), reader.host.pendingTimers], [true, 0]);
});

Deno.test("a host that leaves returns its leases at once, and renews no more", async () => {
  const reader = await Reader.leased(b);
  reader.settings.isStaying = false;
  reader.reads.reviewLeases();
  assert.deepEqual((await reader.sentWithin(0)).map((it) => it.leaseMs), [0]);
  await reader.sentWithin(100);
  assert.equal(reader.host.pendingTimers, 0);
});

Deno.test("a backup that lacks an entry asks for commits only if it does not get them yet", async () => {
  const reader = await Reader.leased(b);
  const { reads, shard } = reader;
  shard.copy.log.push(1, Uint8Array.of(1));
  const confirmed = reader.confirm();
  assert.deepEqual(await reader.sentWithin(0), []);
  shard.applied = 1;
  reads.handleProgress(shard);
  assert.deepEqual([reads.isAwaited(shard), await confirmed], [false, true]);
});

Deno.test("only a host that reads a backup wants to be told of commits", async () => {
  for (const [self, wantsCommits] of [[a, 0], [b, 1]]) {
    const reader = new Reader(self);
    reader.confirm();
    assert.equal((await reader.sentWithin(0))[0].wantsCommits, wantsCommits);
  }
});

Deno.test("a primary tells a backup of commits for one lease after it has asked for them", async () => {
  const primary = new Reader(a);
  primary.commit();
  primary.hearQuestion(0);
  assert.deepEqual([kindsOf(await primary.sentWithin(0)), primary.flushes], [["vouched"], 0]);
  primary.hearQuestion(1);
  assert.deepEqual(kindsOf(await primary.sentWithin(0)), ["vouched", "commit"]);
  primary.reads.handleProgress(primary.shard);
  assert.deepEqual([await primary.sentWithin(0), primary.flushes], [[], 1]);
  primary.commit();
  assert.deepEqual(kindsOf(await primary.sentWithin(readLeaseMs)), ["commit"]);
  primary.commit();
  assert.deepEqual(await primary.sentWithin(0), []);
});

Deno.test("a commit notice brings no further round with it", async () => {
  const primary = await Reader.leased(a);
  primary.commit();
  primary.hearQuestion(1);
  assert.deepEqual(kindsOf(await primary.sentWithin(0)), ["vouched", "commit"]);
});

Deno.test("a stopped log ends its reads, and neither reads, asks nor vouches", async () => {
  const reader = new Reader(b);
  const confirmed = reader.confirm();
  reader.reads[Symbol.dispose]();
  assert.equal(reader.host.pendingTimers, 0);
  assert.deepEqual([await confirmed, reader.confirm()], [false, false]);
  reader.hearQuestion(1);
  assert.deepEqual(await reader.sentWithin(0), []);
});
