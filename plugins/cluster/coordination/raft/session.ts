/** A node's session with the Raft group: renews its lease, and batches and numbers its commits. */
import {
  type CommandRefusal,
  coordinationLimits,
  packTransaction,
  type Transaction,
  transactionSize,
} from "@mycnet/protocols/coordination";
import {
  CallError,
  type CallOptions,
  type Client,
  type CommitResult,
  type Host,
  MycnetError,
  textOf,
} from "../../../../core/mod.ts";
import { LocalLease } from "../lease.ts";
import type { SeenHistory } from "./seen_history.ts";
import { coordinationService, type ExplainedOutcome, type SeenRevision } from "./service.ts";
import { isAwaited, Wait } from "./wait.ts";

/** The session TTL, in ms: how long the locks of a dead node stay held. */
export const ttlMs = 10_000;
/**
 * Options for calls that must overtake large writes. They still wait for the socket's buffer. A
 * lease outlasts one attempt.
 */
export const urgentCall = { priority: "critical", timeout: 3500 } as const;
/** The target size of a batch, in bytes. The group processes one batch while the next is built. */
const targetBatchBytes = 56 * 1024;
/** The most unanswered bytes in flight. It is bounded because reads queue behind them. */
const windowBytes = 1 << 20;
export interface Commit {
  readonly transaction: Transaction;
  readonly wait: Wait<CommitResult>;
}

/** Commits that go out together, numbered from `first` on. */
interface Batch {
  readonly first: number;
  readonly commits: readonly Commit[];
  /** How often it was sent. */
  attempts: number;
}

/** The client that opened a session. */
interface SessionOwner {
  readonly seen: SeenHistory;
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
  /** Unanswered batches, oldest first. */
  readonly #batches: Batch[] = [];
  /** The total size of `#batches`, in bytes. */
  #sentBytes = 0;
  /** Commits to send at the end of this turn, or when the window has room. */
  #queued: Commit[] = [];
  /** `#gathered` may contain abandoned commits. */
  #hasGivenUp = false;
  /**
   * A commit below this number was abandoned and may be in flight. Nothing is sent until `answered`
   * makes the group refuse it, so that it cannot be applied after a later commit that undoes it.
   */
  #barrier = 0;
  readonly #gaveUp = () => {
    this.#barrier = this.#next;
    this.#hasGivenUp = true;
    this.#sendSoon();
  };
  #isSending = false;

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
    this.signal.addEventListener("abort", () => {
      const sent = this.#batches.flatMap((it) => it.commits);
      for (const { wait } of [...sent, ...this.#queued]) wait.fail(this.signal.reason);
    }, { once: true });
    void this.#renew();
  }

  /** Queues a commit. Its wait fails with `lease_lost` if the session ends first. */
  add(commit: Commit): void {
    this.#queued.push(commit);
    commit.wait.failed = this.#gaveUp;
    this.#sendSoon();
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

  #sendSoon(): void {
    if (this.#isSending || this.#queued.length === 0) return;
    this.#isSending = true;
    queueMicrotask(() => {
      this.#isSending = false;
      this.#send();
    });
  }

  /** The lowest sequence number that a caller still waits for. */
  get #oldest(): number {
    for (const { first, commits } of this.#batches) {
      const at = commits.findIndex(isAwaited);
      if (at >= 0) return first + at;
    }
    return this.#next;
  }

  /** Sends as many queued commits as the window allows. */
  #send(): void {
    if (this.#hasGivenUp) this.#queued = this.#queued.filter(isAwaited);
    this.#hasGivenUp = false;
    const oldest = this.#oldest;
    if (oldest < this.#barrier) return;
    const room = oldest + coordinationLimits.unanswered - this.#next;
    let [commits, bytes]: [Commit[], number] = [[], 0];
    let taken = 0;
    for (const commit of this.#queued) {
      if (taken === room) break;
      const size = transactionSize(commit.transaction);
      if (bytes + size > targetBatchBytes && commits.length > 0) {
        void this.#sendBatch(commits, bytes);
        [commits, bytes] = [[], 0];
      }
      if (this.#sentBytes >= windowBytes) break;
      taken++;
      commits.push(commit);
      bytes += size;
    }
    this.#queued.splice(0, taken);
    if (commits.length > 0) void this.#sendBatch(commits, bytes);
  }

  /** Numbers commits, and sends them until they are answered. */
  async #sendBatch(commits: readonly Commit[], bytes: number): Promise<void> {
    const batch = { first: this.#next, commits, attempts: 0 };
    this.#sentBytes += bytes;
    this.#next += commits.length;
    this.#batches.push(batch);
    let orphans: Commit[] = [];
    try {
      orphans = await this.#group.ask((to) => this.#attempt(batch, to), this.signal, true);
    } catch (error) {
      for (const { wait } of commits) wait.fail(error);
    }
    this.#batches.splice(this.#batches.indexOf(batch), 1);
    this.#sentBytes -= bytes;
    if (orphans.length > 0) this.end("the Raft group ended it");
    for (const commit of orphans.filter(isAwaited)) {
      // An earlier attempt's outcome is lost with the session, so a new session might apply it
      // twice.
      if (batch.attempts > 1) commit.wait.fail(this.signal.reason);
      else this.#group.submit(commit);
    }
    this.#sendSoon();
  }

  /**
   * Sends a batch once and answers its callers. @returns the commits refused because the session
   * has ended.
   */
  async #attempt(batch: Batch, to: CallOptions): Promise<Commit[]> {
    const { first, commits: all } = batch;
    const reference = this.#reference();
    batch.attempts++;
    const commits: [number, unknown][] = [];
    all.forEach((it, i) => {
      if (isAwaited(it)) commits.push([first + i, packTransaction(it.transaction)]);
    });
    if (commits.length === 0) return [];
    const asked = all.filter(isAwaited);
    const outcomes = await this.#client.commit({
      ...reference,
      answered: this.#oldest,
      commits,
    }, to);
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
