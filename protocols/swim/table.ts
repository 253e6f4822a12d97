/**
 * One machine's member list (its view): each member's state and incarnation.
 *
 * A member takes four bytes, indexed by its name id: the id of its record in the store. That is all
 * that is needed for a member that is alive at its record's incarnation. The others are exceptions,
 * which also have the state, incarnation and time of their last verdict (an alive, suspect or dead
 * message that took effect). The verdict's incarnation may differ from the record's: a suspicion
 * can arrive before the alive message that it refers to, and the record is then known to be out of
 * date.
 *
 * The probe order (SWIM section 4.3: each member once per round, in random order) needs no list. A
 * round walks a random permutation of the ids, computed by a few invertible steps. A member that
 * joins during a round has a random position in it.
 */
import type { EchoSlots, MemberRecord, MemberRecordPool } from "./member_records.ts";
import { RowIndex } from "./row_index.ts";
import type { Versions } from "./wire/messages.ts";

/** A member's state in the local view. `dead` means it failed; `left` means it left gracefully. */
export type MemberState = "alive" | "suspect" | "dead" | "left";

/** An immutable snapshot of a member in the local view. */
export interface SwimMember {
  /** The member's name, unique in the cluster. At most 255 bytes. */
  readonly name: string;
  /** The gossip address: `host:port`, or `[host]:port` for IPv6. */
  readonly address: string;
  /** The IP address, 4 or 16 bytes. Do not modify it. */
  readonly ip: Uint8Array;
  /** The UDP and TCP port. */
  readonly port: number;
  /** The member's metadata, at most 512 bytes. Do not modify it. */
  readonly meta: Uint8Array;
  /** The member's state in the local view. */
  readonly state: MemberState;
  /** The incarnation number, which only the member itself increments. */
  readonly incarnation: number;
  /** The supported protocol versions. */
  readonly versions: Versions;
  /** When it became suspect, dead or left, on the clock of `nowMs`; absent while alive. */
  readonly sinceMs?: number;
}

// The precedence of member states (SWIM section 4.2, with "left" added).
//
// A higher incarnation always wins, because only the member itself raises it. At equal
// incarnations, alive < suspect < dead < left. Merging by this order gives the same result in
// whatever order, and however often, messages arrive.
//
// memberlist departs from this order. Some of its rules are kept for compatibility:
//
// | memberlist                                        | here                                      |
// |---------------------------------------------------|-------------------------------------------|
// | dead in a push/pull counts as suspect             | same: the remote view may be stale        |
// | of left and dead, the first to arrive wins        | left wins; both agree that it is gone     |
// | a member that left may return at a new address,   | same: a restart may not know its          |
// | at any incarnation                                | incarnation                               |
// | a dead member may change address after a set time | at once, with a higher incarnation        |
// | only alive is accepted about a dead member        | also suspect and dead, if newer           |
// | a suspicion keeps its first incarnation           | a higher one starts a new suspicion       |

/** The numeric states of the member table, in order of precedence. 0 is unknown. */
export const stateOf = Object.freeze(
  { unknown: 0, alive: 1, suspect: 2, dead: 3, left: 4 } as const,
);

/** The names of the numeric states. Index 0 is never used. */
export const stateNames: readonly MemberState[] = ["dead", "alive", "suspect", "dead", "left"];

/** The largest incarnation. A message at this incarnation cannot be refuted. */
export const maxIncarnation = 0xffffffff;

/** The largest accepted incarnation jump. A forged maximum would exclude its member permanently. */
export const maxIncarnationJump = 0x10000;

/** True if a state takes precedence over the known state. */
export function outranks(
  incarnation: number,
  state: number,
  knownIncarnation: number,
  knownState: number,
): boolean {
  return incarnation === knownIncarnation ? state > knownState : incarnation > knownIncarnation;
}

const maxRandomTries = 32;

/** The members known to one machine, by name id. */
export class MemberTable {
  readonly store: MemberRecordPool;
  /** Members in any state. */
  size = 0;
  /** Members alive or suspect. */
  live = 0;
  readonly #random: () => number;
  readonly #exceptions: Exceptions;
  /** Indexed by name id: the record's id plus one, or 0 for an unknown member. */
  #entries: Uint32Array;
  /** An exclusive upper bound on the members' ids. */
  #limit = 0;
  #walkBits = 0;
  #walkAt = 0;
  #walkA = 1;
  #walkB = 1;
  #walkC = 0;

  /** Creates an empty table with room for `expected` members. */
  constructor(store: MemberRecordPool, random: () => number, expected: number) {
    this.store = store;
    this.#exceptions = new Exceptions(store.echoSlots);
    this.#random = random;
    this.#entries = new Uint32Array(expected);
  }

  /** The size of the table in bytes, excluding the shared store. */
  get bytes(): number {
    return this.#entries.byteLength;
  }

  /** The state of a member; 0 if it is unknown, also for -1. */
  state(id: number): number {
    if (id < 0) return stateOf.unknown;
    const row = this.#exceptions.find(id);
    if (row >= 0) return this.#exceptions.state(row);
    return id < this.#limit && this.#entries[id] !== 0 ? stateOf.alive : stateOf.unknown;
  }

  /** The incarnation of the last verdict. */
  incarnation(id: number): number {
    const row = this.#exceptions.find(id);
    return row >= 0 ? this.#exceptions.incarnation(row) : this.card(id).incarnation;
  }

  /** Returns the member's latest record. */
  card(id: number): MemberRecord {
    return this.store.card(this.#entries[id]! - 1);
  }

  /** True if a member is alive at the incarnation of this record, and the record is current. */
  isAlive(record: MemberRecord): boolean {
    return this.#entries[record.nameId] === record.id + 1 &&
      this.#exceptions.find(record.nameId) < 0;
  }

  /** Returns when a member became suspect, dead or left. */
  sinceMs(id: number): number | undefined {
    const row = this.#exceptions.find(id);
    return row < 0 ? undefined : this.#exceptions.sinceMs(row);
  }

  /**
   * True if a suspicion at this incarnation is a known echo: the member is dead or has left, or the
   * suspicion is fully confirmed.
   */
  echoesSuspicion(id: number, incarnation: number): boolean {
    return this.#exceptions.echoesSuspicion(id, incarnation);
  }

  /** True if a suspicion by this accuser at this incarnation is a known echo. */
  echoesAccuser(id: number, incarnation: number, accuser: number): boolean {
    return this.#exceptions.echoesAccuser(id, incarnation, accuser);
  }

  /**
   * True if a dead message at this incarnation is a known echo, unless it is the member's own
   * leave.
   */
  echoesDeath(id: number, incarnation: number): boolean {
    return this.#exceptions.echoesDeath(id, incarnation);
  }

  /**
   * Marks all further suspicions at the last verdict's incarnation as echoes. The next verdict
   * clears the mark.
   */
  settle(id: number): void {
    const row = this.#exceptions.find(id);
    if (row >= 0) this.#exceptions.settle(row);
  }

  /** Marks further suspicions by one accuser as echoes. */
  countAccuser(id: number, accuser: number): void {
    const row = this.#exceptions.find(id);
    if (row >= 0) this.#exceptions.count(row, accuser);
  }

  /** Adds an alive member. The table takes over the record's reference. */
  add(record: MemberRecord): void {
    const id = record.nameId;
    this.#ensureCapacity(id);
    if (id >= this.#limit) this.#limit = id + 1;
    this.#entries[id] = record.id + 1;
    this.size++;
    this.live++;
  }

  /**
   * Replaces a member's record, and keeps its verdict. The table takes over the new record's
   * reference and releases the old one's.
   */
  describe(record: MemberRecord): void {
    const id = record.nameId;
    const exceptions = this.#exceptions;
    const old = this.card(id);
    const row = exceptions.find(id);
    if (row < 0) {
      if (old.incarnation !== record.incarnation) {
        exceptions.set(id, stateOf.alive, old.incarnation, 0);
      }
    } else if (
      exceptions.state(row) === stateOf.alive &&
      exceptions.incarnation(row) === record.incarnation
    ) exceptions.delete(id);
    this.#entries[id] = record.id + 1;
    this.store.release(old.id);
  }

  /** Sets a member's state and incarnation. */
  judge(id: number, incarnation: number, state: number, nowMs: number): void {
    const before = this.state(id);
    if (state === stateOf.alive && incarnation === this.card(id).incarnation) {
      this.#exceptions.delete(id);
    } else this.#exceptions.set(id, state, incarnation, nowMs);
    this.live += Number(state <= stateOf.suspect) - Number(before <= stateOf.suspect);
  }

  /** Removes a member. */
  remove(id: number): void {
    if (this.state(id) <= stateOf.suspect) this.live--;
    const { id: recordId } = this.card(id);
    this.#entries[id] = 0;
    this.#exceptions.delete(id);
    this.size--;
    this.store.release(recordId);
  }

  /** Removes all members. */
  clear(): void {
    for (let id = 0; id < this.#limit; id++) if (this.#entries[id] !== 0) this.remove(id);
  }

  /** Replaces the contents with those of another table on the same store. */
  copy(other: MemberTable): void {
    this.clear();
    this.#ensureCapacity(other.#limit - 1);
    this.#entries.set(other.#entries.subarray(0, other.#limit));
    this.#limit = other.#limit;
    this.size = other.size;
    this.live = other.live;
    this.#exceptions.copy(other.#exceptions);
    this.each((id) => this.store.retain(this.#entries[id]! - 1));
  }

  /** Calls `visit` with the id of every member. */
  each(visit: (id: number) => void): void {
    for (let id = 0; id < this.#limit; id++) if (this.#entries[id] !== 0) visit(id);
  }

  /** Returns the members that have been dead or left for longer than `ms`. */
  goneFor(ms: number, nowMs: number): number[] {
    const gone: number[] = [];
    const exceptions = this.#exceptions;
    for (let row = 0; row < exceptions.size; row++) {
      const sinceMs = exceptions.sinceMs(row);
      if (exceptions.state(row) < stateOf.dead || sinceMs === undefined) continue;
      if (nowMs - sinceMs > ms) gone.push(exceptions.id(row));
    }
    return gone;
  }

  /** Returns the first member id at or after `id`, or -1. */
  after(id: number): number {
    for (let at = id; at < this.#limit; at++) if (this.#entries[at] !== 0) return at;
    return -1;
  }

  /** A snapshot of one member. */
  snapshot(id: number): SwimMember {
    const { name, address, ip, port, meta, versions } = this.card(id);
    const member: SwimMember = {
      name,
      address,
      ip,
      port,
      meta,
      versions,
      state: stateNames[this.state(id)]!,
      incarnation: this.incarnation(id),
    };
    const sinceMs = this.sinceMs(id);
    return sinceMs === undefined ? member : { ...member, sinceMs };
  }

  /**
   * Writes up to `count` distinct random members that `wanted` accepts to `into`. Returns their
   * number.
   */
  pick(count: number, wanted: (id: number) => boolean, into: number[]): number {
    let found = 0;
    const take = (id: number): boolean => {
      if (this.state(id) === stateOf.unknown || !wanted(id)) return false;
      for (let i = 0; i < found; i++) if (into[i] === id) return false;
      into[found++] = id;
      return true;
    };
    while (found < count && found < this.size) {
      let tries = maxRandomTries;
      while (tries > 0 && !take(Math.floor(this.#random() * this.#limit))) tries--;
      if (tries > 0) continue;
      // Few members qualify, so scan all of them from a random start.
      const start = Math.floor(this.#random() * this.#limit);
      for (let i = 0; i < this.#limit && found < count; i++) {
        take(start + i < this.#limit ? start + i : start + i - this.#limit);
      }
      break;
    }
    return found;
  }

  /**
   * Returns the next member in probe order that `wanted` accepts, or -1 if a whole round has none.
   * `onRound` is called at the start of each round.
   */
  next(wanted: (id: number) => boolean, onRound: () => void): number {
    for (let rounds = 0; rounds < 2;) {
      if (this.#walkAt >= 1 << this.#walkBits || this.#walkBits === 0) {
        rounds++;
        onRound();
        this.#shuffle();
      }
      while (this.#walkAt < 1 << this.#walkBits) {
        const id = this.#permute(this.#walkAt++);
        if (this.state(id) !== stateOf.unknown && wanted(id)) return id;
      }
    }
    return -1;
  }

  #shuffle(): void {
    this.#walkBits = Math.max(2, 32 - Math.clz32(this.#limit - 1));
    this.#walkAt = 0;
    this.#walkA = Math.floor(this.#random() * 0x80000000) * 2 + 1;
    this.#walkB = Math.floor(this.#random() * 0x80000000) * 2 + 1;
    this.#walkC = Math.floor(this.#random() * 0x100000000);
  }

  /**
   * A bijection on integers of `#walkBits` bits: odd multipliers, additions and xorshifts are all
   * invertible.
   */
  #permute(at: number): number {
    const bits = this.#walkBits;
    const mask = (1 << bits) - 1;
    const shift = bits + 1 >> 1;
    let x = Math.imul(at, this.#walkA) + this.#walkC & mask;
    x ^= x >>> shift;
    x = Math.imul(x, this.#walkB) & mask;
    x ^= x >>> shift;
    x = Math.imul(x, this.#walkA) + this.#walkB & mask;
    return x ^ x >>> shift;
  }

  #ensureCapacity(id: number): void {
    const capacity = this.#entries.length;
    if (id < capacity) return;
    const grown = new Uint32Array(Math.max(16, id + 1, Math.ceil(capacity * 1.5)));
    grown.set(this.#entries);
    this.#entries = grown;
  }
}

/**
 * The columns of a row: the member's id, its state, its incarnation, and its echo slot plus one.
 */
const [about, verdict, incarnation, slotted] = [0, 1, 2, 3] as const;
/** The bits of an echo mark: one per accuser, one for all suspicions, and one for dead messages. */
const [accusers, suspicions, deaths] = [0b11_1111, 0b100_0000, 0b1000_0000] as const;

/**
 * The verdicts of the members that are not simply alive at the incarnation of their record.
 *
 * These members are few, but most gossip is about them: if a hundred of ten thousand members crash,
 * each view is asked about that hundred thousands of times a second. So they are stored apart, in
 * dense rows with an index, which fit in the CPU cache. Row numbers are valid until the next
 * change.
 */
export class Exceptions {
  readonly #index: RowIndex = new RowIndex();
  readonly #rows: { numbers: Int32Array; readonly each: 4 } = { numbers: noRows, each: 4 };
  /** Indexed by row: when the member entered its state. */
  #since: Float64Array = noTimes;
  /** Indexed by echo slot: the marks of the messages that are known echoes. */
  #echoes: Uint8Array = noEchoes;
  readonly #slots: EchoSlots;
  #size = 0;

  /** @param slots the echo slots of the store. */
  constructor(slots: EchoSlots) {
    this.#slots = slots;
  }

  /** The number of rows. */
  get size(): number {
    return this.#size;
  }

  /** Returns a member's row, or -1. */
  find(id: number): number {
    return this.#index.find(this.#rows, id);
  }

  /** Returns the member id of a row. */
  id(row: number): number {
    return this.#rows.numbers[row * 4 + about]!;
  }

  /** Returns the state of a row. */
  state(row: number): number {
    return this.#rows.numbers[row * 4 + verdict]!;
  }

  /** Returns the incarnation of a row. */
  incarnation(row: number): number {
    return this.#rows.numbers[row * 4 + incarnation]! >>> 0;
  }

  /** Returns when the member entered its state; undefined if it is alive. */
  sinceMs(row: number): number | undefined {
    return this.state(row) === stateOf.alive ? undefined : this.#since[row]!;
  }

  /** Returns the echo marks of a member at an incarnation. */
  #echoesOf(id: number, atIncarnation: number): number {
    const slot = this.#slots.find(id, atIncarnation);
    // Beyond the end there are no marks.
    return slot < 0 || slot >= this.#echoes.length ? 0 : this.#echoes[slot]!;
  }

  /**
   * True if any suspicion at this incarnation is a known echo. False does not imply that it is new.
   */
  echoesSuspicion(id: number, atIncarnation: number): boolean {
    return (this.#echoesOf(id, atIncarnation) & suspicions) !== 0;
  }

  /** True if a suspicion by this accuser is a known echo. */
  echoesAccuser(id: number, atIncarnation: number, accuser: number): boolean {
    const echoes = this.#echoesOf(id, atIncarnation) & accusers;
    if (echoes === 0) return false;
    const which = this.#slots.accuser(this.#slots.find(id, atIncarnation), accuser);
    return which >= 0 && (echoes >>> which & 1) !== 0;
  }

  /** True if a dead message is a known echo, unless it is the member's own leave. */
  echoesDeath(id: number, atIncarnation: number): boolean {
    return (this.#echoesOf(id, atIncarnation) & deaths) !== 0;
  }

  /** Marks all suspicions at a row's incarnation as echoes. The next verdict clears the mark. */
  settle(row: number): void {
    const slot = this.#slot(row);
    if (slot >= 0) this.#echoes[slot]! |= suspicions;
  }

  /** Marks suspicions by one accuser as echoes. */
  count(row: number, accuser: number): void {
    const slot = this.#slot(row);
    const which = slot < 0 ? -1 : this.#slots.addAccuser(slot, accuser);
    if (which >= 0) this.#echoes[slot]! |= 1 << which;
  }

  /** Stores a verdict. The time is kept if the state is unchanged. */
  set(id: number, state: number, atIncarnation: number, nowMs: number): void {
    let row = this.find(id);
    if (row < 0) {
      row = this.#size++;
      this.#ensureCapacity(this.#size);
      this.#rows.numbers[row * 4 + about] = id;
      this.#rows.numbers[row * 4 + slotted] = 0;
      this.#index.add(this.#rows, row);
      this.#since[row] = nowMs;
    } else {
      if (this.state(row) !== state) this.#since[row] = nowMs;
      this.#unmark(row);
    }
    this.#rows.numbers[row * 4 + verdict] = state;
    this.#rows.numbers[row * 4 + incarnation] = atIncarnation;
    if (state < stateOf.dead) return;
    const slot = this.#slot(row);
    if (slot >= 0) this.#echoes[slot]! |= suspicions | deaths;
  }

  /** Removes a member's row, if any. */
  delete(id: number): void {
    const row = this.find(id);
    if (row < 0) return;
    if (this.#size === 1) return this.clear();
    this.#unmark(row);
    this.#index.remove(this.#rows, row);
    const last = --this.#size;
    if (row === last) return;
    // Move the last row into the gap.
    this.#index.move(this.#rows, last, row);
    this.#rows.numbers.copyWithin(row * 4, last * 4, (last + 1) * 4);
    this.#since[row] = this.#since[last]!;
  }

  /** Removes all rows and releases their memory. */
  clear(): void {
    for (let row = 0; row < this.#size; row++) this.#unmark(row);
    this.#echoes = noEchoes;
    this.#index.clear();
    this.#size = 0;
    this.#rows.numbers = noRows;
    this.#since = noTimes;
  }

  /** Replaces the contents with those of `other`. */
  copy(other: Exceptions): void {
    this.clear();
    for (let row = 0; row < other.size; row++) {
      const [id, state] = [other.id(row), other.state(row)];
      this.set(id, state, other.incarnation(row), other.#since[row]!);
      const slot = other.#rows.numbers[row * 4 + slotted]! - 1;
      if (slot >= 0 && this.#slot(row) === slot) this.#echoes[slot] = other.#echoes[slot]!;
    }
  }

  /** Returns the echo slot of a row, acquiring it if needed; -1 if none is available. */
  #slot(row: number): number {
    const known = this.#rows.numbers[row * 4 + slotted]! - 1;
    if (known >= 0) return known;
    const slot = this.#slots.hold(this.id(row), this.incarnation(row));
    if (slot < 0) return slot;
    this.#rows.numbers[row * 4 + slotted] = slot + 1;
    if (slot >= this.#echoes.length) {
      const grown = new Uint8Array(Math.ceil((slot + 1) / 64) * 64);
      grown.set(this.#echoes);
      this.#echoes = grown;
    }
    return slot;
  }

  #unmark(row: number): void {
    const slot = this.#rows.numbers[row * 4 + slotted]! - 1;
    if (slot < 0) return;
    this.#rows.numbers[row * 4 + slotted] = 0;
    this.#echoes[slot] = 0;
    this.#slots.release(slot);
  }

  #ensureCapacity(count: number): void {
    if (count <= this.#since.length) return;
    const capacity = Math.max(4, Math.ceil(count * 1.5));
    const numbers = new Int32Array(capacity * 4);
    numbers.set(this.#rows.numbers);
    const since = new Float64Array(capacity);
    since.set(this.#since);
    this.#rows.numbers = numbers;
    this.#since = since;
  }
}

const noRows: Int32Array = new Int32Array();
const noTimes: Float64Array = new Float64Array();
const noEchoes: Uint8Array = new Uint8Array();
