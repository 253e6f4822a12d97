/**
 * Drives one member of a Raft group: connects the Raft machine to a disk, a transport, a clock and
 * the coordination state.
 *
 * The machine's output is processed once per turn of the event loop, so concurrent requests share
 * one entry, one write and one message to each member. Entries are applied in order, and wait only
 * while a received snapshot is loaded from disk.
 *
 * The leader also tracks session leases, and logs their expiry.
 */
import {
  type CommandOutcome,
  type CoordinationCommand,
  CoordinationState,
  decodeCommands,
  encodeCommands,
  encodeSnapshot,
  Leases,
  SnapshotReader,
  TableHistory,
} from "@mycnet/protocols/coordination";
import {
  type LogPosition,
  type RaftCommitted,
  type RaftConfig,
  RaftMachine,
  type RaftMember,
  type RaftMessage,
  type RaftOutput,
  type RaftStored,
} from "@mycnet/protocols/raft";
import { CallError, errorFields, type Host, LazyTimer, onAbort } from "../../../../core/mod.ts";
import type { RaftDisk } from "./disk.ts";
import { ElectionObserver } from "./election_observer.ts";

/** Fits the largest transaction with its envelope. */
const maxEntryBytes = 4 << 20;
/** The maximum number of commands in one entry. */
const maxCommands = 1024;
/** An upper bound on the size of a command without a transaction. */
const smallBytes = 1024;
/** Appends larger than this, in bytes, are sent as bulk so that they do not delay heartbeats. */
const bulkBytes = 128 << 10;
/** The shortest time between checks of the disk, the leader and the sessions, in ms. */
const reviewMs = 250;
/** The heartbeat interval of an idle group, in ms. A lease outlasts the election that it delays. */
const idleHeartbeatMs = 1000;
/** How long a restarted member waits for an absent voter, in ms. A lease outlasts it. */
const restartWaitMs = 3000;
/** After a disk stall this long, in ms, a member gives up leadership and its watches. */
const diskStallMs = 3000;
/**
 * A member without a leader for this long, in ms, is cut off. It exceeds an election's duration.
 */
const leaderlessMs = 5000;
/** The log is compacted once it is larger than both this size, in bytes, and the state. */
const minLogBytes = 8 << 20;
/** The delay before a failed snapshot is retried, in ms. */
const saveRetryMs = 10_000;
/** The least time between verifications of the snapshot file while it is sent to members, in ms. */
const checkMs = 60_000;
/** A follower without active watchers applies entries at most this often, in ms. */
const applyIntervalMs = 20;
/** The size of the change history from which watchers resume, in bytes. */
const historyBytes = 8 << 20;

/** The dependencies of {@linkcode Member}. */
export interface MemberDependencies {
  readonly host: Host;
  readonly disk: RaftDisk;
  /** The contents of `disk` when it was opened. */
  readonly stored: RaftStored;
  /** Overrides of the Raft defaults. */
  readonly config?: Partial<RaftConfig>;
  /**
   * Sends a message to a member's node, best effort. @param isBulk other messages may overtake it.
   */
  send(node: string, message: RaftMessage, isBulk: boolean): void;
  /** Called when the disk has failed or the log is unreadable. The member is then unusable. */
  failed(error: unknown): void;
  /** Called when a leader has contradicted this member's committed entries. */
  contradicted?(): void;
}

/** Thrown by a member that is not the leader. The request should be retried on the leader. */
export class NotLeading extends Error {
  /** The leader's node id, if known. */
  readonly leader: string | undefined;

  constructor(leader: string | undefined) {
    super(leader === undefined ? "there is currently no Raft leader" : `the leader is "${leader}"`);
    this.leader = leader;
  }
}

/** The commands of one log entry. */
interface Proposal {
  readonly commands: CoordinationCommand[];
  readonly outcomes: PromiseWithResolvers<CommandOutcome[]>;
  /** An upper bound on their encoded size. */
  bytes: number;
}

/** How a wait for the change of a table ended. */
interface WaitResult {
  /** The wait timed out. */
  readonly isQuiet: boolean;
  /** The table did not change between the start of the wait and this revision. 0 if unknown. */
  readonly unchanged: number;
}

interface Watcher extends Disposable {
  /** Waits for the next change of a watched table, for at most `ms` or until the signal aborts. */
  changed(ms: number): Promise<WaitResult>;
}

const stopping = () => new CallError("unavailable", "this Raft member is stopping");

/** A Raft member: the protocol state machine with its disk, transport, clock and applied state. */
export class Member implements AsyncDisposable {
  /** The state machine, as far as this member has applied the log. */
  state!: CoordinationState;
  /** The recent changes of `state`. */
  history!: TableHistory;
  /** Differs between the starts of a member, also between those from copies of one disk. */
  readonly run: string;
  readonly #dependencies: MemberDependencies;
  readonly #machine: RaftMachine;
  readonly #owned = new DisposableStack();
  readonly #timer: LazyTimer;
  readonly #reviewTimer: LazyTimer;
  /** The nodes of members that have sent messages but are in no known membership yet. */
  readonly #senders = new Map<number, string>();
  readonly #elections: ElectionObserver;
  /** The watchers that wait for a change, by table. */
  readonly #waiting = new Map<string, Set<(unchanged: number) => void>>();
  #isAwake = false;
  /** The member has stopped. */
  isClosed = false;
  /** No pending write has completed for `diskPatienceMs`. */
  isStuck = false;
  /** No leader has been known for `leaderlessMs`, so this member's state may be stale. */
  isCutOff = false;
  /** Since when no leader has been known. Undefined while one is. */
  #leaderlessSinceMs: number | undefined;
  /** Machine outputs that are yet to be applied, in order. They wait while a snapshot loads. */
  readonly #unapplied: RaftOutput[] = [];
  #isLoading = true;
  #isSaving = false;
  #saveFromMs = -Infinity;
  #checkFromMs = -Infinity;
  /** The stored snapshot is unreadable. */
  #isDamaged = false;
  /** The number of pending writes, and when the disk last completed one or stopped being idle. */
  #writes = 0;
  #writtenMs = 0;
  #applied: number;
  /** The commit position that was last handed to the disk. */
  #savedCommit: RaftCommitted;
  #appliedMs = -Infinity;
  /** When a watcher last started to wait. */
  #watchedMs = -Infinity;

  // Leader state.
  #leases: Leases | undefined;
  /** Expired sessions whose closing is not committed yet. */
  readonly #expired = new Set<number>();
  /** For each member with bulk appends in flight, the index of the last entry sent. */
  readonly #bulk = new Map<number, number>();
  #openProposal: Proposal | undefined;
  /**
   * In log order. Not a Map, whose discarded hash tables would keep proposals from being collected.
   */
  readonly #proposals: (Proposal & LogPosition)[] = [];
  readonly #reads = new Map<number, PromiseWithResolvers<void>>();
  #nextRead: PromiseWithResolvers<void> | undefined;
  /** Only lease renewals wait for the next read. */
  #isBackgroundRead = true;

  private constructor(dependencies: MemberDependencies) {
    const { host, disk, stored, config } = this.#dependencies = dependencies;
    this.#elections = new ElectionObserver(host);
    this.#machine = new RaftMachine({
      id: disk.id,
      stored,
      random: () => host.random(),
      config: {
        maxEntryBytes,
        maxMessageBytes: maxEntryBytes,
        lingerMs: 5,
        idleHeartbeatMs,
        restartWaitMs,
        ...config,
      },
    }, host.now());
    this.run = `${disk.id}@${host.wallTime()}`;
    this.#savedCommit = this.#machine.committed;
    this.#applied = stored.snapshot.index;
    this.#timer = this.#owned.use(
      new LazyTimer(host, () => {
        this.#machine.handleTimer(host.now());
        this.#wake();
      }),
    );
    this.#reviewTimer = this.#owned.use(
      new LazyTimer(host, () => {
        this.#checkDiskStall();
        this.#checkLeaderContact();
        this.#expireSessions();
        this.#saveCommit();
        this.#save();
        this.#scheduleReview(host.now());
      }),
    );
  }

  /** Starts a member from its stored state. @throws `corrupted`. */
  static async start(dependencies: MemberDependencies): Promise<Member> {
    const member = new Member(dependencies);
    try {
      await member.#load();
    } catch (error) {
      await member[Symbol.asyncDispose]();
      throw error;
    }
    member.#wake();
    return member;
  }

  /** The member id. */
  get id(): number {
    return this.#machine.id;
  }

  /** The leader's node id, or undefined if no leader is known. */
  get leader(): string | undefined {
    const { leader } = this.#machine;
    return leader === undefined ? undefined : this.#nodeOf(leader);
  }

  /** True after a restart, until a quorum can count on this member or it finds no leader. */
  get isCatchingUp(): boolean {
    return this.#machine.isCatchingUp && !this.isCutOff;
  }

  /** The log index up to which a leader has contradicted this member, which has then stopped. */
  get contradictedAt(): number | undefined {
    return this.#savedCommit.contradictedAt;
  }

  /** A read-only view of the Raft machine. */
  get raft(): Pick<
    RaftMachine,
    | "role"
    | "term"
    | "membership"
    | "committedMembership"
    | "progress"
    | "commitIndex"
    | "isIdle"
    | "last"
  > {
    return this.#machine;
  }

  /**
   * Handles a message from another member. @param node the sender, as authenticated by the link.
   */
  receive(message: RaftMessage, node: string): void {
    if (this.isClosed) return;
    const { from } = message;
    const known = this.#nodeOf(from);
    // A member never moves, so another node that claims its id is ignored.
    if (known !== undefined && known !== node) return;
    if (known === undefined) this.#remember(from, node);
    if (
      message.type === "append_response" &&
      message.position.index >= (this.#bulk.get(from) ?? Infinity)
    ) {
      this.#bulk.delete(from);
    }
    this.#machine.handleMessage(message, this.#dependencies.host.now());
    this.#wake();
  }

  /** Handles the loss of the last link to a node. */
  disconnected(node: string): void {
    const { members, previous = [] } = this.#machine.membership;
    for (const { id } of [...members, ...previous].filter((it) => it.node === node)) {
      this.#machine.handleDisconnected(id, this.#dependencies.host.now());
    }
    this.#wake();
  }

  /**
   * Appends commands to the log, and resolves with their outcomes once they are applied locally.
   * @param bytes an upper bound on their encoded size.
   * @throws {NotLeading} or `overloaded`.
   */
  async propose(
    commands: readonly CoordinationCommand[],
    bytes = smallBytes,
  ): Promise<CommandOutcome[]> {
    if (this.isClosed) throw stopping();
    if (this.#machine.role !== "leader") throw new NotLeading(this.leader);
    const open = this.#openProposal;
    if (open && (open.commands.length >= maxCommands || open.bytes + bytes > maxEntryBytes)) {
      this.#flush();
    }
    const gathering = this.#openProposal ??= {
      commands: [],
      outcomes: Promise.withResolvers(),
      bytes: 0,
    };
    gathering.bytes += bytes;
    const end = gathering.commands.push(...commands);
    this.#wake();
    return (await gathering.outcomes.promise).slice(end - commands.length, end);
  }

  /**
   * A linearizable read barrier: resolves once `state` has every write acknowledged so far.
   * @throws {NotLeading}
   */
  fresh(isBackground = false): Promise<void> {
    if (this.isClosed) return Promise.reject(stopping());
    this.#isBackgroundRead &&= isBackground;
    this.#wake();
    return (this.#nextRead ??= Promise.withResolvers<void>()).promise;
  }

  /**
   * Renews a session's lease. @returns false if the owner has no such session. @throws {NotLeading}
   */
  async renew(session: number, owner: string): Promise<boolean> {
    if (!await this.owns(owner, session, true)) return false;
    if (this.#leases === undefined) throw new NotLeading(this.leader);
    return this.#leases.renewed(session, this.#dependencies.host.now());
  }

  /** Whether a session exists and belongs to `owner`, read linearizably. @throws {NotLeading} */
  async owns(owner: string, session: number, isBackground = false): Promise<boolean> {
    await this.fresh(isBackground);
    return this.state.session(session)?.owner === owner;
  }

  /** Watches tables until disposed. */
  watch(tables: ReadonlySet<string>, signal: AbortSignal): Watcher {
    let wake: ((waited: WaitResult) => void) | undefined;
    const tell = (unchanged: number, isQuiet = false) => {
      wake?.({ isQuiet, unchanged });
      wake = undefined;
    };
    const listening = onAbort(signal, () => tell(0));
    for (const it of tables) this.#waiting.set(it, (this.#waiting.get(it) ?? new Set()).add(tell));
    return {
      changed: async (ms) => {
        this.#watchedMs = this.#dependencies.host.now();
        this.#wake();
        using _timer = this.#dependencies.host.after(ms, () => tell(this.state.revision, true));
        return await new Promise<WaitResult>((resolve) => wake = resolve);
      },
      [Symbol.dispose]: () => {
        listening[Symbol.dispose]();
        for (const it of tables) {
          const waiting = this.#waiting.get(it);
          if (waiting?.delete(tell) && waiting.size === 0) this.#waiting.delete(it);
        }
      },
    };
  }

  /** Changes the group's membership; see {@linkcode RaftMachine.changeMembers}. */
  changeMembers(members: readonly RaftMember[]): ReturnType<RaftMachine["changeMembers"]> {
    this.#wake();
    this.#machine.advance(this.#dependencies.host.now());
    return this.#machine.changeMembers(members);
  }

  /** Transfers leadership, if this member is the leader. */
  abdicate(): void {
    this.#machine.advance(this.#dependencies.host.now());
    this.#machine.transferLeadership();
    this.#wake();
  }

  /** Stops the member and waits for pending writes. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.isClosed = true;
    this.#owned.dispose();
    this.#openProposal?.outcomes.reject(stopping());
    this.#nextRead?.reject(stopping());
    this.#fail(stopping());
    this.#notifyAll();
    this.#saveCommit();
    await this.#dependencies.disk[Symbol.asyncDispose]();
  }

  #nodeOf(member: number): string | undefined {
    const { members, previous = [] } = this.#machine.membership;
    return (members.find(({ id }) => id === member) ?? previous.find(({ id }) => id === member))
      ?.node ?? this.#senders.get(member);
  }

  #notify(table: string, unchanged: number): void {
    const waiting = this.#waiting.get(table);
    if (waiting === undefined) return;
    for (const tell of waiting) tell(unchanged);
  }

  #notifyAll(): void {
    for (const table of this.#waiting.keys()) this.#notify(table, 0);
  }

  #remember(member: number, node: string): void {
    this.#senders.set(member, node);
    if (this.#senders.size > 100) this.#senders.delete(this.#senders.keys().next().value!);
  }

  /** Schedules the processing of the machine's output for the end of this turn. */
  #wake(): void {
    if (this.#isAwake || this.isClosed) return;
    this.#isAwake = true;
    queueMicrotask(() => {
      this.#isAwake = false;
      if (this.isClosed) return;
      try {
        this.#work();
      } catch (error) {
        this.#dependencies.failed(error);
      }
    });
  }

  #work(): void {
    this.#machine.advance(this.#dependencies.host.now());
    this.#flush();
    this.#requestRead();
    for (let output = this.#machine.takeOutput(); output; output = this.#machine.takeOutput()) {
      this.#handleOutput(output);
    }
    if (this.#machine.committed.contradictedAt !== this.contradictedAt) {
      this.#saveCommit();
      this.#notifyAll();
      this.#dependencies.contradicted?.();
    }
    const nowMs = this.#dependencies.host.now();
    if (nowMs >= this.#applyMs) {
      this.#appliedMs = nowMs;
      this.#apply();
    }
    this.#elections.observe(this.#machine.role === "leader", this.leader);
    if (this.#machine.role !== "leader") {
      this.#leases = undefined;
      if (this.#proposals.length + this.#reads.size > 0) this.#fail(new NotLeading(this.leader));
    }
    this.#timer.by(Math.min(this.#machine.nextTimerMs, this.#applyMs));
    this.#scheduleReview(nowMs);
  }

  /** Reviews run only while something is pending, and when a session may expire. */
  #scheduleReview(nowMs: number): void {
    if (this.isClosed) return;
    this.#leaderlessSinceMs = this.#machine.leader === undefined
      ? this.#leaderlessSinceMs ?? nowMs
      : undefined;
    const isPending = this.#writes > 0 || this.#leaderlessSinceMs !== undefined || this.isStuck ||
      this.isCutOff || this.#isLoading || this.#needsSnapshot || this.#hasUnsavedCommit ||
      this.#leases !== undefined && this.#expired.size > 0;
    const dueMs = isPending ? nowMs : this.#leases?.nextEndMs ?? Infinity;
    if (dueMs < Infinity) this.#reviewTimer.by(Math.max(dueMs, nowMs + reviewMs));
  }

  #handleOutput(output: RaftOutput): void {
    const { host, disk, failed } = this.#dependencies;
    for (const message of output.messages) this.#send(message);
    if (output.write !== undefined) {
      const { sequence } = output.write;
      if (this.#writes++ === 0) this.#writtenMs = host.now();
      disk.write(output.write).then(() => {
        this.#writes--;
        this.#writtenMs = host.now();
        this.#machine.handlePersisted(sequence, host.now());
        this.#wake();
      }).catch((error) => this.isClosed || failed(error));
    }
    for (const wanted of output.pieces) {
      void this.#verifySnapshot();
      disk.readPiece(wanted, 256 << 10).then((piece) => {
        this.#machine.sendPiece(wanted.to, piece);
        this.#wake();
      }).catch((error) => {
        host.log.warn("Failed to send a snapshot to a Raft member", errorFields(error));
      });
    }
    const { snapshot, committed, reads } = output;
    if (snapshot || committed.length + reads.length > 0) this.#unapplied.push(output);
    if (snapshot) this.#apply(); // Load it before a newer snapshot replaces the file.
  }

  /**
   * Sends a message. Large entries may take longer to transfer than the election timeout. Until
   * they are acknowledged, they and later appends go as bulk, and heartbeats that refer to no entry
   * overtake them.
   */
  #send(message: RaftMessage): void {
    const { send } = this.#dependencies;
    const node = this.#nodeOf(message.to);
    if (node === undefined) return;
    if (message.type !== "append_request") return send(node, message, false);
    const { to, previous, entries } = message;
    const isBulk = this.#bulk.has(to) ||
      entries.reduce((sum, it) => sum + it.payload.length, 0) > bulkBytes;
    send(node, message, isBulk);
    if (!isBulk) return;
    this.#bulk.set(to, previous.index + entries.length);
    if (entries.length === 0) send(node, { ...message, previous: { index: 0, term: 0 } }, false);
  }

  /**
   * The deadline for applying committed entries. Applying them in batches halves the cost of each.
   */
  get #applyMs(): number {
    if (this.#unapplied.length === 0 || this.#isLoading) return Infinity;
    const isAwaited = this.#machine.role === "leader" || this.#proposals.length > 0 ||
      this.#appliedMs < this.#watchedMs + 5 * applyIntervalMs;
    return this.#appliedMs + (isAwaited ? 0 : applyIntervalMs);
  }

  /** Applies the committed entries to the state. */
  #apply(): void {
    while (!this.#isLoading && this.#unapplied.length > 0) {
      const [{ snapshot, committed, reads }] = this.#unapplied;
      if (snapshot !== undefined && this.#applied < snapshot.index) {
        this.#applied = snapshot.index;
        this.#isLoading = true;
        this.#load().then(() => this.#apply()).catch((error) =>
          this.isClosed || this.#dependencies.failed(error)
        );
        return;
      }
      this.#unapplied.shift();
      for (const { index, term, kind, payload } of committed) {
        this.#applied = index;
        if (kind === "command") this.#applyCommands(index, term, payload);
        else if (kind === "empty" && term === this.#machine.term) this.#startTerm();
      }
      for (const { ticket, granted } of reads) {
        const read = this.#reads.get(ticket);
        this.#reads.delete(ticket);
        if (granted) read?.resolve();
        else read?.reject(new NotLeading(this.leader));
      }
    }
    this.#save();
  }

  /**
   * Starts tracking leases once the leader's no-op entry, and so every earlier entry, is applied.
   */
  #startTerm(): void {
    if (this.#machine.role !== "leader") return;
    this.#dependencies.host.mark?.("raft.termStarted");
    this.#expired.clear();
    this.#leases = new Leases(this.state.sessions, this.#dependencies.host.now());
  }

  #applyCommands(index: number, term: number, payload: Uint8Array): void {
    const proposal = this.#proposals[0]?.index === index ? this.#proposals.shift() : undefined;
    const isOurs = proposal?.term === term;
    const commands = isOurs ? proposal.commands : decodeCommands(payload);
    const outcomes = commands.map((command) => {
      const { outcome, change } = this.state.apply(command);
      this.#trackLeases(command, outcome);
      if (change !== undefined) {
        this.history.add(change);
        for (const { table } of change.entries) this.#notify(table, change.revision - 1);
      }
      return outcome;
    });
    if (isOurs) proposal.outcomes.resolve(outcomes);
    else proposal?.outcomes.reject(new NotLeading(this.leader));
  }

  #trackLeases(command: CoordinationCommand, { revision, refused }: CommandOutcome): void {
    if (command.kind === "open" && refused === undefined) {
      this.#leases?.opened({ id: revision, ttlMs: command.ttlMs }, this.#dependencies.host.now());
    }
    if (command.kind !== "close") return;
    for (const id of command.sessions) {
      this.#leases?.closed(id);
      this.#expired.delete(id);
    }
  }

  /**
   * Detects a stalled disk. Only persisted entries are applied, so a stall blocks this member's
   * clients.
   */
  #checkDiskStall(): void {
    this.isStuck = this.#writes > 0 &&
      this.#dependencies.host.now() - this.#writtenMs > diskStallMs;
    if (!this.isStuck) return;
    this.abdicate();
    this.#notifyAll();
  }

  /**
   * Detects a lasting lack of a leader, and wakes the watchers so that they move to another member.
   */
  #checkLeaderContact(): void {
    const nowMs = this.#dependencies.host.now();
    const isCutOff = nowMs - (this.#leaderlessSinceMs ?? nowMs) > leaderlessMs;
    if (isCutOff === this.isCutOff) return;
    this.isCutOff = isCutOff;
    this.#notifyAll();
  }

  /** Proposes to close the expired sessions. */
  #expireSessions(): void {
    if (this.#leases === undefined) return;
    for (const id of this.#leases.takeExpired(this.#dependencies.host.now())) this.#expired.add(id);
    if (this.#expired.size === 0) return;
    // The next review retries.
    this.propose([{ kind: "close", sessions: [...this.#expired] }]).catch(() => {});
  }

  /** Proposes this turn's commands as one entry. */
  #flush(): void {
    const proposal = this.#openProposal;
    if (proposal === undefined) return;
    this.#openProposal = undefined;
    const taken = this.#machine.propose(encodeCommands(proposal.commands));
    if (typeof taken === "object") {
      const { commands, outcomes, bytes } = proposal;
      this.#proposals.push({ commands, outcomes, bytes, index: taken.index, term: taken.term });
      return;
    }
    const error = taken === "busy" || taken === "too_large"
      ? new CallError(
        "overloaded",
        `the Raft group cannot accept the proposal right now (${taken})`,
      )
      : new NotLeading(this.leader);
    proposal.outcomes.reject(error);
  }

  #requestRead(): void {
    const read = this.#nextRead;
    if (read === undefined) return;
    this.#nextRead = undefined;
    const ticket = this.#machine.read(this.#isBackgroundRead);
    this.#isBackgroundRead = true;
    if (typeof ticket === "number") this.#reads.set(ticket, read);
    else read.reject(new NotLeading(this.leader));
  }

  /** Rejects all pending proposals and reads. */
  #fail(error: Error): void {
    for (const { outcomes } of this.#proposals.splice(0)) outcomes.reject(error);
    for (const read of this.#reads.values()) read.reject(error);
    this.#reads.clear();
  }

  /** Loads the state from the snapshot. */
  async #load(): Promise<void> {
    this.state = await loadState(this.#dependencies.disk);
    this.history = new TableHistory(this.state.revision, historyBytes);
    this.#isLoading = false;
    this.#notifyAll();
  }

  /**
   * Verifies the snapshot file. A damaged one would keep followers from catching up, and can be
   * rewritten.
   */
  async #verifySnapshot(): Promise<void> {
    const { disk, host } = this.#dependencies;
    if (host.now() < this.#checkFromMs) return;
    this.#checkFromMs = host.now() + checkMs;
    const { snapshot } = disk;
    try {
      for await (const _part of disk.parts()) if (this.isClosed) return;
    } catch (error) {
      if (this.isClosed || disk.snapshot !== snapshot) return;
      host.log.warn("Failed to read the Raft snapshot; writing a new one", errorFields(error));
      this.#isDamaged = true;
      this.#wake();
    }
  }

  get #hasUnsavedCommit(): boolean {
    const { committed, membership } = this.#machine;
    if (committed.contradictedAt !== this.contradictedAt) return true;
    // No leader can contradict a member that is alone.
    return committed.index > this.#savedCommit.index && membership.members.length > 1;
  }

  /** Stores the commit position. After a restart, a leader could otherwise overwrite those entries. */
  #saveCommit(): void {
    if (!this.#hasUnsavedCommit) return;
    const { disk, failed } = this.#dependencies;
    this.#savedCommit = this.#machine.committed;
    disk.saveCommitted(this.#savedCommit).catch((error) => this.isClosed || failed(error));
  }

  get #needsSnapshot(): boolean {
    return this.#isDamaged || this.#machine.logBytes >= Math.max(minLogBytes, this.state.bytes);
  }

  /** Takes a snapshot if the log has grown too large or the stored snapshot is damaged. */
  #save(): void {
    const { disk, host } = this.#dependencies;
    if (this.#isSaving || this.#isLoading || host.now() < this.#saveFromMs) return;
    if (!this.#needsSnapshot) return;
    const at = this.#machine.snapshotAt(this.#applied, this.#isDamaged);
    if (at === undefined) return;
    this.#isSaving = true;
    disk.saveSnapshot(at, encodeSnapshot(this.state.snapshot()))
      .then(() => {
        this.#isDamaged = false;
        this.#machine.compact(at.index);
      })
      .catch((error) => {
        this.#saveFromMs = host.now() + saveRetryMs;
        host.log.warn("Failed to save the Raft snapshot", errorFields(error));
      })
      .finally(() => this.#isSaving = false);
  }
}

/** Loads the state from a disk's snapshot. @throws `corrupted`. */
export async function loadState(disk: RaftDisk): Promise<CoordinationState> {
  const reader = new SnapshotReader();
  let isEmpty = true;
  for await (const part of disk.parts()) {
    reader.add(part);
    isEmpty = false;
  }
  return isEmpty ? new CoordinationState() : new CoordinationState(reader.end());
}
