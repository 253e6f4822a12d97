/** One run of a transaction's body, and the branches that it has started. */
import {
  abortSafely,
  BackgroundCall,
  type DecidingBranch,
  errorFields,
  type Host,
  type JobOptions,
  MycnetError,
  type NestedCall,
  orAborted,
  type ParentCall,
  type Participant,
  type QueueDefinition,
  raceTimeout,
  rejectionEventsFired,
  type RemoteBranch,
  type RemoteBranchContext,
  requestFields,
  requestIdOf,
  runIn,
  type TransactionBodyContext,
  transactionLimits,
} from "../../../core/mod.ts";
import type { OutboxReceiver } from "../shards/outbox/receiver.ts";
import { addJobInTransaction } from "../shared/jobs.ts";
import { runInTransaction } from "../shared/run_messages.ts";
import { BodyCalls, notAwaited } from "./body_calls.ts";
import { watchRejections } from "./body_rejections.ts";
import type { Receipted } from "./failover.ts";
import { AttemptTables } from "./tables.ts";

/** How long the first attempt may wait for a participant while it holds locks elsewhere, in ms. */
const beginTimeoutMs = 1000;

/** The steps by which a branch commits without a prepare. */
export interface OnePhaseBranch {
  /** Ends the branch's work. Throws if it cannot commit. */
  validate(): Promise<void>;
  /** Returns false if it has aborted and asked for a retry. Throws if the outcome is unknown. */
  commit(): Promise<boolean>;
}

/**
 * What becomes of a use of `tx`:
 *
 * - `running`: it runs.
 * - `draining`: the body has returned. It runs, and its failure aborts the attempt.
 * - `preparing`: it is refused, which aborts the attempt.
 * - `deciding`: it is refused and logged, since the attempt may have committed.
 * - `thrown`: it is refused, and the body's own error aborts the attempt.
 */
type Phase = "running" | "draining" | "preparing" | "deciding" | "thrown";

/** A branch as the coordinator drives it. */
export interface Branch extends Receipted {
  /** True if readers wait for prepared work, so that they cannot miss a commit that is late. */
  readonly blocksReaders: boolean;
  readonly decider?: DecidingBranch | undefined;
  readonly onePhase?: OnePhaseBranch | undefined;
  prepare(xid: string): void | Promise<void>;
  commit(xid: string): void | Promise<void>;
  /** See `RemoteBranch.delivered`. */
  delivered?(): Promise<unknown> | undefined;
  /**
   * Resolves with false if the branch had lost its locks.
   * @param xid undefined if prepare was not called.
   */
  abort(xid: string | undefined): Promise<boolean>;
  release?(): void | Promise<void>;
}

/** The dependencies of {@linkcode Attempt}. */
export interface AttemptSetup {
  readonly host: Host;
  readonly receivers: Iterable<OutboxReceiver>;
  isRegistered(participant: Participant): boolean;
  sessions(context: RemoteBranchContext): TransactionBodyContext["session"];
}

/** One attempt of a transaction. */
export class Attempt implements RemoteBranchContext {
  readonly id: string;
  readonly attempt: number;
  readonly deadline: () => number;
  /** The branches, by the names of their participants. */
  readonly branches: Map<string, Branch> = new Map();
  readonly sessions: Set<string> = new Set();
  readonly inFlight: Set<NestedCall> = new Set();
  /** Why the attempt cannot commit. The first reason counts. */
  failure: { readonly reason: unknown; readonly isRetryable: boolean } | undefined;
  /** True if a database could not prepare work that it could commit in one phase. */
  needsOnePhase = false;
  /** True if it was aborted because an older transaction waits for one of its databases. */
  isWounded = false;
  readonly #setup: AttemptSetup;
  readonly #controller = new AbortController();
  readonly #failed = Promise.withResolvers<never>();
  readonly #handles = new Map<Participant, Promise<unknown>>();
  readonly #calls = new BodyCalls();
  /** The session of the idempotency key, as `type/key`, and the name of its shard's branch. */
  #keySession: string | undefined;
  #keyBranch: string | undefined;
  #session: TransactionBodyContext["session"] | undefined;
  #outer: ParentCall | undefined;
  #phase: Phase = "running";
  #hasLoggedRefusal = false;

  constructor(setup: AttemptSetup, id: string, attempt: number, deadline: () => number) {
    this.#setup = setup;
    this.id = id;
    this.attempt = attempt;
    this.deadline = deadline;
    this.#failed.promise.catch(() => {});
  }

  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  /** True if it uses more than one shard or other participant. */
  get isDistributed(): boolean {
    const names = this.#handles.keys().map((it) => it.name);
    return new Set([...this.#bodyBranches(), ...names]).size > 1;
  }

  /** True if the transaction has an idempotency key. */
  get hasKey(): boolean {
    return this.#keySession !== undefined;
  }

  /** True if it waits for a session, a connection or a statement. */
  get isWaiting(): boolean {
    return this.#calls.size > 0;
  }

  readonly retry = (reason: unknown): void => this.#end(reason, true);

  readonly fail = (reason: unknown): void => this.#end(reason, false);

  checkActive(): void {
    if (this.failure !== undefined) throw this.failure.reason;
    if (this.#acceptsCalls) return;
    const message = `the body of transaction ${this.id} has already returned`;
    const remedy = "Await every call of a transaction inside its body.";
    const error = new MycnetError("closed", message, { remedy });
    this.reportRefusal(error);
    throw error;
  }

  /** Notes that a use of `tx` was refused, so that the rest does not commit unnoticed. */
  reportRefusal(error: unknown): void {
    if (this.#phase === "draining" || this.#phase === "preparing") this.fail(notAwaited(error));
    if (this.#phase !== "deciding" || this.#hasLoggedRefusal) return;
    this.#hasLoggedRefusal = true;
    this.#setup.host.log.error("A transaction was used after its decision", {
      transaction: this.id,
      ...requestFields(requestIdOf(this.#outer)),
      ...errorFields(error),
      remedy: "Await every call inside the body. This one had no effect, so check the data.",
    });
  }

  /** Returns true if the attempt may commit. A refused call no longer aborts it from here on. */
  startDecision(): boolean {
    if (this.failure !== undefined) return false;
    this.#phase = "deciding";
    return true;
  }

  track<T>(call: Promise<T>): Promise<T> {
    return this.#calls.track(call);
  }

  enlist(name: string, branch: RemoteBranch): void {
    this.branches.set(name, {
      blocksReaders: true,
      decider: branch.decider,
      prepare: (xid) => branch.prepare(xid),
      commit: (xid) => branch.commit(xid),
      delivered: () => branch.delivered(),
      abort: () => branch.abort(),
    });
  }

  /** After the commit, waits for the jobs and signals of its handlers, for half of the time left. */
  untilDelivered(): Promise<unknown> | undefined {
    const deliveries = [...this.branches.values()].flatMap((it) => it.delivered?.() ?? []);
    if (deliveries.length === 0) return undefined;
    const all = Promise.allSettled(deliveries);
    return raceTimeout<unknown>(this.#setup.host, this.deadline() / 2, all, () => {});
  }

  /** Returns the result of `work`, or throws as soon as the attempt fails. */
  race<T>(work: T): Promise<Awaited<T>> {
    return Promise.race([this.#failed.promise, work]);
  }

  /** True if this attempt, or a transaction in whose body it runs, has locked a session. */
  holds(session: string): boolean {
    return this.sessions.has(session) || this.#outer?.holds?.(session) === true;
  }

  chain(except?: string): readonly string[] {
    const outer = this.#outer?.sessions ?? [];
    const held = [...this.sessions].filter((it) => it !== except);
    if (this.#keySession !== undefined) held.unshift(this.#keySession);
    return held.length === 0 ? outer : [...outer, "transaction", ...held];
  }

  /** Returns the context for the calls to the idempotency key's session, outside the body. */
  keyContext(session: string, outer: ParentCall | undefined): RemoteBranchContext {
    const { id, attempt, deadline, signal, retry, inFlight } = this;
    this.#keySession = session;
    return {
      id,
      attempt,
      deadline,
      signal,
      retry,
      inFlight,
      sessions: new Set(),
      chain: () => outer?.sessions ?? [],
      checkActive: () => signal.throwIfAborted(),
      track: (call) => call,
      enlist: (name, branch) => this.enlist(this.#keyBranch = name, branch),
    };
  }

  /** Runs the body. Its calls inherit from `outer`, and fail on a key that the attempt holds. */
  async runBody<T>(
    body: (tx: TransactionBodyContext) => T,
    outer: ParentCall | undefined,
  ): Promise<Awaited<T>> {
    this.#outer = outer;
    const ambient = new BodyRun(this, outer);
    const rejections = watchRejections(ambient);
    try {
      const result = await runIn(ambient, () => body(this.#context()));
      this.#phase = "draining";
      await this.#calls.finish(this.#setup.host, () => this.#phase = "preparing");
      // The body may have handled one in its last turn.
      if (rejections.size > 0) await rejectionEventsFired(this.#setup.host);
      if (rejections.size > 0) throw notAwaited(rejections.values().next().value);
      return result;
    } catch (error) {
      this.#phase = "thrown";
      throw error;
    } finally {
      ambient.finished = true;
    }
  }

  get #acceptsCalls(): boolean {
    return this.#phase === "running" || this.#phase === "draining";
  }

  /** The key is locked before all else, so a wait for it is never part of a deadlock. */
  #bodyBranches(): string[] {
    return [...this.branches.keys()].filter((it) => it !== this.#keyBranch);
  }

  #context(): TransactionBodyContext {
    const { id, attempt, deadline, signal } = this;
    const session: TransactionBodyContext["session"] = (definition, key) => {
      try {
        this.#session ??= this.#setup.sessions(this);
        return this.#session(definition, key);
      } catch (error) {
        this.reportRefusal(error);
        throw error;
      }
    };
    let tables: AttemptTables | undefined;
    return {
      id,
      attempt,
      deadline,
      signal,
      session,
      table: (definition) => {
        tables ??= new AttemptTables(session, (it) => this.track(it));
        return tables.open(definition);
      },
      queue: (definition) => ({
        add: (input, options) => this.track(this.#add(definition, input, options)),
      }),
      workflow: (definition, id) =>
        runInTransaction(
          this.#setup.receivers,
          definition,
          id,
          (call) => this.track(this.#send(call)),
        ),
      use: (participant) => this.track(this.#use(participant)),
    };
  }

  async #add(
    definition: QueueDefinition,
    input: unknown,
    options?: JobOptions,
  ): Promise<{ id: string }> {
    this.checkActive();
    return await addJobInTransaction(
      this.#setup.receivers,
      this.#context(),
      definition,
      input,
      options,
    );
  }

  async #send(call: (tx: TransactionBodyContext) => Promise<void>): Promise<void> {
    this.checkActive();
    await call(this.#context());
  }

  async #use<Handle>(participant: Participant<Handle>): Promise<Handle> {
    this.checkActive();
    if (!this.#handles.has(participant)) {
      this.#checkNew(participant);
      this.#handles.set(participant, this.#begin(participant));
    }
    return await orAborted(this.#handles.get(participant)!, this.signal) as Handle;
  }

  #checkNew(participant: Participant): void {
    if (!this.#setup.isRegistered(participant)) {
      const message = `the participant "${participant?.name}" is not registered on this node`;
      throw new MycnetError("not_found", message, {
        remedy: "Call node.participant() at start-up, so that its prepared work is recovered.",
      });
    }
    const { participants } = transactionLimits;
    if (this.#handles.size >= participants) {
      throw new MycnetError("too_large", `a transaction can use ${participants} participants`, {
        remedy: "Split the work into several transactions.",
      });
    }
  }

  async #begin(participant: Participant): Promise<unknown> {
    const { name } = participant;
    // A wait for a pooled connection can be part of a deadlock that no participant sees.
    const holdsLocks = this.#bodyBranches().length > 0 || this.#handles.size > 0;
    const waitMs = beginTimeoutMs * this.attempt;
    const giveUp = () =>
      this.retry(new MycnetError("conflict", `"${name}" did not begin within ${waitMs} ms`));
    using _timer = holdsLocks ? this.#setup.host.after(waitMs, giveUp) : undefined;
    const branch = await participant.begin(this);
    if (this.failure !== undefined || !this.#acceptsCalls) await branch.release();
    this.checkActive();
    this.branches.set(name, {
      blocksReaders: false,
      receipt: branch.receipt,
      isRevertible: (branch as Receipted).isRevertible,
      onePhase: (branch as Pick<Branch, "onePhase">).onePhase,
      prepare: (xid) => branch.prepare(xid),
      commit: (xid) => participant.commit(xid),
      abort: async (xid) => {
        if (xid !== undefined) await participant.abort(xid);
        return true;
      },
      release: () => branch.release(),
    });
    return branch.handle;
  }

  #end(reason: unknown, isRetryable: boolean): void {
    if (this.failure !== undefined) return;
    this.failure = { reason, isRetryable };
    this.#failed.reject(reason);
    abortSafely(this.#controller, reason, (error) => {
      const fields = { ...requestFields(requestIdOf(this.#outer)), ...errorFields(error) };
      this.#setup.host.log.error("Abort listener of a transaction threw.", fields);
    });
    for (const call of [...this.inFlight]) call.cancel();
  }
}

/** A run of the body, as the parent of its calls. */
class BodyRun extends BackgroundCall {
  readonly #attempt: Attempt;

  constructor(attempt: Attempt, outer: ParentCall | undefined) {
    super(outer, attempt.deadline);
    this.retriesLeft = outer?.retriesLeft ?? Infinity;
    this.#attempt = attempt;
  }

  holds(session: string): boolean {
    return this.#attempt.holds(session);
  }

  get sessions(): readonly string[] | undefined {
    const sessions = this.#attempt.chain();
    return sessions.length === 0 ? undefined : sessions;
  }
}
