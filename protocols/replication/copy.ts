/**
 * One copy of a shard: its log, and the rules of a backup.
 *
 * A copy refuses epochs below the highest that it has seen. So once any in-sync copy follows a new
 * primary, the old one can commit nothing more, and no lease has to run out.
 */
import { EntryLog } from "./entries.ts";
import type { ShardAck, ShardAppend, ShardCommit, ShardReject } from "./messages.ts";
import type { CopyWrite } from "./storage.ts";

const unchanged = new Uint8Array(0);
/** The size of the entries in one write, unless a single one is larger. */
const writeBytes = 1024 * 1024;

/** A node's copy of a shard, or the lack of one. */
export class ShardCopy {
  /** The shard's number. */
  readonly shard: number;
  /** The entries in memory. */
  readonly log: EntryLog = new EntryLog();
  #id = 0;
  #lineage = 0;
  #epoch = 0;
  #commit = 0;
  #durable = 0;
  #isVerified = true;
  /** The log matches that of the primary of `#epoch` up to here. */
  #matched = 0;
  #round = 0;
  #ackedMatch = 0;
  #owesAck = false;
  #record: Uint8Array = unchanged;
  #recordChanged = false;
  #headerChanged = false;
  /** The last entry that was handed to the disk. */
  #written = 0;
  /** The commit position in the latest write, and at the latest tick. */
  #writtenCommit = 0;
  #tickCommit = 0;
  /** The last valid entry of each write in flight, oldest first. */
  #writing: number[] = [];

  /** Creates the state of a node that has no copy. */
  constructor(shard: number) {
    this.shard = shard;
  }

  /** A random id that changes whenever the data is replaced; 0 without a copy. */
  get id(): number {
    return this.#id;
  }

  /** The history that the copy belongs to. */
  get lineage(): number {
    return this.#lineage;
  }

  /** The highest epoch that the copy has accepted. */
  get epoch(): number {
    return this.#epoch;
  }

  /** The last entry that is known to be committed. */
  get commit(): number {
    return this.#commit;
  }

  /** The last entry that is on this node's disk. */
  get durable(): number {
    return this.#durable;
  }

  /** False from a restart until the copy is known to have every entry that it acknowledged. */
  get isVerified(): boolean {
    return this.#isVerified;
  }

  /** The last entry that may be applied. */
  get applicable(): number {
    return Math.min(this.#commit, this.#durable);
  }

  /** The latest record of the shard that this node knows, encoded; empty if it knows none. */
  get record(): Uint8Array {
    return this.#record;
  }

  /** Stores the shard's record with the next write. It outlives the copy. */
  remember(record: Uint8Array): void {
    this.#record = record;
    this.#recordChanged = this.#headerChanged = true;
  }

  /** Replaces the copy with one whose state is at `sequence`. With id 0 there is no copy. */
  replace(id: number, lineage: number, sequence: number, sequenceEpoch: number): void {
    this.#id = id;
    this.#lineage = lineage;
    this.log.reset(sequence, sequenceEpoch);
    this.#commit =
      this.#matched =
      this.#durable =
      this.#written =
        sequence;
    this.#writing.fill(0);
    this.#isVerified = true;
    this.#round = this.#ackedMatch = 0;
    this.#headerChanged = true;
  }

  /** Refuses lower epochs from now on. */
  promise(epoch: number, lineage: number = this.#lineage): void {
    if (epoch <= this.#epoch) return;
    this.#epoch = epoch;
    this.#lineage = lineage;
    this.#matched = this.#commit;
    this.#round = this.#ackedMatch = 0;
    this.#owesAck = false;
    this.#headerChanged = true;
  }

  /** Records that the copy lacks no committed entry. */
  markVerified(): void {
    this.#isVerified = true;
  }

  /** Records that the entries up to `sequence` are committed. */
  commitTo(sequence: number): void {
    this.#commit = Math.max(this.#commit, sequence);
  }

  /** Handles an append. If it is not rejected, {@linkcode takeAck} has the reply. */
  handleAppend(append: ShardAppend): ShardReject | undefined {
    const { previous, epochs, entries } = append;
    if (append.epoch < this.#epoch) return this.rejectOldEpoch(previous);
    this.promise(append.epoch);
    const follows = previous <= this.#commit || this.log.epochAt(previous) === append.previousEpoch;
    if (this.#id === 0 || append.lineage !== this.#lineage || !follows || this.#isAhead(append)) {
      return this.reject(append.round, previous);
    }
    for (let at = Math.max(0, this.#commit - previous); at < entries.length; at++) {
      const sequence = previous + 1 + at;
      if (sequence <= this.log.last) {
        if (this.log.epochAt(sequence) === epochs[at]) continue;
        this.#truncate(sequence - 1);
      }
      this.log.push(epochs[at], entries[at]);
    }
    this.#matched = Math.max(this.#matched, previous + entries.length);
    this.commitTo(Math.min(append.commit, this.#matched));
    // The primary's own epoch starts after all that earlier ones committed.
    this.#isVerified ||= this.#matched >= append.commit &&
      this.log.epochAt(this.#matched) === append.epoch;
    this.#round = Math.max(this.#round, append.round);
    // An append with new entries is answered once they are on disk.
    this.#owesAck ||= entries.length === 0 || this.#matched <= this.#durable;
  }

  /** Handles the primary's notice of its commit position. */
  handleCommit({ epoch, commit }: ShardCommit): void {
    if (epoch === this.#epoch) this.commitTo(Math.min(commit, this.#matched));
  }

  /** True if this copy has accepted an append of an epoch, and knows no later one. */
  follows(epoch: number): boolean {
    return epoch === this.#epoch && this.#round > 0;
  }

  /**
   * Returns the refusal of a message from an earlier epoch. It has no round: its sender may lead the
   * present epoch too, and must not take it for the answer to one of that epoch's rounds.
   */
  rejectOldEpoch(previous = 0): ShardReject {
    return this.reject(0, previous);
  }

  /** Returns a refusal that describes this copy. */
  reject(round: number, previous: number): ShardReject {
    const { last } = this.log;
    return {
      kind: "reject",
      shard: this.shard,
      epoch: this.#epoch,
      copy: this.#id,
      round,
      lineage: this.#lineage,
      previous,
      commit: this.#commit,
      last,
      lastEpoch: this.log.epochAt(last)!,
    };
  }

  /** Returns the acknowledgement that is due to the primary, if any. */
  takeAck(): ShardAck | undefined {
    const matched = Math.min(this.#matched, this.#durable);
    if (this.#round === 0 || (!this.#owesAck && matched <= this.#ackedMatch)) return undefined;
    this.#owesAck = false;
    this.#ackedMatch = matched;
    const round = this.#round;
    return { kind: "ack", shard: this.shard, epoch: this.#epoch, copy: this.#id, round, matched };
  }

  /**
   * Call this a few times a second. It stores the commit position of an idle copy, so that after a
   * restart the copy can tell that a primary lacks committed entries.
   */
  handleTick(): void {
    const isIdle = this.#commit === this.#tickCommit;
    this.#tickCommit = this.#commit;
    if (isIdle && this.#commit > this.#writtenCommit) this.#headerChanged = true;
  }

  /** True if {@linkcode takeWrite} has something to return. */
  get hasWrite(): boolean {
    return this.#headerChanged || this.#written < this.log.last;
  }

  /** Returns the next change for the disk. Call {@linkcode handleWritten} for each, in order. */
  takeWrite(): CopyWrite {
    const record = this.#recordChanged ? this.#record : unchanged;
    const write = this.#writeOf(this.#written, writeBytes, record);
    this.#recordChanged = this.#headerChanged = false;
    this.#writtenCommit = write.commit;
    this.#written += write.entries.length;
    this.#writing.push(this.#written);
    return write;
  }

  /** The oldest write in flight is durable. */
  handleWritten(): void {
    this.#durable = Math.max(this.#durable, this.#writing.shift()!);
  }

  /** Counts all entries as durable, for a copy that has no disk. */
  skipWrites(): void {
    this.#durable = this.#written = this.log.last;
    this.#writtenCommit = this.#commit;
    this.#recordChanged = this.#headerChanged = false;
  }

  /** Returns a write that stands for all earlier ones, given a checkpoint at `applied` or later. */
  summary(applied: number): CopyWrite {
    return this.#writeOf(applied, Infinity, this.#record);
  }

  /** Applies a write that was read back from the journal. */
  replay(write: CopyWrite): void {
    const { log } = this;
    if (write.copy !== this.#id) this.#commit = 0;
    if (write.copy !== this.#id || write.previous < log.base || write.previous > log.last) {
      log.reset(write.previous, write.previousEpoch);
    } else log.truncate(write.previous);
    write.entries.forEach((entry, at) => log.push(write.epochs[at], entry));
    this.#id = write.copy;
    this.#isVerified = false;
    this.#lineage = write.lineage;
    this.#epoch = write.epoch;
    if (write.record.length > 0) this.#record = write.record.slice();
    this.#durable = this.#written = log.last;
    this.#commit = this.#matched = Math.min(log.last, Math.max(this.#commit, write.commit));
  }

  #writeOf(previous: number, maxBytes: number, record: Uint8Array): CopyWrite {
    const { previousEpoch, epochs, entries } = this.log.after(previous, maxBytes);
    return {
      shard: this.shard,
      copy: this.#id,
      lineage: this.#lineage,
      epoch: this.#epoch,
      commit: Math.min(this.#commit, previous + entries.length),
      record,
      previous,
      previousEpoch,
      epochs,
      entries,
    };
  }

  /** True if the primary's log differs from the committed entries, as after a start from an old disk. */
  #isAhead({ previous, previousEpoch, epochs }: ShardAppend): boolean {
    if (previous > this.#commit) return false;
    const overlap = Math.min(epochs.length, this.#commit - previous);
    const theirs = epochs[overlap - 1] ?? previousEpoch;
    const own = this.log.epochAt(this.#commit)!;
    return previous + overlap === this.#commit ? theirs !== own : theirs > own;
  }

  #truncate(last: number): void {
    this.log.truncate(last);
    this.#written = Math.min(this.#written, last);
    this.#durable = Math.min(this.#durable, last);
    this.#writing = this.#writing.map((it) => Math.min(it, last));
  }
}
