/**
 * The state and replication logic of a Raft leader, which last for one term.
 *
 * A follower is in one of three modes:
 *
 * - `probe`: the point where its log diverges is unknown. It gets heartbeats that each test one
 *   position. A match leads to `replicate`.
 * - `replicate`: entries are pipelined, up to a limit of bytes in flight. A mismatch or a broken
 *   connection leads to `probe`.
 * - `snapshot`: the entries that it needs are compacted, so it gets a snapshot in chunks. Any mode
 *   can lead here, and a match leads to `replicate`.
 *
 * Events send nothing themselves. `send` runs once per turn and batches what each follower lacks:
 * entries, the commit index and ReadIndex rounds.
 *
 * A commit waits only for the fastest quorum, so in a busy group only its members get each entry at
 * once. The others get a batch every four `lingerMs`, as one message and one write ("thrifty" in
 * Moraru and others, "There Is More Consensus in Egalitarian Parliaments", 2013). The fastest
 * quorum is recomputed every `lingerMs`, so a stalled member delays one commit by about that long.
 *
 * An idle group slows its heartbeats. Each idle heartbeat tells the follower to wait longer for the
 * next.
 */
import type { RaftConfig } from "./config.ts";
import type { RaftLog } from "./log.ts";
import { agreed, everyMember } from "./membership.ts";
import type {
  AppendRequest,
  AppendResponse,
  RaftHeader,
  RaftMessage,
  SnapshotPiece,
  SnapshotResponse,
} from "./messages.ts";
import type { LogPosition, RaftEntry } from "./entry.ts";
import type { PieceRequest, RaftProgress, RaftRefusal } from "./types.ts";

/** The maximum number of pending read tickets. */
const maxReads = 4096;
/** An unacknowledged snapshot chunk is resent after this many times `silenceMs`. */
const pieceSilences = 3;
/** A follower outside the fastest quorum gets entries after this many times `lingerMs`. */
const lingersPerBatch = 4;
/** A group is idle after this many times `silenceMs` without work. */
const idleSilences = 2;

/** The leader's view of one other member. */
interface Follower {
  readonly id: number;
  mode: "probe" | "replicate" | "snapshot";
  /** The highest index that is durable on the follower and matches the leader's log. */
  match: number;
  /** The index of the next entry to send. */
  next: number;
  /** The commit index last sent to the follower. */
  toldCommit: number;
  /** The deadline for sending deferred entries or a new commit index; Infinity if there is none. */
  newsMs: number;
  /** When it last got entries. */
  sentMs: number;
  /** The unacknowledged entry used as a latency sample (0 for none), and its send time. */
  timedIndex: number;
  timedMs: number;
  /** The smoothed acknowledgement latency. */
  answerMs: number;
  /** True if a heartbeat must be sent, even if entries are sent too. */
  due: boolean;
  /** The latest ReadIndex round sent to the follower, and the latest that it answered. */
  askedRound: number;
  round: number;
  heardMs: number;
  /** The snapshot in transfer, and the offset of the next chunk. */
  piece: { index: number; offset: number };
  /** When that chunk was requested from the driver; -Infinity if the request is due. */
  pieceMs: number;
}

interface LeadershipOptions {
  /** The leader's member id. */
  readonly id: number;
  readonly term: number;
  readonly log: RaftLog;
  readonly config: RaftConfig;
  /** The last read ticket that this member issued, so that none is reused. */
  readonly lastTicket: number;
  /** Sends a message immediately. A leader's messages do not wait for its own disk. */
  post(message: RaftMessage): void;
}

/** The leader's state for one term. */
export class Leadership {
  readonly #self: number;
  readonly #term: number;
  readonly #log: RaftLog;
  readonly #config: RaftConfig;
  readonly #post: LeadershipOptions["post"];
  /** The index of the term's first entry. */
  readonly #firstIndex: number;
  readonly #followers = new Map<number, Follower>();
  #round: number;
  /** Reads that wait for the quorum's confirmation, or for their index to be applied. */
  #reads: { readonly ticket: number; index: number }[] = [];
  #pieces: PieceRequest[] = [];
  #transfer: { readonly to: number; readonly untilMs: number; asked: boolean } | undefined;
  #isIdle = false;
  /** When the group last had work. The term's first entry counts as such. */
  #activeMs = -Infinity;
  /** When the group last stopped being idle. */
  #wokenMs = -Infinity;
  /** When every member was last sent a heartbeat. */
  #lastHeartbeatMs = -Infinity;

  /** Starts a term. The log has no entry of that term yet. */
  constructor({ id, term, log, config, lastTicket, post }: LeadershipOptions, nowMs: number) {
    this.#self = id;
    this.#term = term;
    this.#log = log;
    this.#config = config;
    this.#round = lastTicket;
    this.#post = post;
    this.#firstIndex = log.lastIndex + 1;
    this.updateFollowers(nowMs);
  }

  /** The last read ticket issued. */
  get lastTicket(): number {
    return this.#reads.at(-1)?.ticket ?? this.#round;
  }

  /** The tickets of the pending reads. */
  get tickets(): readonly number[] {
    return this.#reads.map(({ ticket }) => ticket);
  }

  /** True during a leadership transfer, when proposals are rejected. */
  get isTransferring(): boolean {
    return this.#transfer !== undefined;
  }

  /** True while heartbeats are slowed. */
  get isIdle(): boolean {
    return this.#isIdle;
  }

  /** When the next heartbeat is due. */
  get nextBeatMs(): number {
    const { heartbeatMs, idleHeartbeatMs } = this.#config;
    return this.#lastHeartbeatMs + (this.#isIdle ? idleHeartbeatMs! : heartbeatMs);
  }

  /** Records work, which ends or postpones idleness. */
  active(nowMs: number): void {
    this.#activeMs = nowMs;
    if (!this.#isIdle) return;
    this.#isIdle = false;
    this.#wokenMs = nowMs;
  }

  /** The highest index that is durable on a quorum. The leader's disk counts like any other. */
  get agreedIndex(): number {
    const { durableIndex, membership } = this.#log;
    return agreed(
      membership,
      (id) => id === this.#self ? durableIndex : this.#followers.get(id)?.match ?? 0,
    );
  }

  /** The earliest time at which `send` must flush something that it deferred. */
  get newsMs(): number {
    let earliest = Infinity;
    for (const it of this.#followers.values()) earliest = Math.min(earliest, it.newsMs);
    return earliest;
  }

  /**
   * CheckQuorum: false if no quorum has responded within the timeout, so another leader may exist.
   */
  hasMajority(nowMs: number): boolean {
    const heardMs = agreed(
      this.#log.membership,
      (id) => id === this.#self ? nowMs : this.#followers.get(id)?.heardMs ?? -Infinity,
    );
    return nowMs - heardMs < this.#silenceMs(nowMs);
  }

  /** Returns the replication progress of the followers. */
  progress(nowMs: number): RaftProgress[] {
    return Array.from(this.#followers.values(), (it) => ({
      id: it.id,
      matchIndex: it.match,
      heardMs: it.heardMs,
      isCaughtUp: this.isCaughtUp(it.id, nowMs),
    }));
  }

  /**
   * True if a member is responsive and lags by at most one message, so that it can vote without
   * delaying commits.
   */
  isCaughtUp(id: number, nowMs: number): boolean {
    const it = this.#followers.get(id);
    return it !== undefined && it.mode === "replicate" && this.#isHeard(it, nowMs) &&
      this.#log.bytesBetween(it.match) <= this.#config.maxMessageBytes;
  }

  /**
   * Updates the followers after a membership change is appended or committed. Removed members get
   * the log until the commit: they may be needed for it, and must learn of their removal.
   */
  updateFollowers(nowMs: number): void {
    const { membership, committedMembership } = this.#log;
    const ids = new Set(
      [...everyMember(membership), ...everyMember(committedMembership)].map(({ id }) => id),
    );
    ids.delete(this.#self);
    for (const id of this.#followers.keys()) if (!ids.has(id)) this.#followers.delete(id);
    for (const id of ids) {
      if (this.#followers.has(id)) continue;
      this.#followers.set(id, {
        id,
        mode: "probe",
        match: 0,
        next: this.#log.lastIndex + 1,
        toldCommit: 0,
        newsMs: Infinity,
        sentMs: -Infinity,
        timedIndex: 0,
        timedMs: 0,
        answerMs: 0,
        due: true,
        askedRound: 0,
        round: 0,
        heardMs: nowMs,
        piece: { index: 0, offset: 0 },
        pieceMs: -Infinity,
      });
    }
  }

  /** True while a removed member still gets the log. */
  get hasLeavers(): boolean {
    const members = everyMember(this.#log.membership);
    for (const id of this.#followers.keys()) if (!members.some((it) => it.id === id)) return true;
    return false;
  }

  /** Updates a follower's progress from its response to AppendEntries. */
  handleAppendResponse(message: AppendResponse, nowMs: number): void {
    const { matches, previousIndex, position, round } = message;
    const it = this.#followers.get(message.from);
    const { lastIndex, start } = this.#log;
    if (it === undefined || position.index > lastIndex || previousIndex > lastIndex) return;
    it.heardMs = nowMs;
    it.round = Math.max(it.round, Math.min(round, this.#round));
    if (!matches) return this.#lower(it, previousIndex, position);
    it.match = Math.max(it.match, position.index);
    if (it.timedIndex > 0 && it.match >= it.timedIndex) {
      it.answerMs += (nowMs - it.timedMs - it.answerMs) / 4;
      it.timedIndex = 0;
    }
    const shared = Math.max(it.match, previousIndex);
    if (it.mode === "replicate") it.next = Math.max(it.next, it.match + 1);
    else if (shared >= start.index) {
      it.mode = "replicate";
      it.next = shared + 1;
    } else if (it.piece.index > 0 && it.match >= it.piece.index) {
      // It has the whole snapshot, but the log has been compacted further since.
      it.piece = { index: 0, offset: 0 };
      it.pieceMs = -Infinity;
    }
  }

  /** Advances a snapshot transfer. */
  handleSnapshotResponse(message: SnapshotResponse, nowMs: number): void {
    const it = this.#followers.get(message.from);
    if (it === undefined) return;
    it.heardMs = nowMs;
    // Ignores duplicate responses to earlier chunks, which would double all later traffic.
    if (it.piece.index !== message.index || it.piece.offset !== message.pieceOffset) return;
    it.piece = { index: message.index, offset: message.offset };
    it.pieceMs = -Infinity;
  }

  /** Handles a broken connection. Messages in flight are lost, so the follower is probed again. */
  lost(id: number): void {
    const it = this.#followers.get(id);
    if (it === undefined) return;
    this.#probe(it, Math.max(it.match, this.#log.start.index) + 1);
  }

  /** Sends a snapshot chunk that the driver has read. */
  sendPiece(to: number, piece: SnapshotPiece): void {
    const it = this.#followers.get(to);
    if (it?.mode !== "snapshot") return;
    const { index } = piece.snapshot;
    it.piece = { index, offset: piece.offset };
    if (index < this.#log.start.index) it.piece = { index: 0, offset: 0 };
    else this.#post({ type: "snapshot_request", ...this.#header(it), piece });
  }

  /** The highest index that is durable on every follower. */
  get everywhereIndex(): number {
    return Math.min(...Array.from(this.#followers.values(), ({ match }) => match));
  }

  /** True if every follower is caught up. */
  areCaughtUp(nowMs: number): boolean {
    return Array.from(this.#followers.keys()).every((id) => this.isCaughtUp(id, nowMs));
  }

  /**
   * Registers a read.
   * @returns its ticket, which all reads of a turn share.
   */
  read(): number | RaftRefusal {
    const ticket = this.#round + 1;
    if (this.#reads.at(-1)?.ticket === ticket) return ticket;
    if (this.#reads.length >= maxReads) return "busy";
    this.#reads.push({ ticket, index: 0 });
    return ticket;
  }

  /**
   * Removes and returns the reads that can be served: a quorum confirmed this leader after they
   * arrived, and everything committed by then has been output.
   */
  takeReads(): readonly number[] {
    if (this.#reads.length === 0) return [];
    const confirmed = agreed(
      this.#log.membership,
      (id) => id === this.#self ? this.#round : this.#followers.get(id)?.round ?? 0,
    );
    const isReady = (it: { ticket: number; index: number }) =>
      it.ticket <= confirmed && it.index <= this.#log.deliveredIndex;
    const count = this.#reads.findIndex((it) => !isReady(it));
    return this.#reads.splice(0, count < 0 ? this.#reads.length : count).map((it) => it.ticket);
  }

  /** Starts a leadership transfer, which proceeds once the target has the whole log. */
  transfer(to: number, nowMs: number): void {
    this.#transfer = { to, untilMs: nowMs + this.#config.silenceMs, asked: false };
  }

  /** Returns the responsive voter with the most complete log. `only` restricts it to one member. */
  successor(nowMs: number, only?: number): number | undefined {
    let best: Follower | undefined;
    for (const { id, votes } of this.#log.membership.members) {
      const it = this.#followers.get(id);
      if (it === undefined || !votes || !this.#isHeard(it, nowMs)) continue;
      if (only !== undefined && only !== id) continue;
      if (best === undefined || it.match > best.match) best = it;
    }
    return best?.id;
  }

  /** Sends TimeoutNow, which makes a member start an election immediately. */
  askToLead(id: number): void {
    this.#post({ type: "timeout_now", from: this.#self, to: id, term: this.#term });
  }

  /** Handles the heartbeat timer. */
  beat(nowMs: number): void {
    if (this.#transfer !== undefined && nowMs >= this.#transfer.untilMs) {
      this.#transfer = undefined;
    }
    this.#reviewIdleness(nowMs);
    if (this.#isIdle && nowMs < this.nextBeatMs) return; // A ReadIndex round was the heartbeat.
    this.#lastHeartbeatMs = nowMs;
    for (const it of this.#followers.values()) it.due = true;
  }

  #reviewIdleness(nowMs: number): void {
    const { idleHeartbeatMs, silenceMs } = this.#config;
    if (!idleHeartbeatMs || nowMs - this.#activeMs < idleSilences * silenceMs) return;
    const followers = [...this.#followers.values()];
    const isCurrent = (it: Follower) =>
      it.mode === "replicate" && it.match === this.#log.lastIndex && this.#isHeard(it, nowMs);
    if (!followers.every(isCurrent)) return this.active(nowMs);
    if (this.#isIdle) return;
    this.#isIdle = true;
    this.#lastHeartbeatMs = -Infinity; // The members learn it from this heartbeat.
  }

  /** Removes and returns the pending requests for snapshot chunks. */
  takePieces(): readonly PieceRequest[] {
    const pieces = this.#pieces;
    if (pieces.length > 0) this.#pieces = [];
    return pieces;
  }

  /**
   * Sends each follower what it lacks.
   * @param lingerMs the batching delay; 0 flushes everything.
   */
  send(nowMs: number, lingerMs: number = this.#config.lingerMs): void {
    const read = this.#reads.at(-1);
    if (read !== undefined && read.ticket > this.#round) {
      this.#round = read.ticket;
      if (this.#isIdle) this.#lastHeartbeatMs = nowMs;
      // The commit index covers earlier terms only once this term's first entry is committed.
      read.index = Math.max(this.#log.commitIndex, this.#firstIndex);
    }
    for (const it of this.#followers.values()) {
      if (it.mode !== "snapshot" && this.#log.termAt(it.next - 1) === undefined) {
        it.mode = "snapshot";
        it.pieceMs = -Infinity;
      }
      const keptMs = it.mode === "replicate" ? this.#sendEntries(it, nowMs, lingerMs) : Infinity;
      if (it.mode === "snapshot" && nowMs - it.pieceMs > pieceSilences * this.#config.silenceMs) {
        it.pieceMs = nowMs;
        this.#pieces.push({ to: it.id, ...it.piece });
      }
      // Deferred entries carry the commit index, which saves a message and its response.
      const news = it.mode === "replicate" && keptMs === Infinity &&
        this.#commitFor(it) > it.toldCommit;
      it.newsMs = news ? Math.min(it.newsMs, nowMs + lingerMs) : Infinity;
      if (it.due || nowMs >= it.newsMs || it.askedRound < this.#round) this.#append(it, []);
      it.newsMs = Math.min(it.newsMs, keptMs);
      if (
        this.#transfer?.to === it.id && !this.#transfer.asked && it.match === this.#log.lastIndex
      ) {
        this.#transfer.asked = true;
        this.askToLead(it.id);
      }
    }
  }

  /**
   * Sends new entries or defers them. Returns when to try again, or Infinity if none are deferred.
   */
  #sendEntries(it: Follower, nowMs: number, lingerMs: number): number {
    const { maxInflightBytes, maxMessageBytes } = this.#config;
    if (it.next > this.#log.lastIndex) return Infinity;
    const keptMs = it.sentMs + lingersPerBatch * lingerMs;
    if (nowMs < keptMs && !this.#isAwaited(it, nowMs)) return Math.min(keptMs, nowMs + lingerMs);
    it.sentMs = nowMs;
    if (it.timedIndex === 0) {
      it.timedIndex = it.next;
      it.timedMs = nowMs;
    }
    while (
      it.next <= this.#log.lastIndex &&
      this.#log.bytesBetween(it.match, it.next - 1) < maxInflightBytes
    ) this.#append(it, this.#log.slice(it.next, maxMessageBytes));
    return Infinity;
  }

  /** True if the follower is in the fastest quorum. */
  #isAwaited({ id }: Follower, nowMs: number): boolean {
    const quickness = (id: number) => {
      if (id === this.#self) return 0;
      const it = this.#followers.get(id);
      if (it?.mode !== "replicate") return -Infinity;
      return -Math.max(it.answerMs, it.timedIndex === 0 ? 0 : nowMs - it.timedMs);
    };
    return quickness(id) >= agreed(this.#log.membership, quickness);
  }

  /**
   * Sends AppendEntries. Only heartbeats carry a ReadIndex round, since the response to entries
   * waits for the disk.
   */
  #append(it: Follower, entries: readonly RaftEntry[]): void {
    const index = it.mode === "snapshot" ? this.#log.start.index : it.next - 1;
    if (it.mode === "replicate") it.next += entries.length;
    if (entries.length === 0) {
      it.due = false;
      it.askedRound = this.#round;
    }
    it.toldCommit = this.#commitFor(it);
    it.newsMs = Infinity;
    const request: AppendRequest = {
      type: "append_request",
      from: this.#self,
      to: it.id,
      term: this.#term,
      previous: { index, term: this.#log.termAt(index)! },
      commitIndex: this.#log.commitIndex,
      round: entries.length === 0 ? this.#round : 0,
      entries,
    };
    this.#post(this.#isIdle ? { ...request, idle: true } : request);
  }

  /** Returns the commit index, capped at the last entry sent to the follower. */
  #commitFor(it: Follower): number {
    return Math.min(this.#log.commitIndex, it.next - 1);
  }

  /**
   * Handles a mismatch at `previousIndex`: backs up to the last position that may match, skipping
   * whole terms.
   */
  #lower(it: Follower, previousIndex: number, position: LogPosition): void {
    // It lacks the last entry that it acknowledged, so its disk has lost a part of the log.
    if (previousIndex === it.match && it.mode !== "snapshot") it.match = 0;
    const isStale = previousIndex <= it.match || previousIndex >= it.next;
    if (it.mode === "snapshot" || isStale) return;
    const { index } = this.#log.lastUpTo(position);
    this.#probe(it, Math.max(it.match, Math.min(index, previousIndex - 1)) + 1);
    it.due = true;
  }

  #probe(it: Follower, next: number): void {
    it.mode = "probe";
    it.next = next;
    it.toldCommit = 0;
  }

  #isHeard(it: Follower, nowMs: number): boolean {
    return nowMs - it.heardMs < this.#silenceMs(nowMs);
  }

  /** How long a member may be silent. After idleness, it first gets time to answer. */
  #silenceMs(nowMs: number): number {
    const { silenceMs, idleHeartbeatMs = 0 } = this.#config;
    return silenceMs + (this.#isIdle || nowMs - this.#wokenMs < silenceMs ? idleHeartbeatMs : 0);
  }

  #header({ id }: Follower): RaftHeader {
    return { from: this.#self, to: id, term: this.#term };
  }
}
