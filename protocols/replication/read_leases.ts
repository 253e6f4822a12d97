/**
 * Decides when a host may answer a read from its own copy of a shard, and stay linearizable.
 *
 * A shard's _record_ lists its _members_, the in-sync copies. A member _vouches_ for a record by
 * answering that it knows no newer one. A host asks the others in numbered _rounds_. An answer may
 * come with a _lease_, a promise that it stays true for 200 ms.
 *
 * A commit needs every member, so a member's log holds every answered write. Two things can still
 * make its state stale: it may not have applied those entries, and it may have been dropped without
 * knowing. So a read waits for two things, as in CRAQ and quorum leases:
 *
 * 1. **The copy is fresh.** A backup has applied its log up to where it ended when the read began. A
 *    primary knows which entries are committed, and does not wait for the others.
 * 2. **The copy is still a member.** Every other member has vouched for the same record, in a round
 *    that began after the read, or with a lease that is still valid.
 *
 * Only a member can replace a record, so the answers of all members are enough. These rules keep a
 * member's answers true:
 *
 * - It does not vouch for a record once it has begun to change the members.
 * - Before it drops a host, it waits until its lease to that host has ended.
 * - Before it adds a host, it waits until all its leases have ended. The new member has promised
 *   nothing, and could drop a host that still holds one.
 * - Before it leads under a record, it waits until its leases to hosts outside that record have
 *   ended, because it may have proposed that record itself, and then restarted. After a handover,
 *   the previous primary has already waited for those hosts.
 * - After a restart it has forgotten its leases, and behaves as if it had just granted all.
 *
 * One question to each host covers all shards of a log. Writes never use a lease.
 */
import type { ShardCopy } from "./copy.ts";
import type { LeaseAnswer, LeaseQuestion } from "./messages.ts";
import type { ShardMember, ShardRecord } from "./placement.ts";
import type { ShardLeader } from "./primary.ts";

/** How long a lease binds its grantor, in ms. A restarted host relies on every release using it. */
export const readLeaseMs = 200;
/** The part of it that a reader uses. The rest allows a grantor's clock to run 25% faster. */
const usableMs = 0.8 * readLeaseMs;

/** Stands for a record's version in the answer of a host that cannot vouch. */
const noVersion = 0;
/** Stands for the round of a read that a lease has confirmed. Rounds begin at 1. */
const noRound = 0;

/** A host's two clocks. The monotonic one stops in a suspend, and the wall clock can be set. */
export interface LeaseTime {
  /** The monotonic time, in ms. */
  readonly nowMs: number;
  /** The wall-clock time, in ms. */
  readonly wallMs: number;
}

/** One shard on this host. The machine reads these fields at each use. */
export interface LeasedShard {
  /** The latest record that this host knows. */
  readonly record: ShardRecord | undefined;
  /** This host's copy. */
  readonly copy: Pick<ShardCopy, "id" | "isVerified" | "log">;
  /** Set while this host is the primary. */
  readonly leader: Pick<ShardLeader, "epoch" | "start" | "mayCommit" | "shownCommit"> | undefined;
  /** The last entry that the state has applied. */
  readonly applied: number;
}

/** What a read waits for. Reads that begin before the same round can share one. */
export interface LocalRead {
  /** The shard's number. */
  readonly shard: number;
  /** The version of the record when the read began. */
  readonly version: number;
  /** The entry that must be applied. */
  readonly sequence: number;
  /** The first round that confirms it, or 0 if a lease has. */
  readonly round: number;
}

/** What another host has said about one shard. */
interface Vouch {
  /** The latest round that it has answered. */
  round: number;
  /** The version for which it vouched in that round, or `noVersion`. */
  version: number;
  /** The latest lease that it has granted. Its age counts from when it was asked for. */
  lease: { readonly version: number; readonly askedAt: LeaseTime } | undefined;
}

/** The leases that this host has granted to another. */
class Grants {
  /** The process that has last asked for a lease. */
  asker = 0;
  /** The round in which it did. */
  round = noRound;
  /** By shard: when the lease ends. */
  untilMs: number[] = [];
}

/** The shards from `first` to before `end`, about which one question asks. */
interface ShardRange {
  readonly first: number;
  readonly end: number;
}

/** Whether a read may be answered now, must wait, or must go to the primary. */
type ReadOutcome = "current" | "waiting" | "refused";

/** Both sides of the leases of one log on one host. */
export class ReadLeases {
  readonly #self: string;
  readonly #asker: number;
  readonly #shards: readonly LeasedShard[];
  /** By host, then by shard. */
  readonly #vouches = new Map<string, (Vouch | undefined)[]>();
  readonly #grants = new Map<string, Grants>();
  /** When the rounds that ask for a lease began. */
  readonly #openRounds = new Map<number, LeaseTime>();
  /** By shard: the version of the record whose members this host has begun to change. */
  readonly #changing: number[] = [];
  /** When the leases end that this host may have granted and forgotten. */
  #forgottenUntilMs = -Infinity;
  #round = noRound;

  /**
   * Creates the machine of a host that has just started.
   * @param asker a random number that tells this process from earlier ones of the host.
   */
  constructor(self: string, asker: number, shards: readonly LeasedShard[]) {
    this.#self = self;
    this.#asker = asker;
    this.#shards = shards;
  }

  /**
   * Call this when leases may have been granted that this host does not know of: by its previous
   * process, or by lost copies that it replaces.
   */
  recall(nowMs: number): void {
    this.#forgottenUntilMs = nowMs + readLeaseMs;
  }

  // The reader's side.

  /**
   * Begins a read. Returns undefined if this host's copy cannot answer.
   * @param matters returns false for an entry that cannot change the read's result.
   */
  beginRead(
    shard: number,
    time: LeaseTime,
    matters?: (entry: Uint8Array) => boolean,
  ): LocalRead | undefined {
    const version = this.#vouchedVersion(shard);
    if (version === noVersion) return undefined;
    const { copy, leader, applied } = this.#shards[shard];
    // A new primary knows what is committed once it has applied the entries from before its term.
    const knowsCommit = leader !== undefined && applied >= leader.start;
    let sequence = knowsCommit ? leader.shownCommit : copy.log.last;
    // The read need not wait for the last entries if they cannot change its result.
    while (sequence > applied && matters?.(copy.log.entryAt(sequence)) === false) sequence--;
    const round = this.#hasLease(shard, version, time) ? noRound : this.#round + 1;
    return { shard, version, sequence, round };
  }

  /** Returns whether the state may be read now. After `refused`, ask the primary instead. */
  outcomeOf(read: LocalRead, time: LeaseTime): "current" | "waiting" | "refused" {
    const { shard, version, sequence, round } = read;
    const { record, applied } = this.#shards[shard];
    if (record?.version !== version || !this.#hasOwnCopy(shard)) return "refused";
    // First check the membership, and then whether the copy is fresh.
    const isConfirmed = round === noRound || this.#hasLease(shard, version, time);
    const membership = isConfirmed ? "current" : this.#outcomeOfRound(read);
    if (membership !== "current") return membership;
    return applied >= sequence ? "current" : "waiting";
  }

  /**
   * Starts a round, and returns the question for each host.
   * @param shards those that reads wait for. A round with a lease covers all.
   * @param leaseMs `readLeaseMs` asks for leases. 0 gives up all leases, so that their grantors need
   *   not wait for them.
   * @param wantsCommits see `LeaseQuestion.wantsCommits`.
   */
  nextRound(
    shards: Iterable<number>,
    leaseMs: number,
    time: LeaseTime,
    wantsCommits = true,
  ): Map<string, LeaseQuestion> {
    this.#round++;
    if (leaseMs > 0) this.#openRound(this.#round, time);
    const ranges = leaseMs > 0 ? this.#rangesWithLease() : this.#rangesWithoutLease(shards);
    const questions = new Map<string, LeaseQuestion>();
    for (const [node, { first, end }] of ranges) {
      questions.set(node, {
        kind: "vouch",
        shard: first,
        count: end - first,
        asker: this.#asker,
        round: this.#round,
        leaseMs,
        wantsCommits: Number(wantsCommits),
      });
    }
    return questions;
  }

  /** Handles another host's answer. */
  handleAnswer(node: string, { shard: first, asker, round, leaseMs, versions }: LeaseAnswer): void {
    if (asker !== this.#asker || round > this.#round) return;
    if (first + versions.length > this.#shards.length) return;
    const vouches = this.#vouches.getOrInsertComputed(node, () => []);
    const askedAt = leaseMs === readLeaseMs ? this.#openRounds.get(round) : undefined;
    for (const [offset, version] of versions.entries()) {
      const shard = first + offset;
      vouches[shard] ??= { round: noRound, version: noVersion, lease: undefined };
      const vouch = vouches[shard];
      if (round <= vouch.round) continue;
      vouch.round = round;
      vouch.version = version;
      if (askedAt !== undefined && version !== noVersion) vouch.lease = { version, askedAt };
    }
  }

  // The grantor's side.

  /**
   * Answers another host's question.
   * @param grantsLeases false if this host trusts no clock.
   */
  answer(node: string, question: LeaseQuestion, nowMs: number, grantsLeases = true): LeaseAnswer {
    const { shard: first, asker, round } = question;
    const leaseMs = grantsLeases && question.leaseMs === readLeaseMs ? readLeaseMs : 0;
    const grants = this.#grants.getOrInsertComputed(node, () => new Grants());
    const isSameProcess = asker === grants.asker;
    const isLaterRound = round > grants.round;
    // A late question must not give up the leases of a later round, or of another process.
    if (question.leaseMs === 0 && isSameProcess && isLaterRound) grants.untilMs = [];
    if (leaseMs > 0 && (!isSameProcess || isLaterRound)) {
      grants.asker = asker;
      grants.round = round;
    }
    const versions: number[] = [];
    const end = Math.min(first + question.count, this.#shards.length);
    for (let shard = first; shard < end; shard++) {
      const isMember = this.#shards[shard].record?.members.some((it) => it.node === node);
      const version = isMember ? this.#vouchedVersion(shard) : noVersion;
      versions.push(version);
      if (version !== noVersion && leaseMs > 0) grants.untilMs[shard] = nowMs + leaseMs;
    }
    return { kind: "vouched", shard: first, asker, round, leaseMs, versions };
  }

  /**
   * Call this before proposing a record with these members.
   * @returns how long the proposal must wait, in ms.
   */
  beginChange(shard: number, members: readonly ShardMember[], nowMs: number): number {
    const record = this.#shards[shard].record!;
    const isAdding = members.some(({ copy }) => !record.members.some((it) => it.copy === copy));
    if (!isAdding && members.length === record.members.length) return 0;
    this.#changing[shard] = record.version;
    const mayKeepLeases = isAdding ? [] : members;
    return this.grantedMs(shard, mayKeepLeases, nowMs);
  }

  /** True while a change that this host has begun keeps it from vouching. A new record ends that. */
  isChanging(shard: number): boolean {
    const { record } = this.#shards[shard];
    return record !== undefined && this.#changing[shard] === record.version;
  }

  /** Returns how long this host must wait before it leads under a shard's record, in ms. */
  termWaitMs(shard: number, nowMs: number): number {
    const { handover, epoch, members } = this.#shards[shard].record!;
    const isHandover = handover === epoch;
    return isHandover ? 0 : this.grantedMs(shard, members, nowMs);
  }

  /** Returns the time until this host's leases have ended, except those to `exempt`, in ms. */
  grantedMs(shard: number, exempt: readonly ShardMember[], nowMs: number): number {
    let untilMs = this.#forgottenUntilMs;
    for (const [node, grants] of this.#grants) {
      if (exempt.some((it) => it.node === node)) continue;
      untilMs = Math.max(untilMs, grants.untilMs[shard] ?? -Infinity);
    }
    return Math.max(0, untilMs - nowMs);
  }

  /** Returns the version of the record for which this host can vouch, or `noVersion`. */
  #vouchedVersion(shard: number): number {
    const { record, leader } = this.#shards[shard];
    if (record === undefined || record.abandoned || this.isChanging(shard)) return noVersion;
    if (!this.#hasOwnCopy(shard)) return noVersion;
    const isPrimary = record.members[0].node === this.#self;
    if (!isPrimary) return record.version;
    // Before its term, a restarted primary may have a proposal in flight that it has forgotten.
    return leader?.epoch === record.epoch && leader.mayCommit ? record.version : noVersion;
  }

  #hasOwnCopy(shard: number): boolean {
    const { record, copy } = this.#shards[shard];
    if (!copy.isVerified) return false;
    for (const it of record!.members) {
      if (it.node === this.#self) return it.copy === copy.id && !it.lost;
    }
    return false;
  }

  #hasLease(shard: number, version: number, { nowMs, wallMs }: LeaseTime): boolean {
    for (const { node } of this.#shards[shard].record!.members) {
      if (node === this.#self) continue;
      const lease = this.#vouches.get(node)?.[shard]?.lease;
      if (lease?.version !== version) return false;
      const { askedAt } = lease;
      const ageMs = Math.max(nowMs - askedAt.nowMs, Math.abs(wallMs - askedAt.wallMs));
      if (ageMs >= usableMs) return false;
    }
    return true;
  }

  #outcomeOfRound({ shard, version, round }: LocalRead): ReadOutcome {
    let isComplete = true;
    for (const { node } of this.#shards[shard].record!.members) {
      if (node === this.#self) continue;
      const vouch = this.#vouches.get(node)?.[shard];
      if (vouch === undefined || vouch.round < round) isComplete = false;
      else if (vouch.version !== version) return "refused";
    }
    return isComplete ? "current" : "waiting";
  }

  /** Returns what to ask each host in a round with a lease: all shards. */
  #rangesWithLease(): Map<string, ShardRange> {
    const ranges = new Map<string, ShardRange>();
    const all = { first: 0, end: this.#shards.length };
    for (const node of this.#othersIn(this.#shards.keys())) ranges.set(node, all);
    return ranges;
  }

  /**
   * Gives up all leases, and returns what to ask each host: one range that covers its shards. A
   * grantor with none of them gets an empty range, because the question itself ends its leases.
   */
  #rangesWithoutLease(shards: Iterable<number>): Map<string, ShardRange> {
    const ranges = new Map<string, ShardRange>();
    for (const node of this.#giveUpLeases()) ranges.set(node, { first: 0, end: 0 });
    for (const shard of shards) {
      for (const node of this.#othersIn([shard])) {
        const { first, end } = ranges.get(node) ?? { first: shard, end: shard };
        ranges.set(node, { first: Math.min(first, shard), end: Math.max(end, shard + 1) });
      }
    }
    return ranges;
  }

  /** Notes when a round began, and forgets those that are too old to bring a usable lease. */
  #openRound(round: number, time: LeaseTime): void {
    for (const [earlier, since] of this.#openRounds) {
      if (time.nowMs - since.nowMs < usableMs) break;
      this.#openRounds.delete(earlier);
    }
    this.#openRounds.set(round, time);
  }

  /** Forgets all leases, also those on their way, and returns the hosts that may have granted one. */
  #giveUpLeases(): Iterable<string> {
    if (this.#openRounds.size === 0) return [];
    this.#openRounds.clear();
    for (const vouches of this.#vouches.values()) {
      for (const vouch of vouches) if (vouch !== undefined) vouch.lease = undefined;
    }
    return this.#othersIn(this.#shards.keys());
  }

  /** Returns the other members of those shards of which this host is a member. */
  #othersIn(shards: Iterable<number>): Set<string> {
    const nodes = new Set<string>();
    for (const shard of shards) {
      const members = this.#shards[shard].record?.members ?? [];
      if (!members.some((it) => it.node === this.#self)) continue;
      for (const { node } of members) if (node !== this.#self) nodes.add(node);
    }
    return nodes;
  }
}
