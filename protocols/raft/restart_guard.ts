/**
 * Keeps a restarted member from acting on a log or a vote that its disk has lost.
 *
 * An older copy of a file shows no damage, so after any restart the member may have forgotten entries
 * that it acknowledged, and a vote that it cast. The other voters still know of both (Alagappan and
 * others, "Protocol-Aware Recovery for Consensus-Based Storage", FAST 2018). So the member:
 *
 * - acknowledges nothing until it has heard every other voter's term. It could otherwise follow a
 *   leader whose successor it has elected;
 * - casts no vote in the highest of those terms;
 * - votes, also for itself, only for a log that is as long as the leader's was, or without a leader as
 *   long as every other voter's.
 *
 * Pre-Vote messages carry all of this, so the others need not know of the guard. A voter may stay
 * absent, so the first and third rule end when nothing new was heard for `restartWaitMs`.
 *
 * The absent member may know of terms that this one has forgotten. If one of them were used again, two
 * different logs could seem to match. So the next election skips a random number of terms.
 */
import type { LogPosition } from "./entry.ts";
import type { RaftLog } from "./log.ts";
import { agreed, membershipLimits, voterIds } from "./membership.ts";
import type { AppendRequest, RaftMessage, SnapshotRequest } from "./messages.ts";

/** How often the voters are asked for their terms during one wait. */
const probesPerWait = 30;
/** The fewest terms that are skipped, and the range of the random number that is added. */
const skippedTerms = { least: 100, range: 900 };

/** The fields of a vote request that only asks for the receiver's term: term 0 is refused with it. */
export const termProbe = { type: "vote_request", term: 0, pre: true, transfer: true } as const;

/** Positive if log `a` is more up to date than log `b` (dissertation, section 3.6.1). */
export function compareLogs(a: LogPosition, b: LogPosition): number {
  return a.term - b.term || a.index - b.index;
}

/** Tracks the other members' terms and logs since a restart, and restricts voting and following. */
export class RestartGuard {
  readonly #self: number;
  readonly #log: RaftLog;
  readonly #waitMs: number;
  #isOver: boolean;
  /** The members whose term is known, each with an upper bound of its log if that is known too. */
  readonly #heard = new Map<number, LogPosition | undefined>();
  /** The highest term in which this member may have voted. */
  #closedTerm = 0;
  /** The furthest position that the leader may believe this member to have. */
  #leaderEnd: LogPosition | undefined;
  #followFromMs = Infinity;
  #endMs = Infinity;
  #probeMs = -Infinity;
  /** This member may have forgotten the terms below this one. 0 once it has had a leader. */
  #freshTerm: number;

  /** @param waitMs 0 turns the guard off. */
  constructor(self: number, log: RaftLog, term: number, waitMs: number) {
    this.#freshTerm = waitMs === 0 ? 0 : term + skippedTerms.least;
    this.#self = self;
    this.#log = log;
    this.#waitMs = waitMs;
    const voters = voterIds(log.membership);
    this.#isOver = waitMs === 0 || voters.length === 1 && voters[0] === self;
  }

  /** Notes what a message from another member says about its term and log. */
  observe(message: RaftMessage, nowMs: number): void {
    if (this.hasEnded(nowMs)) return;
    const { type, from, term } = message;
    if (type === "vote_request" && message.pre && message.transfer) return; // A term probe.
    if (!this.#heard.has(from)) {
      if (this.#heard.size >= membershipLimits.members) return;
      this.#heard.set(from, undefined);
      this.#closedTerm = Math.max(this.#closedTerm, term);
      this.#endMs = nowMs + this.#waitMs;
      this.#followFromMs = Math.min(this.#followFromMs, this.#endMs);
    }
    if (type !== "vote_request" && !(type === "vote_response" && message.granted)) return;
    if (this.#heard.get(from) === undefined) this.#endMs = nowMs + this.#waitMs;
    // The latest report counts, because no log may be as long as an earlier one any more.
    this.#heard.set(from, type === "vote_request" ? message.last : this.#log.last);
  }

  /** Whether to process this message from the leader of the current term. If not, it counts as lost. */
  admits(message: AppendRequest | SnapshotRequest, nowMs: number): boolean {
    if (this.hasEnded(nowMs)) return true;
    this.#endMs = nowMs + this.#waitMs;
    if (nowMs < this.#followFromMs && !this.#allOthers((id) => this.#heard.has(id))) return false;
    if (message.type === "snapshot_request") return true;
    // A heartbeat that overtakes large entries has position 0, and says nothing about them.
    if (message.previous.index > 0 && message.term > (this.#leaderEnd?.term ?? 0)) {
      const index = Math.max(message.previous.index, message.commitIndex);
      this.#leaderEnd = { index, term: message.term };
    }
    return true;
  }

  /** The voters to send a {@linkcode termProbe} to now. */
  takeProbes(nowMs: number): readonly number[] {
    if (nowMs < this.#probeMs) return [];
    this.#probeMs = nowMs + this.#waitMs / probesPerWait;
    return this.#others.filter((id) => !this.#heard.has(id));
  }

  /** Whether this member may vote in `term` for a candidate whose log ends at `last`. */
  mayVote(term: number, last: LogPosition, nowMs: number): boolean {
    if (term <= this.#closedTerm) return false;
    if (this.hasEnded(nowMs)) return true;
    if (this.#leaderEnd !== undefined && compareLogs(last, this.#leaderEnd) >= 0) return true;
    return this.#allOthers((id) => {
      const end = this.#heard.get(id);
      return end !== undefined && compareLogs(last, end) >= 0;
    });
  }

  /** Notes that the group has a leader, so that no terms need to be skipped. */
  noteLeader(): void {
    this.#freshTerm = 0;
  }

  /** Returns how many terms to skip before an election: 0, unless it does without an absent member. */
  termsToSkip(term: number, nowMs: number, random: () => number): number {
    if (term >= this.#freshTerm || !this.hasEnded(nowMs)) return 0;
    const { membership } = this.#log;
    const isHeard = (id: number) => id === this.#self || this.#heard.has(id);
    // Without a quorum there is no election, and a higher term would only depose a leader later.
    if (agreed(membership, (id) => isHeard(id) ? 1 : 0) !== 1) return 0;
    // Only learners can know the forgotten terms of a single voter.
    const witnesses = this.#others.length > 0
      ? this.#others
      : membership.members.map((it) => it.id);
    if (witnesses.every(isHeard)) return 0;
    return skippedTerms.least + Math.floor(random() * skippedTerms.range);
  }

  /** True once the restrictions have ended. */
  hasEnded(nowMs: number): boolean {
    return this.#isOver ||= nowMs >= this.#endMs ||
      this.#leaderEnd !== undefined && compareLogs(this.#log.last, this.#leaderEnd) >= 0;
  }

  get #others(): readonly number[] {
    return voterIds(this.#log.membership).filter((id) => id !== this.#self);
  }

  /** False while the membership is unknown. */
  #allOthers(holds: (id: number) => boolean): boolean {
    return this.#log.membership.members.length > 0 && this.#others.every(holds);
  }
}
