/**
 * Fixtures for the Raft tests: a driver for one member, a disk that loses unsynced writes, and a
 * state that is easy to compare. Not exported by the package.
 */
import type { RaftConfig } from "../../../protocols/raft/config.ts";
import { RaftMachine } from "../../../protocols/raft/machine.ts";
import type { RaftMember, RaftMembership } from "../../../protocols/raft/membership.ts";
import type { RaftMessage } from "../../../protocols/raft/messages.ts";
import type { RaftEntry, RaftSnapshot } from "../../../protocols/raft/entry.ts";
import type {
  PieceRequest,
  RaftBallot,
  RaftStored,
  RaftWrite,
  ReadOutcome,
} from "../../../protocols/raft/types.ts";

/** Returns a seeded generator of numbers in [0, 1) (mulberry32). */
export function seeded(seed: number): () => number {
  let state = seed >>> 0;
  return () => {
    state = state + 0x6d2b79f5 >>> 0;
    let mixed = Math.imul(state ^ state >>> 15, state | 1);
    mixed ^= mixed + Math.imul(mixed ^ mixed >>> 7, mixed | 61);
    return ((mixed ^ mixed >>> 14) >>> 0) / 2 ** 32;
  };
}

/** Returns voters and learners with the given ids, on nodes `n<id>`. */
export function members(ids: readonly number[], learners: readonly number[] = []): RaftMember[] {
  return [
    ...ids.map((id) => ({ id, node: `n${id}`, votes: true })),
    ...learners.map((id) => ({ id, node: `n${id}`, votes: false })),
  ];
}

/** The test state: the number of commands, and an order-dependent hash of them. */
export interface State {
  readonly index: number;
  readonly count: number;
  readonly sum: number;
}

/** Small, so that even the smallest state takes several chunks. */
const pieceBytes = 16;
const emptyState: State = { index: 0, count: 0, sum: 0 };

/** The state after one more entry. */
export function applied({ count, sum }: State, { index, kind, payload }: RaftEntry): State {
  if (kind !== "command") return { index, count, sum };
  return { index, count: count + 1, sum: payload.reduce((a, b) => Math.imul(a, 31) + b | 0, sum) };
}

const stateBytes = (state: State) => new TextEncoder().encode(JSON.stringify(state));
const stateOf = (bytes: Uint8Array): State => JSON.parse(new TextDecoder().decode(bytes));

/** A simulated disk. A crash keeps an arbitrary prefix of the unsynced writes. */
export class Disk {
  ballot: RaftBallot = { term: 0, vote: 0 };
  data: Uint8Array = stateBytes(emptyState);
  entries: RaftEntry[] = [];
  /** The unsynced writes. */
  pending: RaftWrite[] = [];
  #pieces: Uint8Array[] = [];

  constructor(public snapshot: RaftSnapshot) {}

  /** Makes the first `count` writes durable. Returns the sequence number of the last. */
  sync(count = this.pending.length): number | undefined {
    const writes = this.pending.splice(0, count);
    for (const write of writes) this.#store(write);
    return writes.at(-1)?.sequence;
  }

  /**
   * Simulates a power failure: a prefix of the unsynced writes survives, and the next may be torn.
   */
  crash(random: () => number): void {
    this.sync(Math.floor(random() * (this.pending.length + 1)));
    const [torn] = this.pending;
    if (torn !== undefined && random() < 0.5) {
      const { sequence, ballot, pieces } = torn;
      const whole = random() < 0.5;
      const entries = torn.entries.slice(0, Math.floor(random() * (torn.entries.length + 1)));
      this.#store({
        sequence,
        ...(ballot && { ballot }),
        pieces,
        ...(whole && torn.snapshot && { snapshot: torn.snapshot }),
        entries: whole || !torn.snapshot ? entries : [],
      });
    }
    this.pending = [];
    this.#pieces = [];
  }

  /** Returns the state that a machine starts from. */
  stored(): RaftStored {
    return { ballot: this.ballot, snapshot: this.snapshot, entries: [...this.entries] };
  }

  /** Returns a function that puts the disk back to what is durable now, as an older copy would. */
  copy(): () => void {
    const { ballot, snapshot, data, entries } = this;
    return () => void Object.assign(this, { ballot, snapshot, data, entries });
  }

  /** Stores a snapshot and deletes the entries that it covers. */
  compact(snapshot: RaftSnapshot, state: State): void {
    this.snapshot = snapshot;
    this.data = stateBytes(state);
    this.entries = this.entries.filter(({ index }) => index > snapshot.index);
  }

  #store({ ballot, pieces, snapshot, entries }: RaftWrite): void {
    if (ballot) this.ballot = ballot;
    for (const { offset, bytes } of pieces) {
      if (offset === 0) this.#pieces = [];
      this.#pieces.push(bytes);
    }
    if (snapshot) {
      this.snapshot = snapshot;
      this.data = Uint8Array.from(this.#pieces.flatMap((it) => [...it]));
      this.entries = [];
    }
    const [first] = entries;
    if (first === undefined) return;
    this.entries = [...this.entries.filter(({ index }) => index < first.index), ...entries];
  }
}

/** Receives the output of a test member. */
export interface Watcher {
  /** Delivers a message to another member. */
  send(message: RaftMessage): void;
  /** Called when a write is handed to the disk, before it is synced. */
  wrote?(write: RaftWrite): void;
  /** Called when an entry is applied or a snapshot is restored. */
  applied?(state: State, entry?: RaftEntry): void;
  /** Called when a read is granted or rejected. */
  read?(outcome: ReadOutcome): void;
}

/** A test member: a machine, its disk and its state. */
export class TestMember {
  readonly disk: Disk;
  /** Undefined while it is down. */
  machine: RaftMachine | undefined;
  state: State = emptyState;

  /** Starts with an empty log and the initial members, or no members if it will join a group. */
  constructor(
    readonly id: number,
    readonly random: () => number,
    readonly config: Partial<RaftConfig>,
    readonly watcher: Watcher,
    first: RaftMembership,
    nowMs: number,
  ) {
    this.disk = new Disk({ index: 0, term: 0, membership: first });
    this.start(nowMs);
  }

  /** Starts the machine from the disk. */
  start(nowMs: number): void {
    const { id, random, config } = this;
    this.machine = new RaftMachine({ id, stored: this.disk.stored(), random, config }, nowMs);
    this.state = stateOf(this.disk.data);
  }

  /** Discards the machine and crashes the disk. */
  crash(): void {
    this.machine = undefined;
    this.disk.crash(this.random);
  }

  /** Executes all of the machine's output. */
  drain(): void {
    for (let it = this.machine?.takeOutput(); it; it = this.machine?.takeOutput()) {
      if (it.write) {
        this.disk.pending.push(it.write);
        this.watcher.wrote?.(it.write);
      }
      for (const message of it.messages) this.watcher.send(message);
      if (it.snapshot) {
        this.state = stateOf(this.disk.data);
        this.watcher.applied?.(this.state);
      }
      for (const entry of it.committed) {
        this.state = applied(this.state, entry);
        this.watcher.applied?.(this.state, entry);
      }
      for (const outcome of it.reads) this.watcher.read?.(outcome);
      for (const piece of it.pieces) this.#sendPiece(piece);
    }
  }

  /** Syncs the first `count` pending writes, by default all. */
  sync(nowMs: number, count?: number): void {
    const sequence = this.disk.sync(count);
    if (sequence !== undefined) this.machine?.handlePersisted(sequence, nowMs);
  }

  /** Takes a snapshot and compacts the log. */
  compact(): void {
    const snapshot = this.machine?.snapshotAt(this.state.index);
    if (snapshot === undefined || snapshot.index <= this.disk.snapshot.index) return;
    this.disk.compact(snapshot, this.state);
    this.machine!.compact(snapshot.index);
  }

  #sendPiece({ to, index, offset }: PieceRequest): void {
    const { snapshot, data } = this.disk;
    const start = index === snapshot.index ? offset : 0;
    const end = Math.min(data.length, start + pieceBytes);
    const bytes = data.slice(start, end);
    this.machine!.sendPiece(to, { snapshot, offset: start, bytes, last: end === data.length });
  }
}

/** Returns entries without a payload that follow `index`, one for each term. */
export function entriesAfter(index: number, terms: readonly number[]): RaftEntry[] {
  const payload = new Uint8Array();
  return terms.map((term, at) => ({ index: index + at + 1, term, kind: "command", payload }));
}

/**
 * Member 1 of the voters 1, 2 and 3, whose peers the test plays. It starts at time 0 in term 1,
 * with two entries of that term. Its first election timeout is 225 ms.
 */
export class ScriptedMember {
  readonly machine: RaftMachine;
  readonly writes: RaftWrite[] = [];
  readonly reads: ReadOutcome[] = [];
  readonly pieces: PieceRequest[] = [];
  nowMs = 0;
  /** While true, the test itself reports completed writes. */
  isDiskSlow = false;

  constructor(config: Partial<RaftConfig> = {}, changes: Partial<RaftStored> = {}) {
    const stored = {
      ballot: { term: 1, vote: 0 },
      snapshot: { index: 0, term: 0, membership: { members: members([1, 2, 3]) } },
      entries: entriesAfter(0, [1, 1]),
      ...changes,
    };
    this.machine = new RaftMachine({ id: 1, stored, config, random: () => 0.5 }, 0);
  }

  /** Passes a message, by default from member 2 in the current term. Returns what is sent then. */
  receive(fields: Partial<RaftMessage>): RaftMessage[] {
    const message = { from: 2, to: 1, term: this.machine.term, ...fields };
    this.machine.handleMessage(message as RaftMessage, this.nowMs);
    return this.drain();
  }

  /** Lets time pass, and runs the timer once. Returns what is sent then. */
  wait(ms: number = this.machine.nextTimerMs - this.nowMs): RaftMessage[] {
    this.nowMs += ms;
    this.machine.handleTimer(this.nowMs);
    return this.drain();
  }

  /** Times out, and gets the votes of member 2. Returns what is sent last. */
  winElection(): RaftMessage[] {
    this.wait();
    this.receive({ type: "vote_response", pre: true, granted: true });
    return this.receive({ type: "vote_response", pre: false, granted: true });
  }

  /** Takes all output, and returns its messages. */
  drain(): RaftMessage[] {
    const messages: RaftMessage[] = [];
    for (let it = this.machine.takeOutput(); it; it = this.machine.takeOutput()) {
      messages.push(...it.messages);
      this.reads.push(...it.reads);
      this.pieces.push(...it.pieces);
      if (it.write === undefined) continue;
      this.writes.push(it.write);
      if (!this.isDiskSlow) this.machine.handlePersisted(it.write.sequence, this.nowMs);
    }
    return messages;
  }
}
