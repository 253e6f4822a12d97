/**
 * One member of a Raft group (Ongaro, "Consensus: Bridging Theory and Practice", 2014). Its inputs
 * are messages, times and completed writes; its outputs are messages, writes and committed entries.
 *
 * ```text
 *           leader timeout             wins Pre-Vote         wins the vote
 * follower ----------------> precandidate ---------> candidate ---------> leader
 *    ^------ hears a leader -------+---------------------+                  |
 *    +------ sees a higher term, or loses its quorum -----------------------+
 * ```
 *
 * - Pre-Vote (section 9.6): a candidate checks that it can win before it raises its term, so a
 *   member that was partitioned returns without forcing an election.
 * - Leader stickiness (section 4.2.3): a member that hears a leader ignores vote requests.
 * - CheckQuorum (section 6.2): a leader that hears no quorum steps down.
 * - A member whose committed entries a leader contradicts stops for good (contradiction.ts).
 *
 * After each call, the driver executes `takeOutput` until it returns undefined. A message about
 * this member's vote or log is held until the write that it depends on is durable
 * (`handlePersisted`), so a crash never retracts it. A leader replicates entries while it writes
 * them, and its disk counts like any other (section 10.2.1). A heartbeat response does not wait for
 * entries being written, since it does not cover them.
 *
 * See also leadership.ts (the leader's logic), restart_guard.ts, log.ts, membership.ts and
 * messages.ts.
 */
import { type RaftConfig, raftConfig } from "./config.ts";
import { findContradiction } from "./contradiction.ts";
import { Leadership } from "./leadership.ts";
import { RaftLog } from "./log.ts";
import {
  agreed,
  encodeMembership,
  memberProblem,
  type RaftMember,
  type RaftMembership,
  sameVoters,
  voterIds,
} from "./membership.ts";
import type {
  AppendRequest,
  RaftHeader,
  RaftMessage,
  SnapshotPiece,
  SnapshotRequest,
  VoteRequest,
  VoteResponse,
} from "./messages.ts";
import { compareLogs, RestartGuard, termProbe } from "./restart_guard.ts";
import type { LogPosition, RaftEntryKind, RaftSnapshot } from "./entry.ts";
import type {
  RaftCommitted,
  RaftOptions,
  RaftOutput,
  RaftProgress,
  RaftRefusal,
  RaftRole,
  RaftWrite,
  ReadOutcome,
} from "./types.ts";

const noBytes = new Uint8Array();
/** A leader's disk counts as stuck after this many times `silenceMs` without a completed write. */
const stuckSilences = 5;
/** The maximum doublings of the election timeout. */
const maxDoublings = 5;

/**
 * One member of a Raft group, as a pure state machine.
 * See {@linkcode RaftOptions}, {@linkcode RaftOutput}.
 *
 * @example A single-member group whose writes complete immediately
 * ```ts
 * import { RaftMachine } from "@mycnet/protocols/raft";
 * import assert from "node:assert/strict";
 *
 * const members = [{ id: 1, node: "a", votes: true }]; // Use random ids in production.
 * const stored = {
 *   ballot: { term: 0, vote: 0 },
 *   snapshot: { index: 0, term: 0, membership: { members } },
 *   entries: [],
 * };
 * const raft = new RaftMachine({ id: 1, stored, random: () => 0.5 }, 0);
 * const commands: Uint8Array[] = [];
 *
 * function work(): void {
 *   for (let output = raft.takeOutput(); output; output = raft.takeOutput()) {
 *     // Send `output.messages` to the other members, which pass them to `handleMessage`.
 *     for (const it of output.committed) if (it.kind === "command") commands.push(it.payload);
 *     if (output.write) raft.handlePersisted(output.write.sequence, 0);
 *   }
 * }
 *
 * raft.handleTimer(raft.nextTimerMs);
 * work();
 * assert.equal(raft.role, "leader");
 * raft.propose(new Uint8Array([7]));
 * work();
 * assert.deepEqual(commands, [new Uint8Array([7])]);
 * ```
 */
export class RaftMachine {
  /** This member's id. */
  readonly id: number;
  readonly #config: RaftConfig;
  readonly #random: () => number;
  readonly #log: RaftLog;
  readonly #guard: RestartGuard;
  #term: number;
  #vote: number;
  #role: RaftRole = "follower";
  /** The current leader's id; 0 if it is unknown or has timed out. */
  #leader = 0;
  #leaderHeardMs = -Infinity;
  /** The leader's latest message was an idle heartbeat. */
  #isLeaderIdle = false;
  /** The number of terms entered since this member last knew a leader. */
  #leaderlessTerms = 0;
  /** Defined while this member is the leader. */
  #leadership: Leadership | undefined;
  /** The members that have voted for this candidate. */
  readonly #votes = new Set<number>();
  #nowMs: number;
  /** The election deadline, or a leader's next heartbeat. */
  #timerMs: number;

  /** Messages for the next output. */
  #messages: RaftMessage[] = [];
  /** Messages held until the write `after` is durable. */
  #held: { readonly after: number; readonly message: RaftMessage }[] = [];
  #lostReads: ReadOutcome[] = [];
  /**
   * The sequence numbers of the last write output, the last durable one, and the last with a
   * ballot.
   */
  #written = 0;
  #persisted = 0;
  #ballotWritten = 0;
  /** When the disk last became busy or completed a write. */
  #diskMs = 0;
  // The contents of the next write, besides entries.
  #isBallotNew = false;
  #newPieces: SnapshotPiece[] = [];
  #newSnapshot: RaftSnapshot | undefined;
  /** The snapshot being received from this term's leader, and the bytes received so far. */
  #arriving = { index: 0, offset: 0 };
  /** The highest index that matches this term's leader, and the highest acknowledged to it. */
  #sharedIndex = 0;
  #reportedIndex = 0;
  /** The last read ticket that this member issued as leader. */
  #lastTicket = 0;
  /** The commit index before the restart. It serves only to find contradictions. */
  #storedCommitIndex = 0;
  #contradictedAt: number | undefined;

  /**
   * Starts as a follower.
   * @throws {RangeError} if the options or the stored state are invalid.
   */
  constructor({ id, stored, random, config }: RaftOptions, nowMs: number) {
    if (!Number.isSafeInteger(id) || id < 1) {
      throw new RangeError(`id must be a whole number from 1 to 2^53-1, not ${id}`);
    }
    this.id = id;
    this.#config = raftConfig(config);
    this.#random = random;
    this.#log = new RaftLog(stored.snapshot, stored.entries);
    this.#term = stored.ballot.term;
    this.#vote = stored.ballot.vote;
    if (this.#log.last.term > this.#term) {
      throw new RangeError(
        `the stored term ${this.#term} is older than the log, which ends in term ${this.#log.last.term}`,
      );
    }
    const isNew = this.#term === 0 && this.#log.membership.members.length === 0;
    const waitMs = isNew ? 0 : this.#config.restartWaitMs ?? 0;
    this.#guard = new RestartGuard(id, this.#log, this.#term, waitMs);
    this.#nowMs = this.#timerMs = nowMs;
    // A single voter needs no election timeout.
    if (voterIds(this.#log.membership).length !== 1) this.#timerMs += this.#electionMs();
    const { committed } = stored;
    if (committed === undefined || this.#log.termAt(committed.index) !== committed.term) return;
    this.#storedCommitIndex = committed.index;
    if (committed.contradictedAt !== undefined) this.#halt(committed.contradictedAt);
  }

  /** This member's current role. */
  get role(): RaftRole {
    return this.#role;
  }

  /** The current term. */
  get term(): number {
    return this.#term;
  }

  /** The leader's id, possibly this member's; undefined if unknown. Send commands there. */
  get leader(): number | undefined {
    return this.#leader || undefined;
  }

  /** True while the group is idle: every member follows the leader, and heartbeats are slowed. */
  get isIdle(): boolean {
    return this.#leadership?.isIdle ?? this.#isLeaderIdle;
  }

  /**
   * True for a restarted voter until it has the leader's log, or has waited for `restartWaitMs`.
   * Meanwhile a quorum that needs it may have to wait that long.
   */
  get isCatchingUp(): boolean {
    if (this.#role === "leader" || this.#guard.hasEnded(this.#nowMs)) return false;
    if (this.#contradictedAt !== undefined) return false;
    return voterIds(this.#log.membership).includes(this.id);
  }

  /** The effective membership: the latest in the log, committed or not. */
  get membership(): RaftMembership {
    return this.#log.membership;
  }

  /** The membership as of `commitIndex`. If it lacks this member, this member was removed. */
  get committedMembership(): RaftMembership {
    return this.#log.committedMembership;
  }

  /** The position of the last log entry. */
  get last(): LogPosition {
    return this.#log.last;
  }

  /** The highest log index known to be committed. */
  get commitIndex(): number {
    return this.#log.commitIndex;
  }

  /** What this member knows to be committed. Store it now and then, for the next start. */
  get committed(): RaftCommitted {
    const index = Math.max(this.#log.commitIndex, this.#storedCommitIndex);
    const position = { index, term: this.#log.termAt(index)! };
    const contradictedAt = this.#contradictedAt;
    return contradictedAt === undefined ? position : { ...position, contradictedAt };
  }

  /** The log's size in memory, in bytes. `compact` reduces it. */
  get logBytes(): number {
    return this.#log.bytesBetween(this.#log.start.index);
  }

  /** When to call `handleTimer` next; Infinity for never. Read it after each call. */
  get nextTimerMs(): number {
    return Math.min(this.#timerMs, this.#leadership?.newsMs ?? Infinity);
  }

  /**
   * Returns the metadata for a snapshot of the state at `index`.
   * @returns undefined if no snapshot should be taken now: a lagging member still needs the log and
   * it is within `maxLogBytes`, or `index` is older than the log or has not been output yet.
   * @param isUrgent true to ignore lagging members, because the stored snapshot is unusable.
   */
  snapshotAt(index: number, isUrgent = false): RaftSnapshot | undefined {
    const isNeeded = !isUrgent && this.#leadership?.areCaughtUp(this.#nowMs) === false;
    return isNeeded && this.#hasRoom ? undefined : this.#log.snapshotAt(index);
  }

  /**
   * Returns the replication progress of the other members; empty unless this member is the leader.
   */
  progress(): readonly RaftProgress[] {
    return this.#leadership?.progress(this.#nowMs) ?? [];
  }

  /** Handles a message. The caller must have authenticated the sender as that member's node. */
  handleMessage(message: RaftMessage, nowMs: number): void {
    this.#enter(nowMs);
    if (message.to !== this.id || message.from === this.id) return;
    if (this.#contradictedAt !== undefined) return;
    this.#guard.observe(message, this.#nowMs);
    this.#handle(message);
  }

  /** Sets the time for the commands that follow. In an idle group, the last call may be long ago. */
  advance(nowMs: number): void {
    this.#enter(nowMs);
  }

  /** Runs due timers. Safe to call at any time. */
  handleTimer(nowMs: number): void {
    this.#enter(nowMs);
    if (this.#nowMs < this.#timerMs) return;
    if (this.#leadership === undefined) return this.#campaign("precandidate");
    if (!this.#leadership.hasMajority(this.#nowMs)) return this.#follow(0);
    this.#leadership.beat(this.#nowMs);
    this.#timerMs = this.#leadership.nextBeatMs;
    // A leader with a stuck disk still sends heartbeats, but cannot apply what it commits.
    const stuckMs = this.#written > this.#persisted ? this.#nowMs - this.#diskMs : 0;
    if (stuckMs > stuckSilences * this.#config.silenceMs) this.transferLeadership();
  }

  /** Reports that this write and all earlier ones are durable. */
  handlePersisted(sequence: number, nowMs: number): void {
    this.#enter(nowMs);
    this.#persisted = Math.max(this.#persisted, Math.min(sequence, this.#written));
    this.#diskMs = this.#nowMs;
    this.#log.persisted(this.#persisted);
    const ready = this.#held.filter(({ after }) => after <= this.#persisted);
    this.#held = this.#held.filter(({ after }) => after > this.#persisted);
    for (const { message } of ready) this.#post(message);
    this.#advance();
  }

  /**
   * Reports that the last connection to a member broke. If it was the leader, the leader timeout is
   * skipped.
   */
  handleDisconnected(id: number, nowMs: number): void {
    this.#enter(nowMs);
    this.#leadership?.lost(id);
    this.#active();
    if (id === this.#leader) this.#campaign("precandidate");
  }

  /**
   * Proposes a command.
   * @param payload not copied; must not change.
   * @returns its log position. The command succeeded if that index commits with that term. If
   * another entry commits at that index, the command never will.
   */
  propose(payload: Uint8Array): LogPosition | RaftRefusal {
    const { maxEntryBytes, maxUncommittedBytes } = this.#config;
    if (this.#leadership === undefined) return "not_leader";
    if (this.#leadership.isTransferring) return "transferring";
    if (payload.length > maxEntryBytes) return "too_large";
    const uncommitted = this.#log.bytesBetween(this.#log.commitIndex);
    if (uncommitted + payload.length > maxUncommittedBytes) return "busy";
    return this.#append("command", payload);
  }

  /**
   * Requests a linearizable read (ReadIndex).
   * @param isBackground true for a periodic read, such as a lease renewal: the group stays idle.
   * @returns a ticket; a later output reports its outcome.
   */
  read(isBackground = false): number | RaftRefusal {
    if (!isBackground) this.#active();
    return this.#leadership?.read() ?? "not_leader";
  }

  /**
   * Changes the membership to any list, by joint consensus. A new voter must already be a caught-up
   * learner.
   * @returns the position at which the change starts. It is complete when `committedMembership` has
   * no `previous`.
   * @throws {RangeError} if the list is invalid.
   */
  changeMembers(members: readonly RaftMember[]): LogPosition | RaftRefusal {
    const problem = members.length === 0 ? "a voter expected" : memberProblem(members);
    if (problem !== undefined) throw new RangeError(`members: ${problem}`);
    const leadership = this.#leadership;
    const { membership, membershipIndex, commitIndex } = this.#log;
    if (leadership === undefined) return "not_leader";
    if (leadership.isTransferring) return "transferring";
    if (membership.previous !== undefined || membershipIndex > commitIndex) return "changing";
    const voters = voterIds(membership);
    const isBehind = ({ id, votes }: RaftMember) =>
      votes && !voters.includes(id) && !leadership.isCaughtUp(id, this.#nowMs);
    if (members.some(isBehind)) return "behind";
    const previous = membership.members;
    return this.#changeTo(sameVoters(members, previous) ? { members } : { members, previous });
  }

  /**
   * Transfers leadership. Proposals are rejected until it completes, for at most `silenceMs`.
   * @param to Default: the member with the most complete log.
   * @returns undefined if the transfer started.
   */
  transferLeadership(to?: number): RaftRefusal | undefined {
    const leadership = this.#leadership;
    if (leadership === undefined) return "not_leader";
    if (leadership.isTransferring) return "transferring";
    const successor = leadership.successor(this.#nowMs, to);
    if (successor === undefined) return "behind";
    leadership.transfer(successor, this.#nowMs);
    this.#active();
    return undefined;
  }

  /**
   * Discards entries up to `index`, which a stored snapshot must cover. Entries that a member still
   * needs are kept while there is room.
   */
  compact(index: number): void {
    const needed = this.#hasRoom ? this.#leadership?.everywhereIndex : undefined;
    this.#log.compact(Math.min(index, needed ?? index));
  }

  /**
   * Sends a snapshot chunk that an output requested. Keep it to about 100 KiB, since it occupies
   * the connection.
   */
  sendPiece(to: number, piece: SnapshotPiece): void {
    this.#leadership?.sendPiece(to, piece);
  }

  /**
   * Returns pending work, like etcd/raft's Ready. After each call, take output until it is
   * undefined.
   */
  takeOutput(): RaftOutput | undefined {
    this.#leadership?.send(this.#nowMs);
    if (
      this.#leadership === undefined && this.#leader !== 0 &&
      this.#sharedOnDisk > this.#reportedIndex
    ) {
      this.#reportShared(0, 0);
    }
    const write = this.#takeWrite();
    const snapshot = this.#log.takeSnapshot();
    const committed = this.#log.takeCommitted(this.#config.maxMessageBytes);
    const reads = this.#lostReads;
    for (const ticket of this.#leadership?.takeReads() ?? []) reads.push({ ticket, granted: true });
    const pieces = this.#leadership?.takePieces() ?? [];
    const messages = this.#messages;
    const isEmpty = write === undefined && snapshot === undefined &&
      committed.length + reads.length + pieces.length + messages.length === 0;
    if (isEmpty) return undefined;
    this.#messages = [];
    this.#lostReads = [];
    return {
      messages,
      ...(write && { write }),
      ...(snapshot && { snapshot }),
      committed,
      reads,
      pieces,
    };
  }

  get #hasRoom(): boolean {
    return this.logBytes < this.#config.maxLogBytes;
  }

  #enter(nowMs: number): void {
    this.#nowMs = Math.max(this.#nowMs, nowMs);
  }

  /** Records work on a leader, which restores the normal heartbeat interval. */
  #active(): void {
    const leadership = this.#leadership;
    if (leadership === undefined) return;
    if (leadership.isIdle) {
      this.#timerMs = Math.min(this.#timerMs, this.#nowMs + this.#config.heartbeatMs);
    }
    leadership.active(this.#nowMs);
  }

  /** The current leader timeout. */
  get #silenceMs(): number {
    const { silenceMs, idleHeartbeatMs = 0 } = this.#config;
    return silenceMs + (this.#isLeaderIdle ? idleHeartbeatMs : 0);
  }

  /** Handles a message from another member, or this member's vote for itself. */
  #handle(message: RaftMessage): void {
    if (message.type === "vote_request" && this.#isLoyal(message)) return;
    // A probe for terms, which has term 0, starts no election.
    if (message.type === "vote_request" && message.term > 0) this.#skipTerms(message.term);
    if (message.term > this.#term) this.#enterTerm(message.term);
    if (message.term < this.#term) return this.#handleOld(message);
    switch (message.type) {
      case "vote_request":
        return this.#handleVoteRequest(message);
      case "vote_response":
        return this.#handleVoteResponse(message);
      case "append_request":
        return this.#handleAppendRequest(message);
      case "append_response":
        this.#leadership?.handleAppendResponse(message, this.#nowMs);
        return this.#advance();
      case "snapshot_request":
        return this.#handleSnapshotRequest(message);
      case "snapshot_response":
        return this.#leadership?.handleSnapshotResponse(message, this.#nowMs);
      case "timeout_now":
        if (this.#leadership === undefined) this.#campaign("candidate", true);
    }
  }

  /**
   * Tells a leader or candidate of an old term about the current one, or it could never progress.
   */
  #handleOld({ type, from: to }: RaftMessage): void {
    if (type !== "vote_request" && type !== "append_request" && type !== "snapshot_request") return;
    this.#answer({ type: "vote_response", ...this.#header(to), pre: false, granted: false });
  }

  /**
   * Leader stickiness (section 4.2.3): true if a vote request and its term are ignored because the
   * leader is alive. Exceptions: a leadership transfer, and a request from the leader itself, which
   * has stepped down.
   */
  #isLoyal({ from, transfer }: VoteRequest): boolean {
    if (transfer || this.#leader === 0 || this.#leader === from) return false;
    return this.#role === "leader" || this.#nowMs - this.#leaderHeardMs < this.#silenceMs;
  }

  /** Moves beyond the terms that this member may have forgotten (restart_guard.ts). */
  #skipTerms(candidateTerm: number): void {
    const term = Math.max(this.#term, candidateTerm);
    const skipped = this.#guard.termsToSkip(term, this.#nowMs, this.#random);
    if (skipped > 0) this.#enterTerm(term + skipped);
  }

  /** Enters a new term and resets all state about the previous leader. */
  #enterTerm(term: number, vote = 0): void {
    this.#ballot(term, vote);
    this.#leaderlessTerms++;
    this.#arriving = { index: 0, offset: 0 };
    this.#sharedIndex = this.#reportedIndex = 0;
    this.#follow(0);
  }

  #ballot(term: number, vote: number): void {
    this.#term = term;
    this.#vote = vote;
    this.#isBallotNew = true;
  }

  /** Becomes or remains a follower of `leader`; 0 if the leader is unknown. */
  #follow(leader: number, isIdle = false): void {
    if (this.#leadership !== undefined) {
      for (const ticket of this.#leadership.tickets) {
        this.#lostReads.push({ ticket, granted: false });
      }
      this.#lastTicket = this.#leadership.lastTicket;
      this.#leadership = undefined;
      this.#timerMs = this.#nowMs + this.#electionMs();
    }
    this.#role = "follower";
    this.#leader = leader;
    this.#isLeaderIdle = isIdle;
    if (leader === 0) return;
    this.#guard.noteLeader();
    this.#leaderlessTerms = 0;
    this.#leaderHeardMs = this.#nowMs;
    this.#timerMs = this.#nowMs + this.#silenceMs + this.#random() * this.#config.electionMs;
  }

  /** Returns a randomized election timeout. It backs off, in case disks or the network are slow. */
  #electionMs(): number {
    const doublings = Math.min(maxDoublings, Math.max(0, this.#leaderlessTerms - 1));
    return this.#config.electionMs * 2 ** doublings * (1 + this.#random());
  }

  #campaign(role: "precandidate" | "candidate", transfer = false): void {
    const { membership, committedMembership, last } = this.#log;
    if (role === "candidate" && !this.#guard.mayVote(this.#term + 1, last, this.#nowMs)) return;
    this.#follow(0);
    // A member being removed may still have to lead: the others may lack that entry (4.2.2).
    if (![membership, committedMembership].some((it) => voterIds(it).includes(this.id))) {
      this.#timerMs = Infinity;
      return;
    }
    const pre = role === "precandidate";
    if (pre) this.#skipTerms(this.#term);
    if (!pre) this.#enterTerm(this.#term + 1, this.id);
    this.#role = role;
    this.#votes.clear();
    this.#timerMs = this.#nowMs + this.#electionMs();
    for (const id of voterIds(membership)) {
      if (id === this.id) continue;
      this.#answer({ type: "vote_request", ...this.#header(id), pre, transfer, last });
    }
    // Its own vote counts like any other, once it is durable.
    this.#answer({ type: "vote_response", ...this.#header(this.id), pre, granted: true });
  }

  #handleVoteRequest({ from, pre, last }: VoteRequest): void {
    const ahead = compareLogs(last, this.#log.last);
    const granted = ahead >= 0 && (pre || this.#vote === 0 || this.#vote === from) &&
      this.#guard.mayVote(this.#term + (pre ? 1 : 0), last, this.#nowMs);
    if (granted && !pre) {
      if (this.#vote !== from) this.#ballot(this.#term, from);
      this.#yield();
    }
    // If several members time out together, all but one withdraw, to avoid a split vote.
    if (granted && this.#role === "precandidate" && (ahead > 0 || from > this.id)) this.#yield();
    this.#answer({ type: "vote_response", ...this.#header(from), pre, granted });
    // The sender cannot win this vote, and ignored this member's request if it still had a leader
    // then. Asking again now saves an election timeout.
    if (pre && ahead < 0 && this.#role === "precandidate" && !this.#votes.has(from)) {
      const { last } = this.#log;
      this.#answer({ type: "vote_request", ...this.#header(from), pre, transfer: false, last });
    }
  }

  /** Defers to another candidate for one election timeout. */
  #yield(): void {
    this.#follow(0);
    this.#timerMs = this.#nowMs + this.#electionMs();
  }

  #handleVoteResponse({ from, pre, granted }: VoteResponse): void {
    if (!granted || this.#role !== (pre ? "precandidate" : "candidate")) return;
    this.#votes.add(from);
    if (agreed(this.#log.membership, (id) => this.#votes.has(id) ? 1 : 0) !== 1) return;
    if (pre) this.#campaign("candidate");
    else this.#lead();
  }

  #lead(): void {
    this.#guard.noteLeader();
    this.#role = "leader";
    this.#leader = this.id;
    this.#leaderlessTerms = 0;
    this.#timerMs = this.#nowMs + this.#config.heartbeatMs;
    this.#leadership = new Leadership({
      id: this.id,
      term: this.#term,
      log: this.#log,
      config: this.#config,
      lastTicket: this.#lastTicket,
      post: (message) => this.#messages.push(message),
    }, this.#nowMs);
    this.#append("empty", noBytes);
  }

  #append(kind: RaftEntryKind, payload: Uint8Array): LogPosition {
    this.#active();
    this.#log.append({ index: this.#log.lastIndex + 1, term: this.#term, kind, payload });
    return this.#log.last;
  }

  #changeTo(membership: RaftMembership): LogPosition {
    const position = this.#append("membership", encodeMembership(membership));
    this.#leadership?.updateFollowers(this.#nowMs);
    return position;
  }

  /** Advances the commit index, and continues a membership change that this commits. */
  #advance(): void {
    const leadership = this.#leadership;
    if (leadership === undefined) return;
    const index = leadership.agreedIndex;
    // An entry of an earlier term may be on a majority and still be replaced (figure 3.7).
    if (index <= this.#log.commitIndex || this.#log.termAt(index) !== this.#term) return;
    this.#log.commit(index);
    const { membership, membershipIndex } = this.#log;
    if (membershipIndex > index) return;
    if (membership.previous !== undefined) {
      this.#changeTo({ members: membership.members });
      return;
    }
    if (leadership.hasLeavers) {
      leadership.send(this.#nowMs, 0); // Tells them that they are removed.
      leadership.updateFollowers(this.#nowMs);
    }
    if (membership.members.some(({ id, votes }) => votes && id === this.id)) return;
    const successor = leadership.successor(this.#nowMs);
    if (successor !== undefined) leadership.askToLead(successor);
    this.#follow(0);
  }

  #handleAppendRequest(message: AppendRequest): void {
    const { from, previous, commitIndex, round, entries } = message;
    const log = this.#log;
    // Two leaders in one term: a member has lost its stored vote.
    if (this.#leadership !== undefined || this.#haltIfContradicted(message)) return;
    this.#follow(from, message.idle === true && Boolean(this.#config.idleHeartbeatMs));
    if (!this.#guard.admits(message, this.#nowMs)) return this.#askForTerms();
    const matches = previous.index <= log.commitIndex ||
      log.termAt(previous.index) === previous.term;
    if (!matches) return this.#answerLeader(false, previous.index, log.lastUpTo(previous), round);
    for (const entry of entries) {
      const isHere = entry.index <= log.commitIndex || log.termAt(entry.index) === entry.term;
      if (!isHere) log.append(entry);
    }
    const end = previous.index + entries.length;
    log.commit(Math.min(commitIndex, end));
    this.#share(end, previous.index);
    // A heartbeat is answered at once, with the index that is already durable.
    if (entries.length === 0) this.#reportShared(previous.index, round);
  }

  /** @returns true if the message contradicts a committed entry. */
  #haltIfContradicted(message: AppendRequest | SnapshotRequest): boolean {
    const index = findContradiction(this.#log, this.committed, message);
    if (index !== undefined) this.#halt(index);
    return index !== undefined;
  }

  /** Stops voting and following for good. */
  #halt(contradictedAt: number): void {
    this.#contradictedAt = contradictedAt;
    this.#follow(0);
    this.#held = [];
    this.#timerMs = Infinity;
  }

  #askForTerms(): void {
    for (const to of this.#guard.takeProbes(this.#nowMs)) {
      this.#post({ ...termProbe, from: this.id, to, last: this.#log.last });
    }
  }

  #handleSnapshotRequest(message: SnapshotRequest): void {
    const { from, piece } = message;
    const { snapshot, offset, bytes, last } = piece;
    const { index, term } = snapshot;
    if (this.#leadership !== undefined || this.#newSnapshot !== undefined) return;
    if (this.#haltIfContradicted(message)) return;
    this.#follow(from);
    if (!this.#guard.admits(message, this.#nowMs)) return this.#askForTerms();
    if (index <= this.#log.commitIndex || this.#log.termAt(index) === term) {
      this.#log.commit(index); // The log already contains everything in the snapshot.
      return this.#share(index, 0);
    }
    const here = this.#arriving.index === index ? this.#arriving.offset : 0;
    if (offset === here) {
      this.#newPieces.push(piece);
      this.#arriving = { index, offset: offset + bytes.length };
      if (last) {
        this.#newSnapshot = snapshot;
        this.#log.reset(snapshot);
        return this.#share(index, 0);
      }
    }
    this.#answer({
      type: "snapshot_response",
      ...this.#header(from),
      index,
      pieceOffset: offset,
      offset: this.#arriving.index === index ? this.#arriving.offset : 0,
    });
  }

  /**
   * Records that the log matches the leader's up to `index`. Entries after `from` are acknowledged,
   * even if they were before.
   */
  #share(index: number, from: number): void {
    this.#sharedIndex = Math.max(this.#sharedIndex, index);
    this.#reportedIndex = Math.min(this.#reportedIndex, from);
  }

  /** The highest index that may be acknowledged. */
  get #sharedOnDisk(): number {
    return Math.min(this.#sharedIndex, this.#log.durableIndex);
  }

  #reportShared(previousIndex: number, round: number): void {
    const index = this.#reportedIndex = this.#sharedOnDisk;
    const position = { index, term: this.#log.termAt(index) ?? 0 };
    this.#answerLeader(true, previousIndex, position, round);
  }

  /** Responds to AppendEntries. Waits only for the ballot, not for entries being written. */
  #answerLeader(
    matches: boolean,
    previousIndex: number,
    position: LogPosition,
    round: number,
  ): void {
    const { from, to, term } = this.#header(this.#leader);
    const after = this.#isBallotNew ? this.#written + 1 : this.#ballotWritten;
    const type = "append_response";
    const response = { type, from, to, term, matches, previousIndex, position, round } as const;
    this.#answer(this.#isLeaderIdle ? { ...response, idle: true } : response, after);
  }

  #header(to: number): RaftHeader {
    return { from: this.id, to, term: this.#term };
  }

  /** Sends a message once the write `after` and all earlier ones are durable. */
  #answer(message: RaftMessage, after: number = this.#nextWrite()): void {
    if (after <= this.#persisted) return this.#post(message);
    // Only the latest held message per type and recipient is kept. Raft tolerates losing the rest.
    const { type, to } = message;
    this.#held = this.#held.filter((it) => it.message.type !== type || it.message.to !== to);
    this.#held.push({ after, message });
  }

  #post(message: RaftMessage): void {
    if (message.to === this.id) this.#handle(message);
    else this.#messages.push(message);
  }

  /** Returns the sequence number of the write that makes all current state durable. */
  #nextWrite(): number {
    return this.#hasUnwritten() ? this.#written + 1 : this.#written;
  }

  #hasUnwritten(): boolean {
    return this.#isBallotNew || this.#newPieces.length > 0 || this.#log.hasUnwritten;
  }

  #takeWrite(): RaftWrite | undefined {
    if (!this.#hasUnwritten()) return undefined;
    if (this.#written === this.#persisted) this.#diskMs = this.#nowMs;
    const sequence = ++this.#written;
    const [ballot, pieces, snapshot] = [this.#isBallotNew, this.#newPieces, this.#newSnapshot];
    if (ballot) this.#ballotWritten = sequence;
    this.#isBallotNew = false;
    this.#newPieces = [];
    this.#newSnapshot = undefined;
    return {
      sequence,
      ...(ballot && { ballot: { term: this.#term, vote: this.#vote } }),
      pieces,
      ...(snapshot && { snapshot }),
      entries: this.#log.takeUnwritten(sequence),
    };
  }
}
