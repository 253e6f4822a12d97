import assert from "node:assert/strict";
import { checkLinearizability } from "../linearizability.ts";
import { seeded } from "../../tests/doubles/protocols/common.ts";
import {
  decodeShardMessages,
  encodeShardMessages,
  readLeaseMs,
  ReadLeases,
  ShardCopy,
  ShardLeader,
} from "./mod.ts";

const register = {
  initial: 0,
  step: (value, { write }, output) => write ? [write] : output === value ? [value] : [],
};

/** One host of the model. Its state is a register, and its disk loses nothing. */
class ModelHost {
  copy = new ShardCopy(0);
  record;
  leader;
  leases;
  primary = "";
  applied = 0;
  value = 0;
  reads = [];
  writes = new Map();
  /** The record that it waits to propose, and the first epoch that this process may lead. */
  change;
  firstEpoch = 0;
  pausedUntil = 0;

  constructor(readonly node: string, id: number, readonly clockRate: number) {
    this.copy.replace(id, 1, 0, 0);
  }
}

/**
 * Four hosts of one shard, over a network that loses, delays and is cut. Hosts pause and restart, and
 * their clocks drift. A proposal takes effect some time after it is sent, and each host learns of the
 * new record at its own time.
 */
class Model {
  readonly history = [];
  time = 0;
  readonly #random;
  readonly #Leases;
  readonly #hosts: ModelHost[];
  readonly #leaseMs: number;
  /** Each seed favours some events, since a rare order of them needs several at once. */
  readonly #odds;
  #record;
  #events = [];
  #cut = { node: "", until: 0 };
  #order = 0;
  #values = 0;

  constructor(seed: number, Leases = ReadLeases) {
    const random = this.#random = seeded(seed);
    this.#Leases = Leases;
    const either = (a: number, b: number) => this.#chance(0.5) ? a : b;
    this.#odds = {
      change: either(0.03, 0.15),
      drop: either(0.1, 0.6),
      takeover: either(0.1, 0.6),
      restart: either(0.01, 0.5),
      slowWrite: either(0.2, 0.8),
      learn: new Map([..."abcd"].map((node) => [node, either(0.02, 0.6)])),
      write: new Map([..."abcd"].map((node) => [node, either(0.02, 0.6)])),
    };
    this.#leaseMs = seed % 4 === 0 ? 0 : readLeaseMs;
    this.#hosts = [..."abcd"].map((node, at) => new ModelHost(node, at + 1, 1 + 0.24 * random()));
    this.#record = { version: 1, epoch: 1, members: this.#hosts.slice(0, 3).map(memberOf) };
    for (const host of this.#hosts) {
      this.#restart(host);
      host.firstEpoch = 0;
      host.record = this.#record;
    }
  }

  run(): this {
    for (; this.time < 6000; this.time += 5) {
      const due = this.#events.filter((it) => it.at <= this.time && !this.#isPaused(it.host));
      this.#events = this.#events.filter((it) => !due.includes(it));
      for (const { run } of due) run();
      if (this.#chance(0.01)) this.#cut = { node: this.#pick().node, until: this.time + 400 };
      for (const host of this.#hosts) if (!this.#isPaused(host)) this.#step(host);
    }
    return this;
  }

  #step(host: ModelHost): void {
    const isCut = this.#isCut(host.node);
    const isNamed = this.#record.members[0].node === host.node;
    if (this.#chance(isCut ? 0.002 : isNamed ? 0.5 : this.#odds.learn.get(host.node))) {
      this.#learn(host);
    }
    if (this.#chance(0.002)) host.pausedUntil = this.time + 300 * this.#random();
    if (this.#chance(host.change?.isSent ? this.#odds.restart : 0.002)) this.#restart(host);
    if (this.#chance(this.#odds.change)) this.#planChange(host);
    this.#propose(host);
    this.#lead(host);
    if (this.#chance(this.#odds.write.get(host.node))) this.#write(host);
    if (host.reads.length < 2 && this.#chance(0.4)) this.#read(host);
    if (this.time % 20 === 0) host.leader?.handleTick();
    this.#replicate(host);
    this.#settleReads(host);
  }

  #restart(host: ModelHost): void {
    const asker = ++this.#order;
    host.leases = new this.#Leases(host.node, asker, [host]);
    Object.assign(host, { leader: undefined, change: undefined, reads: [], writes: new Map() });
    host.leases.recall(this.#clock(host).nowMs);
    host.firstEpoch = this.#record.epoch + 1;
    host.record = this.#record;
  }

  #learn(host: ModelHost): void {
    if (host.record === this.#record) return;
    const wasMember = isMember(host);
    const { epoch, members } = host.record = this.#record;
    host.change = undefined;
    if (host.leader?.epoch === epoch) host.leader.setBackups(members.slice(1));
    else host.leader = undefined;
    // A new member has promised nothing, so its first moments are the most dangerous.
    if (!wasMember) this.#planChange(host);
  }

  /** A primary drops or adds a backup. Any other member takes over, and may drop some. */
  #planChange(host: ModelHost): void {
    const { record, leader } = host;
    if (host.change || !isMember(host)) return;
    const others = record.members.filter((it) => it.node !== host.node);
    const mayHandOver = leader !== undefined && others.length > 0 && this.handoverOdds > 0;
    if (mayHandOver && this.#chance(this.handoverOdds)) return this.#planHandover(host);
    const kept = others.filter(({ node }) => !this.#isCut(node) && !this.#chance(this.#odds.drop));
    const isStuck = record.members[0].node === host.node ||
      others.some((it) => this.#isCut(it.node));
    if (leader === undefined && !this.#chance(isStuck ? 0.7 : this.#odds.takeover)) return;
    const backups = leader?.caughtUp.length ? [...others, ...leader.caughtUp] : kept;
    const members = [memberOf(host), ...backups];
    const epoch = leader === undefined ? Math.max(record.epoch, host.copy.epoch) + 1 : record.epoch;
    leader?.propose(members);
    const { nowMs } = this.#clock(host);
    const dueMs = nowMs + host.leases.beginChange(0, members, nowMs);
    host.change = { next: { version: record.version + 1, epoch, members }, dueMs, isSent: false };
  }

  #planHandover(host: ModelHost): void {
    const { version, epoch, members: [own, ...backups] } = host.record;
    const members = [...backups, own];
    const next = { version: version + 1, epoch: epoch + 1, handover: epoch + 1, members };
    host.change = { next, dueMs: 0, isSent: false };
  }

  #propose(host: ModelHost): void {
    const { change } = host;
    if (!change || change.isSent || this.#clock(host).nowMs < change.dueMs) return;
    change.isSent = true;
    this.#later(undefined, this.#chance(this.#odds.slowWrite) ? 500 : 20, () => {
      if (this.#record.version + 1 === change.next.version) this.#record = change.next;
    });
  }

  #lead(host: ModelHost): void {
    const { epoch, members } = host.record;
    if (host.leader || members[0].node !== host.node) return;
    if (epoch <= host.copy.epoch || epoch < host.firstEpoch) return;
    if (this.waitsToLead(host.leases, this.#clock(host).nowMs)) return;
    host.leader = new ShardLeader(host.copy, epoch, 1);
    host.leader.setMinCopies(1);
    host.leader.setBackups(members.slice(1));
    host.writes.clear();
  }

  waitsToLead(leases, nowMs: number): boolean {
    return leases.termWaitMs(0, nowMs) > 0;
  }

  /** The chance that a primary's next change is a handover. */
  get handoverOdds(): number {
    return 0;
  }

  #write(host: ModelHost): void {
    if (host.leader === undefined || host.writes.size > 0) return;
    const write = ++this.#values;
    const operation = { input: { write }, begin: ++this.#order, client: host.node };
    this.history.push(operation);
    host.writes.set(host.leader.append(Uint8Array.of(write >> 8, write)), operation);
  }

  #read(host: ModelHost): void {
    const time = this.#clock(host);
    const read = host.leases.beginRead(0, time);
    if (read === undefined) return;
    host.reads.push({ read, begin: ++this.#order, until: this.time + 500 });
    if (read.round === 0 && !this.#chance(0.2)) return;
    const leaseMs = this.#chance(0.02) ? 0 : this.#leaseMs;
    for (const [to, question] of host.leases.nextRound([0], leaseMs, time)) {
      this.#send(host, to, question);
    }
  }

  #settleReads(host: ModelHost): void {
    host.reads = host.reads.filter(({ read, begin, until }) => {
      const outcome = host.leases.outcomeOf(read, this.#clock(host));
      if (outcome !== "current") return outcome === "waiting" && this.time < until;
      this.history.push({ input: {}, output: host.value, begin, end: ++this.#order });
      return false;
    });
  }

  #replicate(host: ModelHost): void {
    const { copy, leader } = host;
    copy.skipWrites();
    const others = this.#hosts.map((it) => it.node).filter((it) => it !== host.node);
    if (this.#chance(0.05)) leader?.setLearners(others);
    leader?.advance();
    while (host.applied < copy.commit) {
      const entry = copy.log.entryAt(++host.applied);
      if (entry.length > 0) host.value = entry[0] << 8 | entry[1];
      const write = leader && host.writes.get(host.applied);
      if (write) write.end = ++this.#order;
      host.writes.delete(host.applied);
    }
    leader?.takeAppends(() => true, (to, append) => this.#send(host, to, append));
    leader?.takeCommits(() => true, (to, commit) => this.#send(host, to, commit));
    const ack = copy.takeAck();
    if (ack) this.#send(host, host.primary, ack);
  }

  #send(from: ModelHost, to: string, sent): void {
    if (this.#isCut(from.node) || this.#isCut(to) || this.#chance(0.02)) return;
    const host = this.#hosts.find((it) => it.node === to);
    const [message] = decodeShardMessages(encodeShardMessages([sent]));
    this.#later(host, this.#chance(0.02) ? 300 : 8, () => this.#receive(host, from.node, message));
  }

  #receive(host: ModelHost, from: string, message): void {
    const { copy, leader, leases } = host;
    if (message.kind === "vouch") {
      this.#send(host, from, leases.answer(from, message, this.#clock(host).nowMs));
    } else if (message.kind === "vouched") leases.handleAnswer(from, message);
    else if (message.kind === "commit") copy.handleCommit(message);
    else if (message.kind === "ack") leader?.handleAck(from, message);
    else if (message.kind === "reject") {
      if (leader?.handleReject(from, message) === "deposed") host.leader = undefined;
    } else {
      if (message.epoch > copy.epoch) host.leader = undefined;
      const reject = copy.handleAppend(message);
      if (reject) this.#send(host, from, reject);
      else host.primary = from;
    }
  }

  #later(host: ModelHost | undefined, maxMs: number, run: () => void): void {
    this.#events.push({ host, at: this.time + maxMs * this.#random(), run });
  }

  #clock({ clockRate }: ModelHost) {
    return { nowMs: this.time * clockRate, wallMs: this.time * clockRate };
  }

  #isCut(node: string): boolean {
    return this.#cut.node === node && this.time < this.#cut.until;
  }

  #isPaused(host: ModelHost | undefined): boolean {
    return host !== undefined && this.time < host.pausedUntil;
  }

  #chance(probability: number): boolean {
    return this.#random() < probability;
  }

  #pick(): ModelHost {
    return this.#hosts[Math.floor(this.#random() * this.#hosts.length)];
  }
}

function isMember({ node, record }: ModelHost): boolean {
  return record.members.some((it) => it.node === node);
}

function memberOf({ node, copy }: ModelHost) {
  return { node, copy: copy.id };
}

/**
 * Each write has a value of its own. So one without an answer has ended when it is first read, and
 * one that is never read may as well not have happened. That keeps the search short.
 */
function verdictOf({ history }: Model): string {
  const reads = history.filter((it) => "output" in it);
  const firstReads = new Map(reads.toReversed().map((it) => [it.output, it.end]));
  const ended = history.map((it) => ({ ...it, end: it.end ?? firstReads.get(it.input.write) }));
  const known = ended.filter((it) => it.end !== undefined);
  return checkLinearizability(register, known, { maxSteps: 100_000 }).verdict;
}

const seedCount = Deno.args.includes("--thorough") ? 5000 : 100;

Deno.test("reads from any copy are linearizable under loss, pauses, drift and changes of members", () => {
  let reads = 0;
  for (let seed = 1; seed <= seedCount; seed++) {
    const model = new Model(seed).run();
    assert.equal(verdictOf(model), "linearizable", `seed ${seed}`);
    reads += model.history.filter((it) => "output" in it).length;
  }
  assert.ok(reads > 100 * seedCount);
});

class HandoverModel extends Model {
  override get handoverOdds() {
    return 0.4;
  }
}

Deno.test("reads are linearizable although a handover waits for no lease", () => {
  for (let seed = 1; seed <= seedCount; seed++) {
    assert.equal(verdictOf(new HandoverModel(seed).run()), "linearizable", `seed ${seed}`);
  }
});

class OneShardLeases extends ReadLeases {
  readonly #shard;

  constructor(self, asker, shards) {
    super(self, asker, shards);
    this.#shard = shards[0];
  }

  isAdding(members): boolean {
    return members.length > this.#shard.record.members.length;
  }
}

class WithoutEntries extends ReadLeases {
  override outcomeOf(read, time) {
    return super.outcomeOf({ ...read, sequence: 0 }, time);
  }
}

class WithoutVouchers extends ReadLeases {
  override outcomeOf(read, time) {
    return super.outcomeOf({ ...read, round: 0 }, time);
  }
}

class HastyDrop extends OneShardLeases {
  override beginChange(shard, members, nowMs) {
    const waitMs = super.beginChange(shard, members, nowMs);
    return this.isAdding(members) ? waitMs : 0;
  }
}

class HastyAdd extends OneShardLeases {
  override beginChange(shard, members, nowMs) {
    const waitMs = super.beginChange(shard, members, nowMs);
    return this.isAdding(members) ? 0 : waitMs;
  }
}

class HastyVoucher extends ReadLeases {
  override isChanging() {
    return false;
  }
}

class HastyRestart extends ReadLeases {
  override recall() {}
}

class HastyLeaderModel extends Model {
  override waitsToLead() {
    return false;
  }
}

// The search starts at a seed that is known to fail. After a change of the model it takes longer.
const omissions = [
  { wait: "for its entries to be applied", from: 3, Leases: WithoutEntries },
  { wait: "for the other members to vouch", from: 4, Leases: WithoutVouchers },
  { wait: "for leases before it drops a member", from: 166, Leases: HastyDrop },
  { wait: "for leases before it adds a member", from: 302, Leases: HastyAdd },
  { wait: "for a new record before it vouches again", from: 30, Leases: HastyVoucher },
  { wait: "for the leases that a restart has forgotten", from: 229, Leases: HastyRestart },
  { wait: "for leases before it leads", from: 137, Faulty: HastyLeaderModel },
];

for (const { wait, from, Leases, Faulty = Model } of omissions) {
  Deno.test(`the model fails if a host does not wait ${wait}`, () => {
    const seeds = Array.from({ length: 3000 }, (_, at) => from + at);
    const failing = seeds.find((it) => verdictOf(new Faulty(it, Leases).run()) === "violated");
    assert.notEqual(failing, undefined);
    assert.equal(verdictOf(new Model(failing).run()), "linearizable");
  });
}
