/**
 * A member's in-memory log, and how much of it is durable.
 *
 * ```text
 *     start            delivered        committed             last
 * snapshot |   retained    |    to apply    |  may be replaced  |
 * ```
 *
 * All entries after `start` are in memory, and compaction advances it. A member that needs older
 * ones gets the snapshot. Disk writes are numbered and complete in order, so `durableIndex` is the
 * end of the last completed write, or less if its entries have since been replaced.
 */
import { decodeMembership, type RaftMembership } from "./membership.ts";
import type { LogPosition, RaftEntry, RaftSnapshot } from "./entry.ts";

/** An upper bound of an entry's size beyond its payload, in memory and in messages. */
const entryOverheadBytes = 128;

/** A membership and the index of its entry. */
interface PlacedMembership {
  readonly index: number;
  readonly membership: RaftMembership;
}

/** The Raft log of one member. */
export class RaftLog {
  #start: LogPosition;
  #entries: RaftEntry[] = [];
  /** The running total of bytes at the end of each entry. */
  #ends: number[] = [];
  #startBytes = 0;
  /** The membership at `start`, and every later one. */
  #memberships: PlacedMembership[];
  #commitIndex: number;
  #deliveredIndex: number;
  #durableIndex: number;
  /** The first index not yet handed to a write; `lastIndex + 1` if there is none. */
  #unwritten: number;
  /** The writes in flight, each with the last of its entries that has not been replaced. */
  readonly #writes: { readonly sequence: number; index: number }[] = [];

  /**
   * Restores the log from storage.
   * @throws {RangeError} if it has a gap or a decreasing term.
   */
  constructor(snapshot: RaftSnapshot, entries: readonly RaftEntry[]) {
    const { index, term, membership } = snapshot;
    this.#start = { index, term };
    this.#memberships = [{ index, membership }];
    this.#commitIndex = this.#deliveredIndex = this.#durableIndex = index;
    this.#unwritten = index + 1;
    const covered = entries.find((it) => it.index === index);
    // The snapshot replaced this log, and the member crashed before deleting its entries.
    if (covered !== undefined && covered.term !== term) return;
    for (const entry of entries) {
      if (entry.index <= index) continue;
      if (entry.index !== this.lastIndex + 1 || entry.term < this.last.term) {
        throw new RangeError(
          `stored entry ${entry.index} of term ${entry.term} cannot follow ` +
            `entry ${this.lastIndex} of term ${this.last.term}`,
        );
      }
      this.append(entry);
    }
    this.#durableIndex = this.lastIndex;
    this.#unwritten = this.lastIndex + 1;
  }

  /** The last position that exists only in the snapshot. */
  get start(): LogPosition {
    return this.#start;
  }

  /** The position of the last entry. */
  get last(): LogPosition {
    const { index, term } = this.#entries.at(-1) ?? this.#start;
    return { index, term };
  }

  /** The index of the last entry. */
  get lastIndex(): number {
    return this.#start.index + this.#entries.length;
  }

  /** The highest committed index. */
  get commitIndex(): number {
    return this.#commitIndex;
  }

  /** The highest index output to the state machine. */
  get deliveredIndex(): number {
    return this.#deliveredIndex;
  }

  /** The highest index up to which the disk matches this log. */
  get durableIndex(): number {
    return this.#durableIndex;
  }

  /** The effective membership: the latest one, committed or not. */
  get membership(): RaftMembership {
    return this.#memberships.at(-1)!.membership;
  }

  /** The index of the effective membership's entry. */
  get membershipIndex(): number {
    return this.#memberships.at(-1)!.index;
  }

  /** The latest committed membership. */
  get committedMembership(): RaftMembership {
    return this.#membershipAt(this.#commitIndex).membership;
  }

  /** The bytes of the entries after `index`, up to `end`. */
  bytesBetween(index: number, end: number = this.lastIndex): number {
    return Math.max(0, this.#endOf(end) - this.#endOf(index));
  }

  /** Returns the term at an index; undefined if it is compacted or beyond the end. */
  termAt(index: number): number | undefined {
    const { index: start, term } = this.#start;
    return index === start ? term : this.#entries[index - start - 1]?.term;
  }

  /**
   * Returns the last position up to `index` whose term is at most `term`. Terms never decrease, so
   * no later entry up to `index` can match a log that has `term` at `index`.
   */
  lastUpTo({ index, term }: LogPosition): LogPosition {
    let at = Math.min(index, this.lastIndex);
    while (at > this.#start.index && this.termAt(at)! > term) at--;
    return { index: at, term: this.termAt(at) ?? 0 };
  }

  /**
   * Returns entries from `index` to `end` that total at most `maxBytes`, or a single larger one.
   */
  slice(index: number, maxBytes: number, end: number = this.lastIndex): readonly RaftEntry[] {
    const from = index - this.#start.index - 1;
    const most = this.#endOf(index - 1) + maxBytes;
    let to = from;
    while (to < end - this.#start.index && (to === from || this.#ends[to]! <= most)) to++;
    return this.#entries.slice(from, to);
  }

  /** Appends an entry, first removing any entries from its index on. */
  append(entry: RaftEntry): void {
    if (entry.index <= this.lastIndex) this.#truncate(entry.index);
    this.#ends.push(this.#endOf(this.lastIndex) + entryOverheadBytes + entry.payload.length);
    this.#entries.push(entry);
    if (entry.kind === "membership") {
      const membership = decodeMembership(entry.payload);
      this.#memberships.push({ index: entry.index, membership });
    }
  }

  /** Commits up to `index`, or up to the end of the log if that is lower. */
  commit(index: number): void {
    this.#commitIndex = Math.max(this.#commitIndex, Math.min(index, this.lastIndex));
  }

  /** Replaces the whole log with a snapshot. */
  reset({ index, term, membership }: RaftSnapshot): void {
    this.#truncate(this.#start.index + 1);
    this.#start = { index, term };
    this.#memberships = [{ index, membership }];
    this.#commitIndex = index;
    this.#durableIndex = 0;
    this.#unwritten = index + 1;
  }

  /** Discards the entries up to `index`, except those not yet output. */
  compact(index: number): void {
    const to = Math.min(index, this.#deliveredIndex);
    const term = this.termAt(to);
    if (to <= this.#start.index || term === undefined) return;
    this.#memberships = [
      { ...this.#membershipAt(to), index: to },
      ...this.#memberships.filter((it) => it.index > to),
    ];
    const count = to - this.#start.index;
    this.#startBytes = this.#endOf(to);
    this.#entries = this.#entries.slice(count);
    this.#ends = this.#ends.slice(count);
    this.#start = { index: to, term };
  }

  /** Returns the snapshot metadata for an index that has been output and is not compacted. */
  snapshotAt(index: number): RaftSnapshot | undefined {
    const term = this.termAt(index);
    if (index > this.#deliveredIndex || term === undefined) return undefined;
    return { index, term, membership: this.#membershipAt(index).membership };
  }

  /** Returns the snapshot at `start`, once, if the state machine must be restored from it. */
  takeSnapshot(): RaftSnapshot | undefined {
    const { index } = this.#start;
    if (this.#deliveredIndex >= index || this.#durableIndex < index) return undefined;
    this.#deliveredIndex = index;
    return this.snapshotAt(index);
  }

  /** Returns the next entries for the state machine: committed and locally durable. */
  takeCommitted(maxBytes: number): readonly RaftEntry[] {
    const end = Math.min(this.#commitIndex, this.#durableIndex);
    if (end <= this.#deliveredIndex || this.#deliveredIndex < this.#start.index) return [];
    const entries = this.slice(this.#deliveredIndex + 1, maxBytes, end);
    this.#deliveredIndex += entries.length;
    return entries;
  }

  /** True if some entries have not been handed to a write. */
  get hasUnwritten(): boolean {
    return this.#unwritten <= this.lastIndex;
  }

  /** Returns the entries for the write numbered `sequence`. */
  takeUnwritten(sequence: number): readonly RaftEntry[] {
    const entries = this.#entries.slice(this.#unwritten - this.#start.index - 1);
    this.#unwritten = this.lastIndex + 1;
    this.#writes.push({ sequence, index: this.lastIndex });
    return entries;
  }

  /** Records that the write `sequence` and all earlier ones are durable. */
  persisted(sequence: number): void {
    while (this.#writes.length > 0 && this.#writes[0]!.sequence <= sequence) {
      this.#durableIndex = Math.max(this.#durableIndex, this.#writes.shift()!.index);
    }
  }

  #truncate(index: number): void {
    const count = index - this.#start.index - 1;
    this.#entries.length = count;
    this.#ends.length = count;
    while (this.membershipIndex >= index) this.#memberships.pop();
    this.#unwritten = Math.min(this.#unwritten, index);
    this.#durableIndex = Math.min(this.#durableIndex, index - 1);
    for (const write of this.#writes) write.index = Math.min(write.index, index - 1);
  }

  #endOf(index: number): number {
    const at = index - this.#start.index - 1;
    return at < 0 ? this.#startBytes : this.#ends[Math.min(at, this.#ends.length - 1)] ??
      this.#startBytes;
  }

  #membershipAt(index: number): PlacedMembership {
    return this.#memberships.findLast((it) => it.index <= index)!;
  }
}
