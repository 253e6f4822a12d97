/**
 * Lets any in-sync copy of a log serve linearizable reads.
 *
 * A copy may have been dropped from its shard without knowing it. So before a read, the other
 * members must vouch that it is still a member: either in a round of questions and answers, or in
 * advance through a read lease. The read then waits until the copy has applied the entries that it
 * had received.
 *
 * `ReadLeases` has the rules. This class sends its messages, which wait for no disk, and renews the
 * leases while there are reads. A log that nobody reads sends nothing.
 *
 * A second job: a backup can apply an entry only once it hears of the commit. So a host that reads
 * from backups asks, in its rounds, for _prompt commit notices_. `#getsCommitsUntilMs` is the
 * asking side of that, and `#readers` the primary's side.
 */
import {
  type LeaseAnswer,
  type LeaseQuestion,
  type LeaseTime,
  type LocalRead,
  readLeaseMs,
  ReadLeases,
  type ShardMessage,
} from "@mycnet/protocols/replication";
import { type Host, type Timer, withoutCallContext } from "../../../../core/mod.ts";
import type { EntryFilter } from "../../../shared/shards/local_reads.ts";
import type { Flushable, Flusher } from "../flow_control/flusher.ts";
import { randomId, type Shard } from "../shard/shard.ts";
import { ReadPacer } from "./pacer.ts";
import { WaitingReads } from "./waiting_reads.ts";

/** Leases are renewed halfway through their time. */
const renewMs = readLeaseMs / 2;
/** Leases are renewed for this long after a read, so that sparse reads find them valid, in ms. */
const lingerMs = 2000;

/** What the reads of a log depend on. */
export interface ReadSettings {
  /** False once this node has stopped hosting the log. */
  isHosting(): boolean;
  /** False if no read may depend on this host's clock. */
  trustsClock(): boolean;
  /** True unless this host is about to give its copies up. */
  isStaying(): boolean;
  /** True if a host can be expected to answer now. */
  canAsk(node: string): boolean;
}

/** The dependencies of {@linkcode LocalReads}. */
export interface LocalReadDependencies extends ReadSettings {
  readonly host: Host;
  readonly self: string;
  readonly shards: readonly Shard[];
  readonly flusher: Flusher;
  /** Adds messages to the channel's next flush. */
  queue(node: string, messages: readonly ShardMessage[]): void;
}

/** The local reads of one log. */
export class LocalReads implements Flushable, Disposable {
  readonly leases: ReadLeases;
  readonly #dependencies: LocalReadDependencies;
  readonly #pacer: ReadPacer;
  readonly #waiting: WaitingReads;
  /**
   * The hosts that read from their backup copies, and until when each gets prompt commit notices.
   */
  readonly #readers = new Map<string, number>();
  /** The shards whose commit position those hosts may lack. */
  readonly #shardsWithNewCommits = new Set<Shard>();
  #isRoundDue = false;
  #renewal: Timer | undefined;
  /** When the latest read began. Right after `#begin`, it saves another look at the clock. */
  #lastReadMs = -Infinity;
  #lastBackupReadMs = -Infinity;
  /** Until when the primaries tell this host of their commits at once. */
  #getsCommitsUntilMs = -Infinity;
  #isStopped = false;

  constructor(dependencies: LocalReadDependencies) {
    const { host, self, shards } = dependencies;
    this.#dependencies = dependencies;
    this.leases = new ReadLeases(self, randomId(host), shards);
    this.#pacer = new ReadPacer(host);
    this.#waiting = new WaitingReads({
      host,
      outcomeOf: (read) => this.leases.outcomeOf(read, this.#time()),
      appliedOf: (shard) => shards[shard].applied,
    });
  }

  /**
   * Gives true once this copy may answer a read that starts now, or false if it cannot.
   * @param matters tells which unapplied entries could affect the read. Others are not waited for.
   */
  confirm(shard: Shard, matters?: EntryFilter): boolean | Promise<boolean> {
    const read = this.#begin(shard, matters);
    if (read === undefined) return false;
    if (needsNoWait(read, shard)) return this.pace()?.then(() => true) ?? true;
    if (needsRound(read) && !this.#canAskMembers(shard)) return false;
    // A round also asks the primaries to announce their commits at once, which this read waits for.
    const getsPromptCommits = this.#lastReadMs < this.#getsCommitsUntilMs;
    if (needsRound(read) || !getsPromptCommits) this.#scheduleRound();
    return this.#waiting.add(read, this.#lastReadMs);
  }

  /** Like `confirm`, but returns false instead of waiting. */
  isCurrent(shard: Shard, matters?: EntryFilter): boolean {
    const read = this.#begin(shard, matters);
    return read !== undefined && needsNoWait(read, shard);
  }

  /** Returns a promise if reads have kept the event loop busy, and the next one should wait. */
  pace(): Promise<void> | undefined {
    return this.#pacer.admit(this.#lastReadMs);
  }

  /** True while reads of a shard wait. */
  isAwaited(shard: Shard): boolean {
    return this.#waiting.has(shard.number);
  }

  /** Call this when a shard has applied entries, or has another record. */
  handleProgress(shard: Shard): void {
    this.#waiting.settle(shard.number);
    if (this.#readers.size === 0 || !shard.leader?.hasUnsentCommit(this.#isReading)) return;
    this.#shardsWithNewCommits.add(shard);
    this.#dependencies.flusher.flushSoon(this);
  }

  /** Answers another host in the channel's next flush. */
  handleQuestion(node: string, question: LeaseQuestion): void {
    if (this.#isStopped) return;
    const { host, shards, trustsClock, queue } = this.#dependencies;
    const nowMs = host.now();
    queue(node, [this.leases.answer(node, question, nowMs, trustsClock())]);
    if (question.wantsCommits === 0) return;
    this.#readers.set(node, nowMs + readLeaseMs);
    for (const shard of shards) this.handleProgress(shard);
  }

  handleAnswer(node: string, answer: LeaseAnswer): void {
    this.leases.handleAnswer(node, answer);
    this.#waiting.settleAll();
  }

  /**
   * Call this when `isStaying` has changed. A departing host returns its leases, so nobody waits
   * for them.
   */
  reviewLeases(): void {
    if (this.#renewal !== undefined) this.#scheduleRound();
  }

  /** At a flush: sends the round that is due, and the commit notices. */
  collect(): void {
    if (this.#isStopped) return;
    if (this.#isRoundDue) this.#startRound();
    const { host, queue } = this.#dependencies;
    const nowMs = host.now();
    for (const [node, untilMs] of this.#readers) if (nowMs >= untilMs) this.#readers.delete(node);
    for (const { leader } of this.#shardsWithNewCommits) {
      leader?.takeCommits(this.#isReading, (node, notice) => queue(node, [notice]));
    }
    this.#shardsWithNewCommits.clear();
  }

  apply(): void {}

  [Symbol.dispose](): void {
    this.#isStopped = true;
    this.#renewal?.[Symbol.dispose]();
    this.#waiting[Symbol.dispose]();
  }

  readonly #isReading = (node: string): boolean => this.#readers.has(node);

  get #usesLeases(): boolean {
    return this.#dependencies.trustsClock() && this.#dependencies.isStaying();
  }

  #time(): LeaseTime {
    const { host } = this.#dependencies;
    return { nowMs: host.now(), wallMs: host.wallTime() };
  }

  /**
   * Starts a read, and keeps the leases renewed. Returns undefined if this copy cannot serve it.
   */
  #begin(shard: Shard, matters: EntryFilter | undefined): LocalRead | undefined {
    if (this.#isStopped || !this.#dependencies.isHosting()) return undefined;
    const time = this.#time();
    const read = this.leases.beginRead(shard.number, time, matters);
    if (read !== undefined) this.#noteRead(shard, time.nowMs);
    return read;
  }

  #noteRead(shard: Shard, nowMs: number): void {
    this.#lastReadMs = nowMs;
    if (shard.leader === undefined) this.#lastBackupReadMs = nowMs;
    const hasOthers = shard.record!.members.length > 1;
    if (this.#renewal === undefined && hasOthers && this.#usesLeases) this.#renewLater(nowMs);
  }

  #canAskMembers({ record }: Shard): boolean {
    const { self, canAsk } = this.#dependencies;
    return record!.members.every(({ node }) => node === self || canAsk(node));
  }

  #scheduleRound(): void {
    this.#isRoundDue = true;
    this.#dependencies.flusher.flushSoon(this);
  }

  /** All logs renew at the same moments, so that their questions share a message. */
  #renewLater(nowMs: number): void {
    const { host } = this.#dependencies;
    // The next multiple of `renewMs`. A timer that fired up to 2 ms early must not get its own
    // again.
    const nextMs = renewMs * Math.ceil((nowMs + 2) / renewMs);
    const renew = (): void => this.#renew();
    this.#renewal = withoutCallContext(() => host.after(Math.ceil(nextMs - nowMs), renew));
  }

  #renew(): void {
    const nowMs = this.#dependencies.host.now();
    this.#renewal = undefined;
    if (nowMs - this.#lastReadMs >= lingerMs) return;
    this.#scheduleRound();
    if (this.#usesLeases) this.#renewLater(nowMs);
  }

  #startRound(): void {
    const { canAsk, queue } = this.#dependencies;
    const time = this.#time();
    const leaseMs = this.#usesLeases ? readLeaseMs : 0;
    const wantsCommits = time.nowMs - this.#lastBackupReadMs < lingerMs;
    this.#isRoundDue = false;
    if (wantsCommits) this.#getsCommitsUntilMs = time.nowMs + readLeaseMs;
    const questions = this.leases.nextRound(this.#waiting.shards, leaseMs, time, wantsCommits);
    for (const [node, question] of questions) if (canAsk(node)) queue(node, [question]);
  }
}

/** False if leases cover the read, so that no member has to be asked. */
function needsRound(read: LocalRead): boolean {
  return read.round > 0;
}

function needsNoWait(read: LocalRead, shard: Shard): boolean {
  return !needsRound(read) && read.sequence <= shard.applied;
}
