/**
 * The coordinator's side of `tx.session`.
 *
 * A branch sends the body's calls to its shard one at a time, and later the steps of two-phase
 * commit as _control_ calls (wire.ts). shard_participant.ts is the other side.
 *
 * Until a branch is prepared, it exists only in the memory of one term. Each call's header tells
 * the primary what this side has seen, so that it notices a lost branch. The body then runs again.
 * One branch may be the decider: its shard commits its changes and stores the transaction's outcome
 * in one step.
 *
 * The file reads in the order of a call: `transactionalSessions` builds `tx.session`, `callBranch`
 * finds or starts the shard's branch, and `ShardBranch` sends the call. The transactions plugin
 * drives the commit through `prepare`, `decide`, `commit`, `abort` and `forget`.
 */
import type { Priority } from "@mycnet/protocols/frame";
import {
  anySignal,
  BackgroundCall,
  bindSession,
  CallError,
  type CallOptions,
  checkSessionType,
  codeOf,
  currentCall,
  type DecidingBranch,
  defaultTimeoutMs,
  type Host,
  type KeyedClient,
  MycnetError,
  type NestedCall,
  orAborted,
  type ParentCall,
  parseDuration,
  partsOf,
  raceTimeout,
  type RemoteBranch,
  type RemoteBranchContext,
  type ReplicationLog,
  runIn,
  type Services,
  type SessionAddress,
  type SessionDefinition,
  storedKeyOf,
  textOf,
  type TransactionBodyContext,
  transactionLimits,
  withoutCallContext,
} from "../../../../core/mod.ts";
import type { ProgramClientOptions } from "../../../../core/node/program.ts";
import { placementKey, placementOf } from "../../../shared/shards/placement.ts";
import {
  awaitsDelivery,
  checkDurable,
  type Control,
  type ControlAnswer,
  controlMethod,
  formatHeader,
  isAborted,
  isBranchLost,
  lineageOf,
  participantName,
  termId,
  termOf,
  withControlMethod,
} from "./wire.ts";

/** How often a branch's first call is repeated because the shard has a new term. */
const maxRestarts = 3;
/** The timeout of the abort that is tried after an unconfirmed decision, in ms. */
const abortMs = 1000;
/**
 * The share of the transaction's time that it may wait for a type's placement. It ends just before
 * the transaction's own timeout, so that the error names the type.
 */
const placementWaitShare = 0.99;
/** A call with a shorter timeout still waits this long for a placement, as after a start, in ms. */
const minPlacementWaitMs = 5000;
/**
 * The priority once a transaction holds locks, so that an overloaded host refuses new ones first.
 */
const lockHolderPriority: Priority = "high";
/** The xid of a control call that needs none. */
const noXid = "";
/** Asks for a client whose methods take the session's address as a third argument. */
const keyed: ProgramClientOptions = { keyed: true };

/** The dependencies of `tx.session`. */
export interface BranchDependencies {
  readonly host: Host;
  readonly services: Services;
  readonly log: ReplicationLog;
}

/** A call that the transaction's body makes. */
interface BodyCall {
  readonly definition: SessionDefinition;
  readonly client: KeyedClient;
  readonly method: string;
  readonly key: string;
  readonly input: unknown;
  readonly options: CallOptions | undefined;
}

/** A session as one attempt calls it. */
interface Target extends SessionAddress {
  readonly context: RemoteBranchContext;
  /** The attempt's branches so far, by participant name. */
  readonly branches: Map<string, ShardBranch>;
}

/** Returns the function that creates `tx.session` for an attempt. */
export function transactionalSessions(
  dependencies: BranchDependencies,
): (context: RemoteBranchContext) => TransactionBodyContext["session"] {
  const clients = new WeakMap<SessionDefinition, KeyedClient>();
  /** Returns a type's transactional methods, built once. Their third argument is a `Target`. */
  const clientOf = (definition: SessionDefinition): KeyedClient => {
    const known = clients.get(definition);
    if (known !== undefined) return known;
    checkSessionType("tx.session", definition);
    checkDurable(definition);
    const client = dependencies.services.client(
      withControlMethod(definition),
      keyed,
    ) as KeyedClient;
    const methods: Record<string, KeyedClient[string]> = {};
    for (const method of Object.keys(definition.methods)) {
      if (method === "subscribe") continue;
      methods[method] = (input, options, target) => {
        const { key, context } = target as Target;
        const call = { definition, client, method, key, input, options };
        return context.track(callBranch(dependencies, target as Target, call));
      };
    }
    clients.set(definition, methods);
    return methods;
  };
  return (context) => {
    const branches = new Map<string, ShardBranch>();
    return (definition, key) => {
      const target: Target = { key, context, branches };
      return bindSession(clientOf(definition), target) as never;
    };
  };
}

/** Runs a call of the body on its shard's branch, which it starts if it is the first. */
async function callBranch(
  dependencies: BranchDependencies,
  { context, branches }: Target,
  call: BodyCall,
): Promise<unknown> {
  const { definition, options } = call;
  const key = storedKeyOf(call.key);
  const parent = admitCall(context, `${definition.name}/${key}`, options);
  const routes = dependencies.log.routes(definition.name);
  const placedBy = placementKey(placementOf(definition), key);
  const shard = routes.shardOf(placedBy) ?? await awaitShard(dependencies, context, call, placedBy);
  context.checkActive();
  const name = participantName(definition.name, shard);
  let branch = branches.get(name);
  if (branch === undefined) {
    const term = routes.term(shard);
    branch = new ShardBranch(context, call, parent, term && termId(term));
    branches.set(name, branch);
    context.enlist(name, branch);
  }
  const holdsLocks = branches.values().some((it) => it.hasSucceeded);
  return await branch.enqueue(holdsLocks ? asLockHolder(call, parent) : call, parent);
}

/** Raises a call's priority to `lockHolderPriority`, if it has the normal one. */
function asLockHolder(call: BodyCall, parent: ParentCall): BodyCall {
  if ((call.options?.priority ?? parent.priority) !== "normal") return call;
  return { ...call, options: { ...call.options, priority: lockHolderPriority } };
}

/**
 * Checks a call against the transaction's limits and for cycles, adds its session to those of the
 * attempt, and returns its parent call.
 */
function admitCall(
  context: RemoteBranchContext,
  session: string,
  options: CallOptions | undefined,
): ParentCall {
  context.checkActive();
  if (options?.idempotencyKey !== undefined) {
    throw new CallError("invalid_argument", "idempotencyKey does not apply inside a transaction", {
      remedy: "Keep the ids of finished requests in the session's state.",
    });
  }
  const { keys } = transactionLimits;
  if (context.sessions.size >= keys && !context.sessions.has(session)) {
    const message = `${session} exceeds the limit of ${keys} keys per transaction`;
    throw new CallError("too_large", message, {
      remedy: "Split the work into several transactions.",
    });
  }
  const sessions = context.chain(session);
  if (sessions.includes(session)) {
    const path = [...sessions, session].join(" -> ");
    throw new CallError("too_deep", `the call returns to a session that waits for it: ${path}`, {
      remedy: "Transactions do not nest. Pass tx to the inner code, or run it afterwards.",
    });
  }
  context.sessions.add(session);
  return new AttemptCall(context, sessions);
}

/**
 * The parent of a call in a transaction. It has the attempt's deadline, and is cancelled with it.
 */
class AttemptCall extends BackgroundCall {
  readonly sessions: readonly string[] | undefined;
  readonly #context: RemoteBranchContext;

  constructor(context: RemoteBranchContext, sessions: readonly string[]) {
    super(currentCall(), context.deadline);
    this.sessions = sessions.length === 0 ? undefined : sessions;
    this.#context = context;
  }

  override adopt(nested: NestedCall): void {
    if (this.#context.signal.aborted) nested.cancel();
    else this.#context.inFlight?.add(nested);
  }

  override release(nested: NestedCall): void {
    this.#context.inFlight?.delete(nested);
  }
}

/** Returns the timeout that a call or its method sets, if any. */
function timeoutOf({ definition, method, options }: BodyCall): CallOptions["timeout"] {
  return options?.timeout ?? definition.methods[method].timeout;
}

/** Waits until this node knows how many shards a type has, for as long as the call may take. */
async function awaitShard(
  { host, log }: BranchDependencies,
  context: RemoteBranchContext,
  call: BodyCall,
  key: string,
): Promise<number> {
  const maxMs = context.deadline() * placementWaitShare;
  const callMs = parseDuration(timeoutOf(call) ?? maxMs, "timeout");
  const timeoutMs = Math.max(callMs, minPlacementWaitMs);
  const { name } = call.definition;
  const routes = log.routes(name);
  const known = Promise.withResolvers<number>();
  using _watch = routes.onChange(() => {
    const shard = routes.shardOf(key);
    if (shard !== undefined) known.resolve(shard);
  });
  const signal = anySignal(context.signal, call.options?.signal);
  const waiting = orAborted(known.promise, signal).catch(() => {
    context.checkActive();
    throw new CallError("aborted", "aborted by the caller's signal", { cause: signal.reason });
  });
  return await raceTimeout(host, Math.min(timeoutMs, maxMs), waiting, () => {
    const message = `no node is known to host ${name} (${routes.describe(undefined)})`;
    throw new CallError("unavailable", message);
  });
}

/** An attempt's calls to one shard. */
class ShardBranch implements RemoteBranch, DecidingBranch {
  readonly #context: RemoteBranchContext;
  /** The branch's first call. Its key routes the control calls to the shard. */
  readonly #firstCall: BodyCall;
  /** The first call's metadata. Control calls carry it too, to pass the same middleware. */
  readonly #metadata: ParentCall["metadata"];
  /** Settles when all calls so far have ended. */
  #allCallsEnded: Promise<unknown> | undefined;
  /** The number of the latest call, from 1. */
  #latestNumber = 0;
  /** The number of the last call that may have run, or 0. */
  #lastRunNumber = 0;
  /** How many calls have succeeded. */
  #successCount = 0;
  /** The only term in which the branch may start. Without one, it cannot be the decider. */
  #boundTerm: string | undefined;
  /** The rows that the branch's commit adds to the shard's outbox. */
  #outboxRows: readonly string[] = [];
  /** The `commit` call. The deciding shard has none. */
  #committing: Promise<void> | undefined;

  /** @param term the shard's term as this node knows it, if it does. */
  constructor(
    context: RemoteBranchContext,
    first: BodyCall,
    parent: ParentCall,
    term: string | undefined,
  ) {
    this.#context = context;
    this.#firstCall = first;
    this.#metadata = { ...parent.metadata, ...first.options?.metadata, [awaitsDelivery]: "1" };
    this.#boundTerm = term;
  }

  get decider(): DecidingBranch | undefined {
    return this.#boundTerm === undefined ? undefined : this;
  }

  get lineage(): string {
    return lineageOf(this.#boundTerm!);
  }

  get hasSucceeded(): boolean {
    return this.#successCount > 0;
  }

  /** Sends a call of the body, once the branch's earlier calls have ended. */
  enqueue(call: BodyCall, parent: ParentCall): Promise<unknown> {
    const send = () => this.#sendBodyCall(call, parent);
    this.#allCallsEnded = this.#allCallsEnded === undefined
      ? send()
      : this.#allCallsEnded.then(send, send);
    return this.#allCallsEnded;
  }

  async prepare(xid: string): Promise<void> {
    try {
      await this.#sendCommitStep(["prepare", xid], this.#timeLeftMs);
    } catch (error) {
      if (isBranchLost(error) || codeOf(error) === "link_lost") this.#context.retry(error);
      throw error;
    }
  }

  commit(xid: string): Promise<void> {
    this.#committing = this.#sendCommitStep(["commit", xid], defaultTimeoutMs);
    return this.#committing;
  }

  /**
   * Resolves once the messages that the branch has sent are delivered. Undefined if it has none.
   */
  delivered(): Promise<unknown> | undefined {
    if (this.#outboxRows.length === 0) return undefined;
    const control: Control = ["await", noXid, this.#outboxRows as string[]];
    return Promise.resolve(this.#committing)
      .then(() => this.#sendControl(control, this.#timeLeftMs));
  }

  /** Returns false if the branch had already lost its locks. */
  async abort(): Promise<boolean> {
    return await this.#sendControl(["abort", noXid], defaultTimeoutMs) === true;
  }

  async decide(xid: string, others: readonly string[], timeoutMs: number): Promise<void> {
    try {
      await this.#sendCommitStep(["decide", xid, others as string[]], timeoutMs);
    } catch (error) {
      if (isBranchLost(error)) this.#context.retry(error);
      if (isAborted(error)) throw error;
      // The outcome is unknown. But if an abort still finds the branch, it has not committed.
      const foundBranch = await this.#sendControl(["abort", noXid], abortMs).catch(() => false);
      if (foundBranch === true) throw error;
      const message = `its deciding shard did not confirm the commit (${textOf(error)})`;
      throw new MycnetError("transaction_unknown", message, { cause: error });
    }
  }

  async forget(ids: readonly string[]): Promise<void> {
    await this.#sendControl(["forget", noXid, ids as string[]], defaultTimeoutMs);
  }

  /** The rest of the attempt's time, as a timeout, which must be positive. */
  get #timeLeftMs(): number {
    return Math.max(1, this.#context.deadline());
  }

  async #sendBodyCall(call: BodyCall, parent: ParentCall, restarts = 0): Promise<unknown> {
    const { client, method, key, input } = call;
    this.#latestNumber++;
    const number = this.#latestNumber;
    // The wait for the lock is part of the call, so by default it may last the whole transaction.
    const timeout = timeoutOf(call) ?? this.#timeLeftMs;
    const options = call.options === undefined ? { timeout } : { ...call.options, timeout };
    try {
      const address = { key, transaction: this.#header() };
      const result = await runIn(parent, () => client[method](input, options, address));
      this.#lastRunNumber = number;
      this.#successCount++;
      return result;
    } catch (error) {
      // A shard in another term refuses the call, and names that term. If no call has run yet, the
      // body has seen nothing of the earlier term, so only this call is repeated.
      const newTerm = termOf(error);
      const hasRunAnyCall = this.#lastRunNumber > 0;
      if (newTerm !== undefined && !hasRunAnyCall && restarts < maxRestarts) {
        this.#boundTerm = newTerm;
        return await this.#sendBodyCall(call, parent, restarts + 1);
      }
      if (partsOf(error, "mayHaveRun").mayHaveRun === true) this.#lastRunNumber = number;
      // `retry` makes the whole body run again, even if it catches this error.
      if (isBranchLost(error)) this.#context.retry(error);
      throw error;
    }
  }

  /**
   * Sends a step of the commit, and checks its answer: middleware may hide a failure behind a
   * fallback.
   */
  async #sendCommitStep(control: Control, timeout: number): Promise<void> {
    const answer = await this.#sendControl(control, timeout);
    if (answer === true) return;
    if (Array.isArray(answer) && answer.length > 0) {
      this.#outboxRows = answer;
      return;
    }
    const [verb] = control;
    const message = `a middleware replaced the answer to the transaction's ${verb}`;
    const remedy = `Let the results and errors of the method ${controlMethod} pass unchanged.`;
    throw new CallError("internal", message, { remedy });
  }

  #sendControl(control: Control, timeout: number): Promise<ControlAnswer> {
    const { client, key } = this.#firstCall;
    const priority = this.hasSucceeded ? lockHolderPriority : "normal";
    const options = { timeout, priority, metadata: this.#metadata };
    const address = { key, transaction: this.#header() };
    return withoutCallContext(() =>
      client[controlMethod](control, options, address) as Promise<ControlAnswer>
    );
  }

  #header(): string {
    return formatHeader({
      id: this.#context.id,
      leftMs: this.#context.deadline(),
      number: this.#latestNumber,
      previous: this.#lastRunNumber,
      succeeded: this.#successCount,
      term: this.#boundTerm,
    });
  }
}
