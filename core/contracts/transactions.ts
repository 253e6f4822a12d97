/**
 * Transactions across sessions and databases, by two-phase commit with presumed abort.
 *
 * The node that runs a transaction coordinates it. It stores the decision in one of the
 * transaction's shards if there are no other participants, and otherwise in the coordination
 * store. If it fails, any node that has registered a participant finishes that participant's part.
 */
import { type Capability, capability, type Slot, slot } from "../kernel/plugin.ts";
import type { JobInput, JobOptions, QueueDefinition } from "./queues.ts";
import type { RunSender, WorkflowDefinition } from "./workflow_definitions.ts";
import type { SessionClient, SessionDefinition } from "./sessions.ts";
import type { AnyTable, RecordsOf } from "./tables.ts";

/** The limits of transactions. */
export const transactionLimits = {
  /** The maximum number of session keys in one transaction. */
  keys: 100,
  /** The maximum number of participants other than sessions in one transaction. */
  participants: 16,
  /** The maximum number of transactions that one node coordinates at a time. */
  concurrent: 4096,
  /** The default `timeout`, in ms. */
  defaultTimeoutMs: 10_000,
  /** The maximum `timeout`, in ms. */
  timeoutMs: 300_000,
} as const;

/** Options of a transaction. */
export interface TransactionOptions {
  /** The time for all attempts until the decision: `"2s"` or milliseconds. Default 10 s. */
  readonly timeout?: number | string | undefined;
  /** The maximum number of times that the body runs. Default 20. */
  readonly attempts?: number | undefined;
  /** Aborts the transaction, unless its commit has started. */
  readonly signal?: AbortSignal | undefined;
  /** For 24 hours after a commit with this key, a repeat on any node only returns its result. */
  readonly idempotencyKey?: string | undefined;
}

/** One attempt of a transaction. */
export interface TransactionAttempt {
  /** The attempt's id, as `mycnet transactions` shows it. */
  readonly id: string;
  /** The attempt's number, from 1. */
  readonly attempt: number;
  /** Aborts when the attempt can no longer commit. */
  readonly signal: AbortSignal;
  /** Returns the ms left until the transaction's timeout. */
  deadline(): number;
}

/** The argument of a transaction's body. */
export interface TransactionBodyContext extends TransactionAttempt {
  /**
   * Returns a client whose calls belong to the transaction. The first call locks the key.
   * @throws `invalid_argument` for an invalid key or a memory-only session type.
   */
  session<D extends SessionDefinition>(
    definition: D,
    key: string,
  ): Omit<SessionClient<D>, "subscribe">;
  /**
   * Adds a participant to the transaction and returns its handle, the same one on each call.
   * @throws `not_found` if it is not registered on this node; `too_large`.
   */
  use<Handle>(participant: Participant<Handle>): Promise<Handle>;
  /** Returns a table whose reads and writes belong to the transaction. Each locks its key. */
  table<D extends AnyTable>(definition: D): RecordsOf<D>;
  /** Returns a queue whose jobs are added if the transaction commits. It locks nothing. */
  queue<D extends QueueDefinition>(
    definition: D,
  ): { add(input: JobInput<D>, options?: JobOptions): Promise<{ readonly id: string }> };
  /** Returns a run that is started or signalled if the transaction commits. It locks nothing. */
  workflow<D extends WorkflowDefinition>(definition: D, id: string): RunSender<D, Promise<void>>;
}

/** An attempt as a participant sees it. */
export interface BranchContext extends TransactionAttempt {
  /** Aborts the attempt and has the body run again, for example after a deadlock. */
  retry(reason: unknown): void;
}

/** One participant's part in one attempt. */
export interface TransactionBranch<Handle> {
  /** The value that `tx.use` returns. It must refuse work after `prepare` or `release`. */
  readonly handle: Handle;
  /** A local id of the work, for `hasCommitted`: up to 20 letters and digits. */
  readonly receipt?: string | undefined;
  /**
   * Stores the work durably under `xid`, so that it can still commit or abort after a crash.
   * Throwing aborts the transaction.
   * @param xid up to 199 characters: letters, digits and `.,:=_-`.
   */
  prepare(xid: string): void | Promise<void>;
  /** Frees the branch's resources, and discards its work unless it is prepared. Called once. */
  release(): void | Promise<void>;
}

/** The part of a participant that recovery uses. All methods must be safe to repeat. */
export interface RecoverableParticipant {
  /** The cluster-wide name. On every node it must refer to the same data. */
  readonly name: string;
  /** Durably commits prepared work. Does nothing for an unknown `xid`. */
  commit(xid: string): void | Promise<void>;
  /** Discards prepared work. Does nothing for an unknown `xid`. */
  abort(xid: string): void | Promise<void>;
  /** Returns the `xid` of all prepared work. Those of other clusters and programs are ignored. */
  listPrepared(): readonly string[] | Promise<readonly string[]>;
  /** Returns true only if the work is known to have committed. Used after a coordination restore. */
  hasCommitted?(xid: string, receipt: string | undefined): boolean | Promise<boolean>;
}

/** A resource that takes part in transactions, such as a database. */
export interface Participant<Handle = unknown> extends RecoverableParticipant {
  /** Starts this participant's part in an attempt. */
  begin(context: BranchContext): TransactionBranch<Handle> | Promise<TransactionBranch<Handle>>;
}

/** A transaction that has started to commit and has not finished. */
export interface PendingTransaction {
  /** The transaction's id. */
  readonly id: string;
  /** `in doubt` needs an operator. The other states end without one. */
  readonly state: "preparing" | "committing" | "aborting" | "in doubt";
  /** The id of the node that ran it. */
  readonly coordinator: string;
  /** The time since it started, in ms. */
  readonly ageMs: number;
  /** The participants that are not known to have finished. */
  readonly participants: readonly string[];
  /** What it is waiting for. */
  readonly reason: string;
}

/** Runs and recovers transactions. */
export interface Transactions {
  /** Runs a transaction. See `Node.transaction`. */
  run<T>(
    body: (tx: TransactionBodyContext) => T,
    options?: TransactionOptions,
  ): Promise<Awaited<T>>;
  /**
   * Registers a participant until disposed, and recovers its prepared work.
   * @throws `duplicate_handler`; `invalid_argument`.
   */
  register(participant: RecoverableParticipant): Disposable;
  /** Lists the cluster's unfinished transactions, oldest first. @throws `no_quorum`. */
  pending(): Promise<readonly PendingTransaction[]>;
  /**
   * Decides a transaction that is in doubt. One that is still preparing can only be aborted.
   * @throws `not_found`; `conflict` if it is already decided; `no_quorum`.
   */
  resolve(id: string, outcome: "commit" | "abort"): Promise<void>;
}

/** The capability token of {@linkcode Transactions}. */
export const transactions: Capability<Transactions> = capability("mycnet.transactions");

/** A branch on another node, which keeps readers waiting while its work is prepared. */
export interface RemoteBranch {
  /** See {@linkcode TransactionBranch.prepare}. */
  prepare(xid: string): Promise<void>;
  /** Commits the prepared work. If this throws, recovery commits it. */
  commit(xid: string): Promise<void>;
  /** After the commit, returns a promise if its handlers' jobs and signals are still on their way. */
  delivered(): Promise<unknown> | undefined;
  /** Discards the work, prepared or not. Returns false if the branch had lost its locks. */
  abort(): Promise<boolean>;
  /**
   * Set if the branch's shard can hold the transaction's decision. Such a shard confirms only at
   * the commit or abort that the body's calls have reached its primary.
   */
  readonly decider?: DecidingBranch | undefined;
}

/** A branch whose shard can hold the decision of a transaction that has only sessions. */
export interface DecidingBranch {
  /** The id of the shard's history. */
  readonly lineage: string;
  /** True once one of its calls has succeeded. */
  readonly hasSucceeded: boolean;
  /**
   * Commits the branch without a prepare, and stores the decision for `others` in the same entry.
   * @throws `transaction_unknown`. After any other error, the transaction can never commit.
   */
  decide(xid: string, others: readonly string[], timeoutMs: number): Promise<void>;
  /** Deletes the decisions of transactions that all their participants have applied. */
  forget(ids: readonly string[]): Promise<void>;
}

/** A shard, as recovery asks it for the decisions that it holds. */
export interface DecidingParticipant extends RecoverableParticipant {
  /**
   * Returns the other participants of a committed transaction, or `"aborted"` if no participant can
   * still need a commit. Undefined if it is undecided, or the shard has lost data since.
   * @param aborts true to abort a transaction that is undecided.
   */
  decisionOf(xid: string, aborts: boolean): Promise<readonly string[] | "aborted" | undefined>;
  /**
   * True if resharding has replaced the shard of this lineage. That shard had no decision left,
   * so a transaction that still asks for one is aborted.
   */
  hasReplaced?(lineage: string): boolean;
}

/** An attempt as the sessions plugin sees it. */
export interface RemoteBranchContext extends BranchContext {
  /** The sessions that the attempt has called, as `type/key`. */
  readonly sessions: Set<string>;
  /** Returns the sessions that wait for a call of the body, leaving out its lock on `except`. */
  chain(except?: string): readonly string[];
  /** Throws if the body has ended or the attempt was aborted. */
  checkActive(): void;
  /** Returns a call's promise for the body. If it fails and the body does not see that, the attempt aborts. */
  track<T>(call: Promise<T>): Promise<T>;
  /** The session calls in flight. They are cancelled when the attempt fails. */
  readonly inFlight?: Set<{ cancel(): void }>;
  /** Adds a branch under the name of its participant. */
  enlist(name: string, branch: RemoteBranch): void;
}

/** The slot in which the sessions plugin provides `tx.session` for an attempt. */
export const sessionBranches: Slot<
  (context: RemoteBranchContext) => TransactionBodyContext["session"]
> = slot("mycnet.transactions.sessions");
