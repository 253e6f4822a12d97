/**
 * One term of this node as a shard's primary. It implements `ShardPrimary`, through which the
 * shard's state appends entries and waits for their commit.
 *
 * To batch many small changes, the state can _reserve_ room instead of appending. Its encoder is
 * then called once, at the next flush, and all reserved changes become one entry.
 *
 * A wait for `committed` goes through three stages. The waiters of one turn share an _unsealed_
 * batch. At the flush, `seal` ties it to the last entry and to a new _round_ of messages to the
 * backups. `settle` resolves it once that entry is applied and the backups have answered that
 * round, which proves that this node was still the primary.
 */
import type { ShardCopy, ShardLeader } from "@mycnet/protocols/replication";
import { bindMethods, logLimits, MycnetError, type ShardPrimary } from "../../../../core/mod.ts";
import { RoundWaiters } from "../flow_control/round_waiters.ts";

/** The most that may be reserved in one entry, in bytes. */
const maxReservedBytes = 1024 * 1024;

/** The dependencies of {@linkcode Term}. */
export interface TermDependencies {
  /** The shard's name for messages, such as `shard 3 of "cart"`. */
  readonly label: string;
  readonly copy: ShardCopy;
  readonly leader: ShardLeader;
  readonly previous: ShardPrimary["previous"];
  /** What the restore of a backup has added to the epoch that programs see. */
  readonly epochOffset?: number | undefined;
  /** Returns the revision at which the coordination store was last restored, or 0. */
  recovery(): number;
  /** Returns the error with which appends are refused for now, if any. */
  refusal(): MycnetError | undefined;
  /** Schedules a flush. */
  changed(): void;
  /** Implements `confirmed` while the term lasts. */
  confirm(): Promise<void> | undefined;
  /** True while reads wait for the backups. */
  hasWaitingReads(): boolean;
  requestNewerHost(): boolean;
  diskShortage(): string | undefined;
}

/** Takes a primary's entries, and tells when they are committed. */
export class Term implements ShardPrimary {
  static {
    bindMethods(this);
  }

  readonly shard: number;
  readonly epoch: number;
  readonly lineage: number;
  readonly previous: ShardPrimary["previous"];
  readonly signal: AbortSignal;
  /** True once a planned move waits for the last commit. Callers are no longer given this term. */
  isEnding = false;
  readonly #dependencies: TermDependencies;
  readonly #ended = new AbortController();
  readonly #commits = new RoundWaiters();
  /** Encodes the reserved entry, if there is one. */
  #encodeReserved: ((sequence: number) => Uint8Array) | undefined;
  #reservedBytes = 0;
  /** Set once the term has ended. */
  #endError: MycnetError | undefined;

  constructor(dependencies: TermDependencies) {
    this.#dependencies = dependencies;
    this.shard = dependencies.copy.shard;
    this.epoch = dependencies.leader.epoch + (dependencies.epochOffset ?? 0);
    this.lineage = dependencies.copy.lineage;
    this.previous = dependencies.previous;
    this.signal = this.#ended.signal;
  }

  get recovery(): number {
    return this.#dependencies.recovery();
  }

  /** True if nothing waits for the backups. */
  get isIdle(): boolean {
    const { copy, hasWaitingReads } = this.#dependencies;
    const isAwaited = !this.#commits.isEmpty || hasWaitingReads();
    return !isAwaited && this.#encodeReserved === undefined && copy.commit === copy.log.last;
  }

  append(entry: Uint8Array): number {
    this.#checkOpen();
    if (!(entry instanceof Uint8Array) || entry.length === 0) {
      throw new MycnetError("invalid_argument", "entry: must be a non-empty Uint8Array");
    }
    if (entry.length > logLimits.entryBytes) {
      const message = `the entry is ${entry.length} bytes; the limit is ${logLimits.entryBytes}`;
      throw new MycnetError("too_large", message);
    }
    this.appendReserved();
    this.#checkRoom(entry.length);
    this.#dependencies.changed();
    return this.#dependencies.leader.append(entry);
  }

  /** Returns false if the change is too large to share an entry, and must be appended instead. */
  reserve(bytes: number, encode: (sequence: number) => Uint8Array): boolean {
    this.#checkOpen();
    if (bytes > maxReservedBytes) return false;
    // Changes share an entry only if they pass the same encoder.
    const joinsReserved = encode === this.#encodeReserved &&
      this.#reservedBytes + bytes <= maxReservedBytes;
    if (!joinsReserved) this.appendReserved();
    this.#checkRoom(bytes);
    if (!joinsReserved) this.#dependencies.changed();
    this.#encodeReserved = encode;
    this.#reservedBytes += bytes;
    return true;
  }

  /** Appends the reserved entry, if there is one. Call it before the turn's entries are written. */
  appendReserved(): void {
    const { copy, leader } = this.#dependencies;
    const encode = this.#encodeReserved;
    this.#encodeReserved = undefined;
    this.#reservedBytes = 0;
    if (encode !== undefined) leader.append(encode(copy.log.last + 1));
  }

  /** Resolves once all entries so far are applied, and the backups have confirmed this term. */
  committed(): Promise<void> {
    if (this.#endError !== undefined) return Promise.reject(this.#endError);
    const { unsealed } = this.#commits;
    if (unsealed !== undefined) return unsealed;
    this.#dependencies.changed();
    return this.#commits.open();
  }

  confirmed(): Promise<void> | undefined {
    if (this.#endError !== undefined) return Promise.reject(this.#endError);
    return this.#dependencies.confirm();
  }

  /** Keeps entries that are appended from now on from being applied, until disposed. */
  hold(): Disposable {
    const { copy, leader } = this.#dependencies;
    this.appendReserved();
    leader.heldAt = copy.log.last;
    const release = (): void => {
      leader.heldAt = undefined;
      this.#dependencies.changed();
    };
    return { [Symbol.dispose]: release };
  }

  requestNewerHost(): boolean {
    return this.#endError === undefined && this.#dependencies.requestNewerHost();
  }

  diskShortage(): string | undefined {
    return this.#dependencies.diskShortage();
  }

  /**
   * Closes this turn's batch of `committed` waiters. Call it before the turn's messages are sent.
   */
  seal(): void {
    const { copy, leader } = this.#dependencies;
    if (this.#commits.unsealed !== undefined) this.#commits.seal(copy.log.last, leader.nextRound());
  }

  /** Resolves the batches that are applied and confirmed. */
  settle(applied: number): void {
    const { confirmed } = this.#dependencies.leader;
    this.#commits.settle(applied, confirmed);
  }

  /** Ends the term and rejects all waiters. */
  end(reason: string): void {
    const message = `this node is no longer the primary of ${this.#dependencies.label}: ${reason}`;
    const error = new MycnetError("lease_lost", message, {
      remedy: "Retry on the shard's current primary.",
    });
    this.#endError = error;
    this.#encodeReserved = undefined;
    this.#ended.abort(error);
    this.#commits.rejectAll(error);
  }

  #checkOpen(): void {
    const error = this.#endError ?? this.#dependencies.refusal();
    if (error !== undefined) throw error;
  }

  #checkRoom(bytes: number): void {
    const { label, copy } = this.#dependencies;
    const pending = copy.log.bytesBetween(copy.commit, copy.log.last) + this.#reservedBytes;
    if (pending + bytes <= logLimits.pendingBytes) return;
    throw new MycnetError("overloaded", `${label} has ${pending} bytes waiting to be replicated`);
  }
}
