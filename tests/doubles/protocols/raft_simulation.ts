/**
 * A seeded, randomized simulation of a Raft group.
 *
 * It injects message loss, duplication and reordering, one-way partitions, pauses, crashes that
 * lose or tear unsynced writes, membership changes, leadership transfers and snapshots. Optionally,
 * one disk loses synced data, in place of membership changes. `run` throws if an event violates a
 * safety property (raft_properties.ts).
 *
 * Not exported by the package.
 */
import type { RaftConfig } from "../../../protocols/raft/config.ts";
import type { RaftMachine } from "../../../protocols/raft/machine.ts";
import { agreed, type RaftMember } from "../../../protocols/raft/membership.ts";
import {
  decodeRaftMessage,
  encodeRaftMessage,
  type RaftMessage,
} from "../../../protocols/raft/messages.ts";
import { SafetyChecker } from "./raft_properties.ts";
import { members, seeded, TestMember, type Watcher } from "./raft.ts";
import type { RaftEntry } from "../../../protocols/raft/entry.ts";
import type { RaftWrite } from "../../../protocols/raft/types.ts";

/** Short timeouts and small limits, so that a brief run reaches every limit. */
const config: Partial<RaftConfig> = {
  lingerMs: 3,
  silenceMs: 300,
  electionMs: 50,
  heartbeatMs: 50,
  maxMessageBytes: 600,
  maxInflightBytes: 2000,
  maxEntryBytes: 200,
  maxUncommittedBytes: 4000,
  maxLogBytes: 1000,
};

interface Event {
  readonly atMs: number;
  readonly run: () => void;
}

/** A bug that can be injected to test that the property checks catch it. */
export type Fault =
  | "unsynced vote"
  | "learner counted"
  | "old term committed"
  | "read without quorum"
  | "truncate and carry on";

/** A Raft group with its network and property checker. */
export class Simulation {
  nowMs = 0;
  /** Event counters. */
  readonly counts = {
    events: 0,
    elections: 0,
    crashes: 0,
    snapshots: 0,
    changes: 0,
    transfers: 0,
  };
  readonly running = new Map<number, TestMember>();
  readonly #random: () => number;
  readonly #fault: Fault | undefined;
  /** Sorted so that the next event is last. */
  readonly #events: Event[] = [];
  #nextId: number;
  readonly #lastId: number;
  /** The probability that a new leader crashes at once, leaving its work half done. */
  readonly #turmoil: number;
  #calm = false;
  /** The blocked directions, as `from>to`. */
  readonly #cut = new Set<string>();
  /** The paused members, with their deferred calls. */
  readonly #paused = new Map<number, (() => void)[]>();
  readonly #timers = new Map<number, number>();
  readonly #syncing = new Set<number>();
  readonly #properties = new SafetyChecker();
  readonly #config: Partial<RaftConfig>;
  readonly #hasBadDisk: boolean;
  /** Functions that restore recent earlier states of the bad disk. */
  #copies: (() => void)[] = [];
  /** The number of restarts of the member with the bad disk. */
  #restarts = 0;

  /** @param hasBadDisk member 1 loses entries and votes in its crashes. */
  constructor(seed: number, size: number, fault?: Fault, hasBadDisk = false) {
    this.#hasBadDisk = hasBadDisk;
    // With a bad disk the wait outlasts every partition: an absent voter would be a second fault.
    const restartWaitMs = hasBadDisk ? 60_000 : seed % 2 * 200;
    this.#config = fault === undefined ? { ...config, restartWaitMs } : config;
    this.#random = seeded(seed);
    this.#fault = fault;
    const ids = Array.from({ length: size }, (_, at) => at + 1);
    this.#nextId = size + 1;
    this.#lastId = size + 8;
    this.#turmoil = this.#pick([0, 0.5, 0.9, 0.9])!;
    for (const id of ids) this.#add(id, members(ids));
    this.#every(15, () => this.#use());
    this.#every(100, () => this.#calm || this.#disturb());
  }

  /**
   * Runs all events up to a time.
   * @throws {Error} naming the violated property.
   */
  run(untilMs: number): void {
    while ((this.#events.at(-1)?.atMs ?? Infinity) <= untilMs) {
      const { atMs, run } = this.#events.pop()!;
      this.nowMs = atMs;
      this.counts.events++;
      run();
    }
    this.nowMs = untilMs;
  }

  /**
   * Ends all faults.
   * @param cut the directions that stay blocked, each as `from>to`.
   */
  heal(cut: Iterable<string> = []): void {
    this.#calm = true;
    this.#cut.clear();
    for (const direction of cut) this.#cut.add(direction);
    for (const id of [...this.#paused.keys()]) this.#resume(id);
    for (const it of this.running.values()) if (it.machine === undefined) this.#start(it);
  }

  /** Crashes a member. Each other member sees a broken connection with probability `told`. */
  crash(it: TestMember, told: number): void {
    this.counts.crashes++;
    it.crash();
    if (this.#hasBadDisk && it.id === 1) this.#damage();
    this.#syncing.delete(it.id);
    for (const id of this.running.keys()) if (this.#chance(told)) this.#disconnect(id, it.id);
  }

  /** How many entries are known to be committed. */
  get committed(): number {
    return this.#properties.committed;
  }

  /** The leader with the highest term. */
  get leader(): TestMember | undefined {
    const leaders = [...this.running.values()].filter((it) => it.machine?.role === "leader");
    return leaders.sort((a, b) => b.machine!.term - a.machine!.term)[0];
  }

  #add(id: number, first: readonly RaftMember[]): void {
    const watcher: Watcher = {
      send: (message) => this.#send(message),
      wrote: (write) => this.#wrote(it, write),
      applied: (state, entry) => this.#properties.applied(it, state, entry),
      read: (outcome) => this.#properties.read(it, outcome),
    };
    const it = new TestMember(
      id,
      this.#random,
      this.#config,
      watcher,
      { members: first },
      this.nowMs,
    );
    this.running.set(id, it);
    this.#properties.started(it);
    this.#settle(it);
  }

  #at(delayMs: number, run: () => void): void {
    const atMs = this.nowMs + delayMs;
    let [low, high] = [0, this.#events.length];
    while (low < high) {
      const middle = low + high >> 1;
      if (this.#events[middle]!.atMs > atMs) low = middle + 1;
      else high = middle;
    }
    this.#events.splice(low, 0, { atMs, run });
  }

  #every(periodMs: number, run: () => void): void {
    this.#at(periodMs * (0.5 + this.#random()), () => {
      run();
      this.#every(periodMs, run);
    });
  }

  #chance(probability: number): boolean {
    return this.#random() < probability;
  }

  #pick<T>(list: readonly T[]): T | undefined {
    return list[Math.floor(this.#random() * list.length)];
  }

  /** Calls a member's machine and executes its output. The call is deferred while it is paused. */
  #call(id: number, run: (it: TestMember) => void): void {
    const waiting = this.#paused.get(id);
    if (waiting !== undefined) {
      waiting.push(() => this.#call(id, run));
      return;
    }
    const it = this.running.get(id);
    if (it?.machine === undefined) return;
    run(it);
    this.#settle(it);
  }

  #settle(it: TestMember): void {
    it.drain();
    const { id, machine } = it;
    if (machine!.role === "leader" && this.#properties.leads(it)) {
      this.counts.elections++;
      if (this.#chance(this.#turmoil)) this.#crashSoon(it);
    }
    const dueMs = machine!.nextTimerMs;
    if (dueMs < (this.#timers.get(id) ?? Infinity)) {
      this.#timers.set(id, dueMs);
      this.#at(Math.max(0, dueMs - this.nowMs), () => {
        if (this.#timers.get(id) === dueMs) this.#timers.delete(id);
        this.#call(id, ({ machine }) => machine!.handleTimer(this.nowMs));
      });
    }
    if (it.disk.pending.length > 0 && !this.#syncing.has(id)) {
      this.#syncing.add(id);
      const disk = this.#chance(0.1) ? 60 : 6;
      this.#at(this.#random() * disk, () => {
        this.#syncing.delete(id);
        const count = Math.ceil(this.#random() * it.disk.pending.length);
        this.#call(id, (it) => it.sync(this.nowMs, count));
      });
    }
  }

  #send(message: RaftMessage): void {
    const { from, to } = message;
    const isLost = this.#cut.has(`${from}>${to}`) || !this.#calm && this.#chance(0.01);
    if (isLost) return;
    const said = this.#fault === "old term committed" ? this.#overcommitted(message) : message;
    const heard = this.#chance(0.05) ? decodeRaftMessage(encodeRaftMessage(said)) : said;
    const restarts = this.#restarts;
    const copies = !this.#calm && this.#chance(0.02) ? 2 : 1;
    for (let copy = 0; copy < copies; copy++) {
      const longestMs = this.#calm ? 2 : this.#pick([1, 1, 2, 2, 3, 3, 5, 10, 20, 200])!;
      this.#at(this.#random() * longestMs, () => {
        // The guard relies on connections: a process gets nothing that was sent before it started.
        if (restarts !== this.#restarts && (to === 1 || from === 1)) return;
        this.#call(to, ({ machine }) => {
          machine!.handleMessage(heard, this.nowMs);
          if (this.#fault === "learner counted") this.#countLearner(machine!, heard);
        });
      });
    }
  }

  /** Generates load: each member that believes it is the leader gets a command and a read. */
  #use(): void {
    for (const { id, machine } of this.running.values()) {
      if (machine?.role !== "leader") continue;
      this.#call(id, (it) => {
        const bytes = Math.floor(this.#random() * 120);
        const payload = new Uint8Array(bytes).fill(this.#random() * 256);
        it.machine!.propose(payload);
        const isHasty = this.#fault === "read without quorum";
        const ticket = isHasty ? 0 : it.machine!.read();
        if (typeof ticket !== "number") return;
        this.#properties.asked(it, ticket);
        if (isHasty) this.#properties.read(it, { ticket, granted: true });
      });
    }
  }

  #disturb(): void {
    const it = this.#pick([...this.running.values()])!;
    const { id, machine } = it;
    const trouble = this.#pick([
      () => this.#crash(it),
      () => this.#crash(this.leader ?? it),
      () => this.#pause(id, this.#random() * 500),
      () => this.#part(id),
      () => this.#part(this.leader?.id ?? id),
      () => it.compact(),
      () => this.leader?.compact(),
      () => machine?.transferLeadership() ?? this.counts.transfers++,
      () => this.#change(),
      () => this.#change(),
    ])!;
    trouble();
    if (it.machine !== undefined && !this.#paused.has(id)) this.#settle(it);
  }

  /**
   * Rolls the bad disk back to an earlier state. This also covers truncation, since the log is
   * append-only.
   */
  #damage(): void {
    this.#pick(this.#copies.slice(-this.#pick([1, 3, 10, 200])!))?.();
  }

  #crashSoon(it: TestMember): void {
    this.#at(this.#random() * this.#pick([2, 10, 60])!, () => this.#calm || this.#crash(it));
  }

  #crash(it: TestMember): void {
    if (it.machine === undefined || this.#paused.has(it.id)) return;
    this.crash(it, 0.7);
    const downMs = this.#chance(0.3) ? 5 : 100;
    this.#at(this.#random() * downMs, () => it.machine === undefined && this.#start(it));
  }

  #start(it: TestMember): void {
    if (!this.running.has(it.id)) return;
    if (this.#hasBadDisk && it.id === 1) this.#restarts++;
    it.start(this.nowMs);
    this.#properties.started(it);
    this.#settle(it);
  }

  #pause(id: number, forMs: number): void {
    if (this.#paused.has(id)) return;
    this.#paused.set(id, []);
    this.#at(forMs, () => this.#resume(id));
  }

  #resume(id: number): void {
    const waiting = this.#paused.get(id) ?? [];
    this.#paused.delete(id);
    for (const run of waiting) run();
  }

  /** Cuts a member off from some or all others, in one direction or both, for a while. */
  #part(id: number): void {
    const share = this.#chance(0.5) ? 1 : 0.5;
    const [out, back] = this.#pick([[true, true], [true, false], [false, true]])!;
    const forMs = this.#random() * 600;
    for (const other of this.running.keys()) {
      if (other === id || !this.#chance(share)) continue;
      const cut = [...(out ? [`${id}>${other}`] : []), ...(back ? [`${other}>${id}`] : [])];
      for (const direction of cut) {
        this.#cut.add(direction);
        this.#at(forMs, () => this.#cut.delete(direction));
      }
      if (this.#chance(0.5)) this.#disconnect(id, other);
      if (this.#chance(0.5)) this.#disconnect(other, id);
    }
  }

  /** Reports a broken connection, after its last messages have arrived. */
  #disconnect(id: number, from: number): void {
    this.#at(2, () => {
      this.#call(id, ({ machine }) => machine!.handleDisconnected(from, this.nowMs));
    });
  }

  /**
   * Makes up to two additions, promotions, demotions or removals at once. Removed members keep
   * running and may disrupt the group.
   */
  #change(): void {
    const machine = this.leader?.machine;
    if (this.#hasBadDisk) return this.#crashWithBadDisk();
    if (machine === undefined || this.#paused.has(machine.id)) return;
    const { members, previous } = machine.membership;
    if (previous !== undefined) return;
    let next = [...members];
    for (let count = this.#chance(0.3) ? 2 : 1; count > 0; count--) {
      const one = this.#pick(next)!;
      const learner = next.find(({ votes }) => !votes);
      const voters = next.filter(({ votes }) => votes).length;
      if (learner !== undefined && voters < 7 && this.#chance(0.6)) {
        next = next.map((it) => it === learner ? { ...it, votes: true } : it);
      } else if (this.#nextId <= this.#lastId && (next.length < 5 || this.#chance(0.3))) {
        next.push({ id: this.#nextId, node: `n${this.#nextId}`, votes: false });
        this.#add(this.#nextId++, []);
      } else if (voters > 1 || !one.votes) {
        next = next.filter((it) => it !== one);
        if (one.votes && this.#chance(0.3)) next.push({ ...one, votes: false });
      }
    }
    if (typeof machine.changeMembers(next) === "object") this.counts.changes++;
  }

  /** Crashes the member with the bad disk, alone or with all others. */
  #crashWithBadDisk(): void {
    const isAll = this.#chance(0.3);
    for (const it of this.running.values()) if (isAll || it.id === 1) this.#crash(it);
  }

  #wrote(it: TestMember, write: RaftWrite): void {
    if (this.#hasBadDisk && it.id === 1) {
      this.#copies = [...this.#copies.slice(-199), it.disk.copy()];
    }
    if (write.snapshot) this.counts.snapshots++;
    this.#properties.wrote(it, write);
    if (write.ballot === undefined) return;
    // The worst moment for a crash is while a vote is in flight.
    if (this.#chance(this.#turmoil / 3)) this.#crashSoon(it);
    if (this.#fault === "unsynced vote") it.machine!.handlePersisted(write.sequence, this.nowMs);
  }

  /** Injected bug: a learner's acknowledgement counts as a voter's. */
  #countLearner(machine: RaftMachine, message: RaftMessage): void {
    const { members } = machine.membership;
    const learner = members.find(({ id, votes }) => id === message.from && !votes);
    const voter = members.find(({ id, votes }) => id !== machine.id && votes);
    if (message.type !== "append_response" || !learner || !voter) return;
    machine.handleMessage({ ...message, from: voter.id }, this.nowMs);
  }

  /**
   * Injected bug: an entry of an earlier term counts as committed once a majority has stored it.
   */
  #overcommitted(message: RaftMessage): RaftMessage {
    if (message.type !== "append_request") return message;
    const { machine, id } = this.running.get(message.from)!;
    const isOurs = ({ index, term }: RaftEntry) => this.#properties.termAt(id, index) === term;
    const commitIndex = agreed(machine!.membership, (voter) => {
      const disk = this.running.get(voter)?.disk;
      return disk?.entries.findLast(isOurs)?.index ?? disk?.snapshot.index ?? 0;
    });
    const isOld = this.#properties.termAt(id, commitIndex) !== machine!.term;
    // The term's first entry normally travels with the old ones and hides the bug, so it is usually
    // withheld.
    const isWhole = this.#chance(0.2);
    const entries = message.entries.filter(({ term }) => isWhole || term < message.term);
    return isOld
      ? { ...message, entries, commitIndex: Math.max(message.commitIndex, commitIndex) }
      : message;
  }
}
