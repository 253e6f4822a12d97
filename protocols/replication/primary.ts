/**
 * The primary of a shard during one epoch.
 *
 * An entry is committed when this node and every counted copy have it. The counted copies are the
 * members of the shard's record, and the learners that are about to become members: the primary
 * waits for a learner from before it proposes it, so a member never lacks a committed entry.
 *
 * A learner that lags may slow the commits: see pace.ts.
 */
import type { ShardCopy } from "./copy.ts";
import type { ShardAck, ShardAppend, ShardCommit, ShardReject } from "./messages.ts";
import { CatchUpPace } from "./pace.ts";
import type { ShardMember } from "./placement.ts";

/** The unacknowledged bytes that may be on their way to one follower. */
const windowBytes = 2 * 1024 * 1024;
/** A learner is counted once it lacks at most this many committed bytes. */
const caughtUpBytes = 256 * 1024;
/** The size of an append to a learner. On a slow link, a whole window would look like a lost message. */
const catchUpAppendBytes = 256 * 1024;
/** Ticks without progress after which unacknowledged entries are sent again. */
const resendTicks = 4;
/** The same for a learner, whose appends are large and whose link may be slow. */
const laggingResendTicks = 16;
/** Ticks without a commit after which the commit position is sent in a message of its own. */
const spreadTicks = 2;

/** What the primary knows about another node's copy. */
export interface FollowerProgress {
  /** The node's id. */
  readonly node: string;
  /** The id of its copy, 0 if it has none, and undefined before its first reply. */
  readonly copy: number | undefined;
  /** The last entry that it has acknowledged. */
  readonly matched: number;
  /** True while it needs a snapshot, and gets no entries. */
  readonly needsSnapshot: boolean;
}

class Follower implements FollowerProgress {
  copy: number | undefined;
  matched = 0;
  needsSnapshot = false;
  /** The last entry sent, and the position from which the window is measured. */
  sent = 0;
  windowStart = 0;
  sentCommit = 0;
  /** The commit position in the latest notice, which may be lost. */
  noticedCommit = 0;
  sentRound = 0;
  ackedRound = 0;
  /** Refusals of earlier rounds concern a position that has been given up. */
  validRound = 0;
  idleTicks = 0;
  readonly pace = new CatchUpPace();

  constructor(readonly node: string) {}

  /** Forgets what the node has acknowledged, and notes which copy it has. */
  reset(copy: number): void {
    this.copy = copy;
    this.matched = 0;
    this.ackedRound = 0;
  }
}

/** Ships a shard's entries to its followers and decides what is committed. */
export class ShardLeader {
  /** The epoch of this term. */
  readonly epoch: number;
  /** The sequence number of the empty entry that starts this term. */
  readonly start: number;
  /**
   * The last entry that the primary may apply, during a hold. Backups learn of no later commit, or
   * their reads would show what the primary's do not.
   */
  heldAt: number | undefined;
  readonly #copy: ShardCopy;
  readonly #followers = new Map<string, Follower>();
  #backups: readonly ShardMember[] = [];
  #minCopies = Infinity;
  #accepts: ((backups: readonly ShardMember[]) => boolean) | undefined;
  #isAccepted = true;
  /** Counted learners. Those that were proposed stay until the record changes. */
  #joining: (ShardMember & { proposed: boolean })[] = [];
  #round = 1;
  #confirmed = 0;
  /** The commit position at the latest tick. */
  #tickCommit = 0;
  #ticksWithoutCommit = 0;

  /** Starts a term. The copy must lack no committed entry, and have accepted only lower epochs. */
  constructor(copy: ShardCopy, epoch: number, lineage: number) {
    this.#copy = copy;
    this.epoch = epoch;
    copy.promise(epoch, lineage);
    copy.markVerified();
    this.start = copy.log.push(epoch, new Uint8Array(0));
  }

  /** The highest round that every counted copy has confirmed. */
  get confirmed(): number {
    return this.#confirmed;
  }

  /** True if the members are enough to commit anything. */
  get mayCommit(): boolean {
    return this.#backups.length + 1 >= this.#minCopies && this.#isAccepted;
  }

  /** The commit position that backups are told. */
  get shownCommit(): number {
    return Math.min(this.#copy.commit, this.heldAt ?? Infinity);
  }

  /** The nodes that are sent entries. */
  get followers(): Iterable<FollowerProgress> {
    return this.#followers.values();
  }

  /** True while a learner was proposed and may or may not be a member. */
  get hasProposal(): boolean {
    return this.#joining.some((it) => it.proposed);
  }

  /** The counted learners that have every committed entry, and so may be proposed. */
  get caughtUp(): ShardMember[] {
    const needed = Math.max(this.start, this.#copy.commit);
    return this.#joining.filter((it) => (this.#followerOf(it)?.matched ?? 0) >= needed)
      .map(({ node, copy }) => ({ node, copy }));
  }

  /** True if some follower has not been sent everything. */
  get hasAppends(): boolean {
    const { last } = this.#copy.log;
    for (const it of this.#followers.values()) {
      if (it.sent < last || it.sentRound < this.#round) return true;
    }
    return false;
  }

  /** True while a learner may hold commits back. */
  get isPaced(): boolean {
    for (const it of this.#followers.values()) if (it.pace.isActive) return true;
    return false;
  }

  /** The node of a learner that holds commits back now. */
  get pacedBy(): string | undefined {
    for (const it of this.#followers.values()) if (it.pace.isHolding) return it.node;
    return undefined;
  }

  /** Returns the progress of a follower. */
  progressOf(node: string): FollowerProgress | undefined {
    return this.#followers.get(node);
  }

  /** Adopts the backups of a newer record, which also settles all proposals. */
  setBackups(backups: readonly ShardMember[]): void {
    this.#backups = backups;
    this.#isAccepted = this.#accepts?.(backups) ?? true;
    this.#joining = this.#joining.filter((it) => !backups.some(({ copy }) => copy === it.copy))
      .map((it) => ({ ...it, proposed: false }));
    for (const { node } of backups) this.#follow(node);
  }

  /**
   * Sets the number of members, this one included, below which nothing is committed.
   * @param accepts a further condition on the backups, checked now and whenever they change.
   */
  setMinCopies(minCopies: number, accepts?: (backups: readonly ShardMember[]) => boolean): void {
    this.#minCopies = minCopies;
    this.#accepts = accepts;
    this.#isAccepted = accepts?.(this.#backups) ?? true;
  }

  /** Sets the nodes to replicate to, besides the backups. */
  setLearners(nodes: readonly string[]): void {
    this.#joining = this.#joining.filter((it) =>
      it.proposed || (nodes.includes(it.node) && this.#followerOf(it) !== undefined)
    );
    const counted = [...this.#backups, ...this.#joining].map((it) => it.node);
    for (const node of this.#followers.keys()) {
      if (!nodes.includes(node) && !counted.includes(node)) this.#followers.delete(node);
    }
    for (const node of nodes) this.#follow(node);
  }

  /** Call this before proposing a record with these backups. */
  propose(backups: readonly ShardMember[]): void {
    for (const it of this.#joining) it.proposed ||= backups.some(({ copy }) => copy === it.copy);
  }

  /** Appends an entry and returns its sequence number. */
  append(entry: Uint8Array): number {
    return this.#copy.log.push(this.epoch, entry);
  }

  /** Starts a round. Once it is confirmed, this node was still the primary after this call. */
  nextRound(): number {
    return ++this.#round;
  }

  /**
   * Passes the appends that are due to `send`, for the nodes whose links have room.
   * @param admitCatchUp returns false to delay about `bytes` of old entries that no commit waits for.
   */
  takeAppends(
    canSend: (node: string) => boolean,
    send: (node: string, append: ShardAppend) => void,
    admitCatchUp?: (node: string, previous: number, bytes: number) => boolean,
  ): void {
    const { log, shard, lineage, commit, durable } = this.#copy;
    // Until the epoch is on disk, a restart could use it again for other entries.
    if (durable < this.start) return;
    for (const it of this.#followers.values()) {
      if (it.sent < log.base) it.needsSnapshot = true;
      if (it.needsSnapshot) continue;
      const room = windowBytes - log.bytesBetween(Math.max(it.matched, it.windowStart), it.sent);
      const isDue = it.sent < log.last || it.sentRound < this.#round;
      if (!isDue || room <= 0 || !canSend(it.node)) continue;
      const maxBytes = it.sent < commit ? Math.min(room, catchUpAppendBytes) : room;
      const { previous, previousEpoch, epochs, entries } = log.after(it.sent, maxBytes);
      if (it.sent < commit && !this.#isCounted(it)) {
        const bytes = log.bytesBetween(previous, previous + entries.length);
        if (admitCatchUp?.(it.node, previous, bytes) === false) {
          it.idleTicks = 0; // Its silence is no sign of a lost message.
          continue;
        }
      }
      it.sent += entries.length;
      it.sentCommit = this.shownCommit;
      const round = it.sentRound = this.#round;
      send(it.node, {
        kind: "append",
        shard,
        epoch: this.epoch,
        lineage,
        round,
        commit: it.sentCommit,
        previous,
        previousEpoch,
        epochs,
        entries,
      });
    }
  }

  /** True if `takeCommits` has a notice. */
  hasUnsentCommit(isReading: (node: string) => boolean): boolean {
    return this.#backups.some((it) => this.#lacksCommit(it) && isReading(it.node));
  }

  /** Passes a notice to `send` for each backup that reads its copy, and lacks the commit position. */
  takeCommits(
    isReading: (node: string) => boolean,
    send: (node: string, notice: ShardCommit) => void,
  ): void {
    const commit = this.shownCommit;
    for (const member of this.#backups) {
      if (!this.#lacksCommit(member) || !isReading(member.node)) continue;
      this.#followerOf(member)!.noticedCommit = commit;
      send(member.node, { kind: "commit", shard: this.#copy.shard, epoch: this.epoch, commit });
    }
  }

  #lacksCommit(member: ShardMember): boolean {
    const it = this.#followerOf(member);
    return it !== undefined && Math.max(it.sentCommit, it.noticedCommit) < this.shownCommit;
  }

  /** Handles an acknowledgement. Returns true if a learner has caught up. */
  handleAck(node: string, ack: ShardAck): boolean {
    const it = this.#followers.get(node);
    const { log, commit } = this.#copy;
    if (it === undefined || ack.epoch !== this.epoch || it.needsSnapshot) return false;
    if (ack.matched > log.last || ack.round > this.#round) return false;
    if (ack.copy !== it.copy) {
      if (ack.round < it.validRound) return false;
      it.reset(ack.copy);
    }
    if (ack.matched > it.matched || ack.round > it.ackedRound) it.idleTicks = 0;
    const before = it.matched;
    it.matched = Math.max(it.matched, ack.matched);
    it.sent = Math.max(it.sent, it.matched);
    it.ackedRound = Math.max(it.ackedRound, ack.round);
    for (const member of this.#backups) if (member.copy === ack.copy) return false;
    const needed = Math.max(this.start, commit);
    if (this.#joining.some(({ copy }) => copy === ack.copy)) {
      return before < needed && it.matched >= needed;
    }
    if (it.matched < log.base) return false;
    const lagBytes = log.bytesBetween(it.matched, commit);
    if (lagBytes > caughtUpBytes) {
      // The shard answers nothing until the term's first entry is committed.
      if (it.matched > before && commit >= this.start) {
        it.pace.handleProgress(log.bytesBetween(Math.max(before, log.base), it.matched), lagBytes);
      }
      return false;
    }
    it.pace.stop();
    this.#joining.push({ node, copy: ack.copy, proposed: false });
    return it.matched >= needed;
  }

  /**
   * Handles a refusal.
   * @returns `deposed` if the follower knows a later epoch, and `behind` if a backup has
   * committed entries that this copy lacks. Either ends the term.
   */
  handleReject(node: string, reject: ShardReject): "deposed" | "behind" | undefined {
    if (reject.epoch > this.epoch) return "deposed";
    const it = this.#followers.get(node);
    if (it === undefined || reject.epoch < this.epoch || it.needsSnapshot) return;
    if (reject.round < it.validRound) return;
    const { log, lineage } = this.#copy;
    it.reset(reject.copy);
    if (reject.copy === 0 || reject.lineage !== lineage) it.needsSnapshot = true;
    else if (reject.previous <= reject.commit) {
      if (this.#backups.some(({ copy }) => copy === reject.copy)) return "behind";
      it.needsSnapshot = true;
    } else if (log.epochAt(reject.last) === reject.lastEpoch) this.#rewind(it, reject.last);
    else if (reject.commit >= log.base) this.#rewind(it, reject.commit);
    else if (reject.previous > log.base) this.#rewind(it, log.base);
    else it.needsSnapshot = true;
  }

  /** A follower has installed a snapshot. If the entries after it are gone, it needs another. */
  handleInstalled(node: string, copy: number, sequence: number): void {
    const it = this.#followers.get(node);
    if (it === undefined) return;
    it.reset(copy);
    this.#rewind(it, sequence);
  }

  /** Sends again what a follower has not acknowledged, after a lost link or a failed snapshot. */
  resend(node: string): void {
    const it = this.#followers.get(node);
    const { log, commit } = this.#copy;
    if (it !== undefined) this.#rewind(it, it.matched >= log.base ? it.matched : commit);
  }

  /**
   * Call this a few times a second. It repeats lost messages, and spreads the commit position of an
   * idle shard. That of a busy one travels with its next entry.
   */
  handleTick(): void {
    const { commit } = this.#copy;
    this.#ticksWithoutCommit = commit === this.#tickCommit ? this.#ticksWithoutCommit + 1 : 0;
    this.#tickCommit = commit;
    const isIdle = this.#ticksWithoutCommit >= spreadTicks;
    for (const it of this.#followers.values()) {
      it.pace.handleTick(this.#copy.log.last);
      if (it.needsSnapshot) continue;
      if (it.matched >= it.sent && it.ackedRound >= it.sentRound) {
        // A dropped backup becomes a learner with its next acknowledgement, so ask for one.
        if ((isIdle && it.sentCommit < this.shownCommit) || !this.#isCounted(it)) this.nextRound();
      } else {
        const isLagging = it.matched > 0 && it.matched < commit;
        it.idleTicks++;
        if (it.idleTicks >= (isLagging ? laggingResendTicks : resendTicks)) this.resend(it.node);
      }
    }
  }

  /** Advances the copy's commit position and the confirmed round. */
  advance(): void {
    if (!this.mayCommit) return;
    let matched = this.#copy.durable;
    let round = this.#round;
    for (const members of [this.#backups, this.#joining]) {
      for (const member of members) {
        const it = this.#followerOf(member);
        if (it === undefined) return;
        matched = Math.min(matched, it.matched);
        round = Math.min(round, it.ackedRound);
      }
    }
    if (matched < this.start) return;
    for (const it of this.#followers.values()) {
      if (it.pace.isActive) matched = this.#withinPace(it, matched);
    }
    this.#copy.commitTo(matched);
    this.#confirmed = Math.max(this.#confirmed, round);
  }

  /** Returns the last entry up to `wanted` that a learner's pace allows to commit. */
  #withinPace(it: Follower, wanted: number): number {
    const { log, commit } = this.#copy;
    const isCatchingUp = !it.needsSnapshot && it.matched >= log.base && !this.#isCounted(it);
    if (isCatchingUp) return it.pace.limit(log, it.matched, commit, wanted);
    it.pace.stop();
    return wanted;
  }

  #isCounted({ copy }: Follower): boolean {
    return this.#backups.some((it) => it.copy === copy) ||
      this.#joining.some((it) => it.copy === copy);
  }

  #followerOf({ node, copy }: ShardMember): Follower | undefined {
    const it = this.#followers.get(node);
    return it?.copy === copy ? it : undefined;
  }

  #follow(node: string): void {
    if (this.#followers.has(node)) return;
    const it = new Follower(node);
    this.#followers.set(node, it);
    this.#rewind(it, this.#copy.commit);
  }

  #rewind(it: Follower, sequence: number): void {
    it.sent = it.windowStart = sequence;
    it.needsSnapshot = false;
    it.idleTicks = 0;
    it.validRound = this.nextRound();
  }
}
