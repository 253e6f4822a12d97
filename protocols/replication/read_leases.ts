/**
 * Decides when a host may answer a read from its own copy of a shard, and stay linearizable.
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
 * Only a member can replace a record, which is why the word of all members is enough. A member
 * keeps its word by these rules:
 *
 * - It does not vouch for a record once it has begun to change the members.
 * - It drops a host only when its lease to that host has ended. It adds one only when all its leases
 *   have, since the new member has promised nothing.
 * - It does not lead under a record that lacks a host to which it has granted a lease. A write from
 *   before its restart may have made that record. A handover needs no such wait: the primary that
 *   made it has already waited for every host that the record lacks.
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
  /** The first round that confirms it; 0 if a lease has. */
  readonly round: number;
}

/** What one other host has said about each shard. */
class Voucher {
  /** The latest round that it has answered, and the version for which it vouched; 0 for none. */
  readonly rounds: number[] = [];
  readonly versions: number[] = [];
  /** The version for which it has last granted a lease, and when that was asked for. */
  readonly leasedVersions: number[] = [];
  readonly leasedSince: (LeaseTime | undefined)[] = [];
}

/** The leases that this host has granted to another. */
class Grants {
  /** The process that has last asked, and its round. */
  asker = 0;
  round = 0;
  /** By shard: when the lease ends. */
  untilMs: number[] = [];
}

/** Both sides of the leases of one log on one host. */
export class ReadLeases {
  readonly #self: string;
  readonly #asker: number;
  readonly #shards: readonly LeasedShard[];
  readonly #vouchers = new Map<string, Voucher>();
  readonly #grants = new Map<string, Grants>();
  /** When the rounds that ask for a lease began. */
  readonly #openRounds = new Map<number, LeaseTime>();
  /** By shard: the version of the record whose members this host has begun to change. */
  readonly #changing: number[] = [];
  #forgottenUntilMs = -Infinity;
  #round = 0;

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
    if (version === 0) return undefined;
    const { copy, leader, applied } = this.#shards[shard];
    const knowsCommit = leader !== undefined && applied >= leader.start;
    let sequence = knowsCommit ? leader.shownCommit : copy.log.last;
    while (sequence > applied && matters?.(copy.log.entryAt(sequence)) === false) sequence--;
    const round = this.#hasLease(shard, version, time) ? 0 : this.#round + 1;
    return { shard, version, sequence, round };
  }

  /** Returns whether the state may be read now. After `refused`, ask the primary instead. */
  outcomeOf(read: LocalRead, time: LeaseTime): "current" | "waiting" | "refused" {
    const { shard, version, sequence, round } = read;
    const { record, applied } = this.#shards[shard];
    if (record?.version !== version || !this.#hasOwnCopy(shard)) return "refused";
    const isConfirmed = round === 0 || this.#hasLease(shard, version, time);
    const membership = isConfirmed ? "current" : this.#outcomeOfRound(read);
    if (membership !== "current") return membership;
    return applied >= sequence ? "current" : "waiting";
  }

  /**
   * Starts a round, and returns the question for each host.
   * @param shards those that reads wait for. A round with a lease covers all.
   * @param leaseMs 0 gives up all leases, so that their grantors need not wait for them.
   * @param wantsCommits see `LeaseQuestion.wantsCommits`.
   */
  nextRound(
    shards: Iterable<number>,
    leaseMs: number,
    time: LeaseTime,
    wantsCommits = true,
  ): Map<string, LeaseQuestion> {
    const round = ++this.#round;
    const questions = new Map<string, LeaseQuestion>();
    const ask = (node: string, shard: number, end: number): void => {
      const known = questions.get(node);
      const first = Math.min(shard, known?.shard ?? shard);
      const count = Math.max(end, known ? known.shard + known.count : end) - first;
      questions.set(node, {
        kind: "vouch",
        shard: first,
        count,
        asker: this.#asker,
        round,
        leaseMs,
        wantsCommits: Number(wantsCommits),
      });
    };
    if (leaseMs > 0) {
      this.#openRound(round, time);
      for (const node of this.#othersIn(this.#shards.keys())) ask(node, 0, this.#shards.length);
      return questions;
    }
    for (const node of this.#giveUpLeases()) ask(node, 0, 0);
    for (const shard of shards) {
      for (const node of this.#othersIn([shard])) ask(node, shard, shard + 1);
    }
    return questions;
  }

  /** Handles another host's answer. */
  handleAnswer(node: string, { shard: first, asker, round, leaseMs, versions }: LeaseAnswer): void {
    if (asker !== this.#asker || round > this.#round) return;
    if (first + versions.length > this.#shards.length) return;
    const voucher = this.#vouchers.getOrInsertComputed(node, () => new Voucher());
    const since = leaseMs === readLeaseMs ? this.#openRounds.get(round) : undefined;
    for (const [at, version] of versions.entries()) {
      const shard = first + at;
      if (round <= (voucher.rounds[shard] ?? 0)) continue;
      voucher.rounds[shard] = round;
      voucher.versions[shard] = version;
      if (since === undefined || version === 0) continue;
      voucher.leasedVersions[shard] = version;
      voucher.leasedSince[shard] = since;
    }
  }

  // The grantor's side.

  /** Answers another host's question. @param grantsLeases false if this host trusts no clock. */
  answer(node: string, question: LeaseQuestion, nowMs: number, grantsLeases = true): LeaseAnswer {
    const { shard: first, asker, round } = question;
    const leaseMs = grantsLeases && question.leaseMs === readLeaseMs ? readLeaseMs : 0;
    const grants = this.#grants.getOrInsertComputed(node, () => new Grants());
    const isLatest = asker !== grants.asker || round > grants.round;
    if (question.leaseMs === 0 && asker === grants.asker && isLatest) grants.untilMs = [];
    if (leaseMs > 0 && isLatest) Object.assign(grants, { asker, round });
    const versions: number[] = [];
    const end = Math.min(first + question.count, this.#shards.length);
    for (let shard = first; shard < end; shard++) {
      const isMember = this.#shards[shard].record?.members.some((it) => it.node === node);
      const version = isMember ? this.#vouchedVersion(shard) : 0;
      versions.push(version);
      if (version > 0 && leaseMs > 0) grants.untilMs[shard] = nowMs + leaseMs;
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
    return this.grantedMs(shard, isAdding ? [] : members, nowMs);
  }

  /** True while a change that this host has begun keeps it from vouching. A new record ends that. */
  isChanging(shard: number): boolean {
    const { record } = this.#shards[shard];
    return record !== undefined && this.#changing[shard] === record.version;
  }

  /** Returns how long this host must wait before it leads under a shard's record, in ms. */
  termWaitMs(shard: number, nowMs: number): number {
    const { handover, epoch, members } = this.#shards[shard].record!;
    return handover === epoch ? 0 : this.grantedMs(shard, members, nowMs);
  }

  /** Returns for how much longer a host that is not among some members may hold a lease, in ms. */
  grantedMs(shard: number, members: readonly ShardMember[], nowMs: number): number {
    let untilMs = this.#forgottenUntilMs;
    for (const [node, grants] of this.#grants) {
      if (members.some((it) => it.node === node)) continue;
      untilMs = Math.max(untilMs, grants.untilMs[shard] ?? -Infinity);
    }
    return Math.max(0, untilMs - nowMs);
  }

  /** Returns the version of the record for which this host can vouch, or 0. */
  #vouchedVersion(shard: number): number {
    const { record, leader } = this.#shards[shard];
    if (record === undefined || record.abandoned || this.isChanging(shard)) return 0;
    if (!this.#hasOwnCopy(shard)) return 0;
    if (record.members[0].node !== this.#self) return record.version;
    // Before its term, a restarted primary may have a proposal in flight that it has forgotten.
    return leader?.epoch === record.epoch && leader.mayCommit ? record.version : 0;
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
      const voucher = this.#vouchers.get(node);
      const since = voucher?.leasedSince[shard];
      if (since === undefined || voucher!.leasedVersions[shard] !== version) return false;
      const ageMs = Math.max(nowMs - since.nowMs, Math.abs(wallMs - since.wallMs));
      if (ageMs >= usableMs) return false;
    }
    return true;
  }

  #outcomeOfRound({ shard, version, round }: LocalRead): "current" | "waiting" | "refused" {
    let isComplete = true;
    for (const { node } of this.#shards[shard].record!.members) {
      if (node === this.#self) continue;
      const voucher = this.#vouchers.get(node);
      if (voucher === undefined || (voucher.rounds[shard] ?? 0) < round) isComplete = false;
      else if (voucher.versions[shard] !== version) return "refused";
    }
    return isComplete ? "current" : "waiting";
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
    for (const voucher of this.#vouchers.values()) voucher.leasedSince.length = 0;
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
