/**
 * A node's session with the Raft group: renews its lease, and batches and numbers its commits.
 *
 * A commit with a number is accepted work, which is sent until it is answered. So a commit gets its
 * number only when there is room in flight, and waits before that by the rule of
 * `plugins/shared/calls/wait_queue.ts`. Locks have a lane of their own, which writes cannot fill.
 */
import {
  type CommandRefusal,
  coordinationLimits,
  packTransaction,
  type Transaction,
  transactionSize,
} from "@mycnet/protocols/coordination";
import type { Priority } from "@mycnet/protocols/frame";
import {
  CallError,
  type CallOptions,
  type Client,
  type CommitResult,
  type Deadlines,
  type Host,
  MycnetError,
  textOf,
} from "../../../../core/mod.ts";
import { type Waiter, WaitQueue } from "../../../shared/calls/wait_queue.ts";
import { workRefused } from "../../../shared/node/refused_work.ts";
import { LocalLease } from "../lease.ts";
import type { SeenHistory } from "./seen_history.ts";
import { coordinationService, type ExplainedOutcome, type SeenRevision } from "./service.ts";
import { type AnyWait, isAwaited, type Wait } from "./wait.ts";
import { mainTable, type WorkKind } from "./work_kinds.ts";

/** The session TTL, in ms: how long the locks of a dead node stay held. */
export const ttlMs = 10_000;
/**
 * Options for calls that must overtake large writes. They still wait for the socket's buffer. A
 * lease outlasts one attempt.
 */
export const urgentCall = { priority: "critical", timeout: 3500 } as const;
/** The target size of a batch, in bytes. The group processes one batch while the next is built. */
const targetBatchBytes = 56 * 1024;
/**
 * The bytes of writes in flight are what the group has answered in about this time, in ms. A lock
 * waits behind them, in sockets and in the log.
 */
const windowMs = 1000;
/** A longer time without an answer to a write is not for lack of capacity, in ms. */
const silenceMs = 2 * windowMs;
const minWindowBytes = 2 * targetBatchBytes;
const maxWindowBytes = 1 << 20;
/** So many of a session's unanswered sequence numbers are kept for locks. */
const numbersForLocks = 128;

export interface Commit {
  readonly transaction: Transaction;
  readonly kind: WorkKind;
  readonly wait: Wait<CommitResult>;
  /** Its number in the session that sends it, or 0. */
  sequence: number;
}

interface WaitingCommit extends Waiter {
  readonly commit: Commit;
}

/** Commits that go out together. */
interface Batch {
  readonly commits: Commit[];
  bytes: number;
  /** How often it was sent. */
  attempts: number;
}

/** The commits of locks, or all others. */
interface Lane {
  /** The priority of its batches. */
  readonly priority: Priority;
  /** The commits that have no room yet. */
  readonly waiting: WaitQueue<WaitingCommit>;
  /** The batch that takes further commits until the end of this turn. */
  open: Batch | undefined;
  /** The size of its unanswered batches, in bytes. */
  bytes: number;
  /**
   * A commit below this number was abandoned and may be in flight. Nothing is sent until `answered`
   * makes the group refuse it, so that it cannot be applied after a later commit that undoes it.
   */
  barrier: number;
}

/** The client that opened a session. */
interface SessionOwner {
  readonly seen: SeenHistory;
  readonly deadlines: Deadlines;
  /** Notes that a leader has proved its quorum. */
  noteAnswer(): void;
  /** True if the group has served other requests while this one has waited. */
  isServing(wait: AnyWait): boolean;
  /** Calls the leader, and retries until the signal aborts. */
  ask<T>(
    call: (to: CallOptions) => Promise<T>,
    signal: AbortSignal,
    mayBeSlow?: boolean,
  ): Promise<T>;
  /** Queues a commit on the current session, or on the next one. */
  submit(commit: Commit): void;
}

/** A session of this node, and the lease that comes with it. */
export class Session extends LocalLease {
  readonly id: number;
  readonly #client: Client<typeof coordinationService>;
  readonly #group: SessionOwner;
  /** The id of the Raft group that has this session, if the leader has named it. */
  readonly #groupId: string | undefined;
  /** The sequence number of the next commit. */
  #next = 1;
  readonly #locks: Lane;
  readonly #writes: Lane;
  /** The unanswered batches. */
  readonly #batches = new Set<Batch>();
  /** The commits in the order of their numbers, from the oldest that may still be awaited. */
  readonly #numbered: Commit[] = [];
  /** The bytes of answered writes, which fade within `windowMs`, as of `#answeredAtMs`. */
  #answeredBytes = 0;
  #answeredAtMs = 0;
  /** When writes were last answered after a silence. */
  #resumedAtMs = 0;

  constructor(
    host: Host,
    id: number,
    sentMs: number,
    client: Client<typeof coordinationService>,
    group: SessionOwner,
  ) {
    super(host, ttlMs, sentMs);
    this.id = id;
    this.#client = client;
    this.#group = group;
    this.#groupId = group.seen.latest?.group;
    this.#locks = newLane("critical", group.deadlines);
    this.#writes = newLane("high", group.deadlines);
    this.signal.addEventListener("abort", () => this.#failAll(), { once: true });
    void this.#renew();
  }

  /** Sends a commit when there is room. Its wait fails with `lease_lost` if the session ends first. */
  add(commit: Commit): void {
    const lane = commit.kind === "lock" ? this.#locks : this.#writes;
    if (lane.waiting.size === 0 && this.#hasRoom(lane)) this.#accept(lane, commit);
    else this.#enqueue(lane, commit);
  }

  async #renew(): Promise<void> {
    while (!this.signal.aborted) {
      await this.host.sleep(ttlMs / 3, this.signal).catch(() => {});
      try {
        let sentMs = 0;
        const lives = await this.#group.ask((to) => {
          sentMs = this.host.now();
          return this.#client.renew(this.#reference(), { ...to, ...urgentCall });
        }, this.signal);
        this.#group.noteAnswer();
        if (lives) this.renewed(sentMs);
        else this.end("the Raft group ended it");
      } catch (error) {
        if (this.signal.aborted) return;
        this.host.log.warn("Failed to renew the session", { error: textOf(error) });
      }
    }
  }

  /** Names the session in a request. @throws `unavailable` while the leader is refused. */
  #reference(): { session: number; seen?: SeenRevision } {
    const { seen } = this.#group;
    seen.throwIfRefused();
    return seen.latest === undefined
      ? { session: this.id }
      : { session: this.id, seen: seen.latest };
  }

  #failAll(): void {
    for (const { waiting } of [this.#locks, this.#writes]) {
      while (waiting.size > 0) waiting.next()!.waiter.commit.wait.fail(this.signal.reason);
    }
    for (const { commits } of this.#batches) {
      for (const { wait } of commits) wait.fail(this.signal.reason);
    }
  }

  /** The lowest sequence number that a caller still waits for. */
  #oldest(): number {
    const numbered = this.#numbered;
    while (numbered.length > 0 && !isAwaited(numbered[0])) numbered.shift();
    return numbered[0]?.sequence ?? this.#next;
  }

  #hasRoom(lane: Lane): boolean {
    const oldest = this.#oldest();
    if (oldest < lane.barrier) return false;
    const freeNumbers = oldest + coordinationLimits.unanswered - this.#next;
    if (lane === this.#locks) return freeNumbers > 0;
    if (freeNumbers <= numbersForLocks) return false;
    return lane.bytes < minWindowBytes ||
      lane.bytes < Math.min(maxWindowBytes, this.#recentBytes());
  }

  /** The bytes of writes that were answered in about the last `windowMs`. */
  #recentBytes(): number {
    return this.#answeredBytes * Math.exp((this.#answeredAtMs - this.host.now()) / windowMs);
  }

  #enqueue(lane: Lane, commit: Commit): void {
    const { wait, kind } = commit;
    const place = lane.waiting.add({
      commit,
      priority: kind === "store" ? "normal" : "critical",
      leftMs: wait.untilMs - this.host.now(),
      refuse: () => this.#refuse(lane, commit),
    });
    wait.failed = () => place[Symbol.dispose]();
  }

  /** Refuses a surplus. An election or an outage is none, so its commits may use all their time. */
  #refuse(lane: Lane, commit: Commit): void {
    const { wait, transaction, kind } = commit;
    const isSurplus = wait.sinceMs >= this.#resumedAtMs && this.#group.isServing(wait);
    if (kind !== "store" || !isSurplus) {
      if (wait.untilMs - this.host.now() >= 1) this.#enqueue(lane, commit);
      return;
    }
    const store = mainTable(transaction)!.replace("/", " ");
    this.host.emit(workRefused, `writes of the ${store}`);
    const message =
      `the Raft group cannot take all writes, so this one to the ${store} was not sent`;
    const remedy = "Make fewer or smaller writes. Keep data that changes often in a table.";
    wait.fail(new CallError("overloaded", message, { remedy }));
  }

  /** Accepts as many waiting commits as there is room for, locks first. */
  #acceptWaiting(): void {
    for (const lane of [this.#locks, this.#writes]) {
      while (lane.waiting.size > 0 && this.#hasRoom(lane)) {
        const place = lane.waiting.next()!;
        lane.waiting.took(place);
        this.#accept(lane, place.waiter.commit);
      }
    }
  }

  /** Numbers a commit, and adds it to a batch of this turn. */
  #accept(lane: Lane, commit: Commit): void {
    const bytes = transactionSize(commit.transaction);
    if (lane.open === undefined || lane.open.bytes + bytes > targetBatchBytes) {
      lane.open = { commits: [], bytes: 0, attempts: 0 };
      void this.#sendBatch(lane, lane.open);
    }
    lane.open.commits.push(commit);
    lane.open.bytes += bytes;
    lane.bytes += bytes;
    commit.sequence = this.#next++;
    this.#numbered.push(commit);
    commit.wait.failed = () => {
      lane.barrier = this.#next;
      this.#acceptWaiting();
    };
  }

  /** Sends a batch at the end of this turn, and again until it is answered. */
  async #sendBatch(lane: Lane, batch: Batch): Promise<void> {
    this.#batches.add(batch);
    await Promise.resolve();
    if (lane.open === batch) lane.open = undefined;
    const attempt = (to: CallOptions) => this.#attempt(batch, { ...to, priority: lane.priority });
    let orphans: Commit[] = [];
    try {
      orphans = await this.#group.ask(attempt, this.signal, true);
    } catch (error) {
      for (const { wait } of batch.commits) wait.fail(error);
    }
    this.#batches.delete(batch);
    lane.bytes -= batch.bytes;
    if (lane === this.#writes) {
      const nowMs = this.host.now();
      if (nowMs - this.#answeredAtMs > silenceMs) this.#resumedAtMs = nowMs;
      this.#answeredBytes = this.#recentBytes() + batch.bytes;
      this.#answeredAtMs = nowMs;
    }
    if (orphans.length > 0) this.end("the Raft group ended it");
    for (const commit of orphans.filter(isAwaited)) {
      // An earlier attempt's outcome is lost with the session, so a new session might apply it
      // twice.
      if (batch.attempts > 1) commit.wait.fail(this.signal.reason);
      else this.#group.submit(commit);
    }
    this.#acceptWaiting();
  }

  /**
   * Sends a batch once and answers its callers. @returns the commits refused because the session
   * has ended.
   */
  async #attempt(batch: Batch, to: CallOptions): Promise<Commit[]> {
    const reference = this.#reference();
    batch.attempts++;
    const asked = batch.commits.filter(isAwaited);
    if (asked.length === 0) return [];
    const outcomes = await this.#client.commit({
      ...reference,
      answered: this.#oldest(),
      commits: asked.map((it) => [it.sequence, packTransaction(it.transaction)]),
    }, to);
    this.#group.noteAnswer();
    const orphans: Commit[] = [];
    asked.forEach((commit, i) => {
      // An abandoned commit is refused if a later one overtook it, even though the session is
      // alive.
      if (!isAwaited(commit)) return;
      const it = outcomes[i];
      const { held, revision, refused, reason }: ExplainedOutcome = typeof it === "number"
        ? { held: true, revision: it }
        : it;
      if (refused === undefined) {
        this.#group.seen.advance(this.#groupId, revision);
        return commit.wait.answer({ held, revision, lease: this });
      }
      const error = reason ? new CallError("permission_denied", reason) : errorFor(refused);
      if (error === undefined) orphans.push(commit);
      else commit.wait.fail(error);
    });
    return orphans;
  }
}

function newLane(priority: Priority, deadlines: Deadlines): Lane {
  return { priority, waiting: new WaitQueue(deadlines), open: undefined, bytes: 0, barrier: 0 };
}

/** Maps a refusal to an error. Undefined if the commit can be retried in another session. */
function errorFor(refused: CommandRefusal): Error | undefined {
  if (refused === "full") {
    return new MycnetError(
      "overloaded",
      "the coordination store is full: delete data that is no longer needed",
    );
  }
  if (refused === "bound") {
    return new CallError(
      "permission_denied",
      "the transaction writes a key that is held by another node",
    );
  }
  if (refused === "reserved") {
    return new CallError(
      "permission_denied",
      "this node is not allowed to write that system record",
      {
        remedy: 'Only full nodes may write spores and elections named "spores.*". Regions and ' +
          "virtual machines require `hold` in plugins.policy.allow on the full nodes.",
      },
    );
  }
  if (refused === "early") {
    return new MycnetError("lock_held", "locks acquired before the recovery may still be held");
  }
  return undefined;
}
