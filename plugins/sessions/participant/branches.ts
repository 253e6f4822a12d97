/** The coordinator's side of `tx.session`: one branch for each shard that a transaction calls. */
import { textOf } from "@mycnet/protocols/text";
import type { LogRoutes, ReplicationLog } from "../../../core/contracts/replication_log.ts";
import type { CallOptions, Services } from "../../../core/contracts/services.ts";
import type { SessionDefinition } from "../../../core/contracts/sessions.ts";
import {
  type DecidingBranch,
  type RemoteBranch,
  type RemoteBranchContext,
  type TransactionContext,
  transactionLimits,
} from "../../../core/contracts/transactions.ts";
import { codeOf, MycnetError, partsOf } from "../../../core/kernel/errors.ts";
import { type Host, raceTimeout } from "../../../core/kernel/host.ts";
import {
  backgroundCall,
  currentCall,
  type ParentCall,
  runIn,
  withoutCallContext,
} from "../../../core/kit/call_context.ts";
import { CallError } from "../../../core/kit/failure.ts";
import { bindSession, checkSessionType, type KeyedClient } from "../../../core/kit/session_call.ts";
import { defaultTimeoutMs } from "../../../core/kit/time.ts";
import { anySignal } from "../../../core/kit/timeout.ts";
import type { ProgramClientOptions } from "../../../core/node/program.ts";
import {
  checkDurable,
  type Control,
  controlMethod,
  decisionsFormat,
  formatHeader,
  isAborted,
  isBranchLost,
  lineageOf,
  participantName,
  termId,
  termOf,
  withControlMethod,
} from "./wire.ts";

/** How often a branch's first call follows a change of the shard's term. */
const maxRestarts = 3;
/** How long the abort may take that follows an unconfirmed decision, in ms. */
const abortMs = 1000;
const keyed: ProgramClientOptions = { keyed: true };

/** The dependencies of `tx.session`. */
export interface BranchDependencies {
  readonly host: Host;
  readonly services: Services;
  readonly log: ReplicationLog;
}

/** A call of the body. */
interface BodyCall {
  readonly definition: SessionDefinition;
  readonly client: KeyedClient;
  readonly method: string;
  readonly key: string;
  readonly input: unknown;
  readonly options: CallOptions | undefined;
  readonly ambient: ParentCall;
}

/** Returns the function that creates `tx.session` for an attempt. */
export function transactionalSessions(
  dependencies: BranchDependencies,
): (context: RemoteBranchContext) => TransactionContext["session"] {
  const clients = new WeakMap<SessionDefinition, KeyedClient>();
  const clientOf = (definition: SessionDefinition): KeyedClient => {
    let client = clients.get(definition);
    if (client !== undefined) return client;
    checkSessionType("tx.session", definition);
    checkDurable(definition);
    client = dependencies.services.client(withControlMethod(definition), keyed) as KeyedClient;
    clients.set(definition, client);
    return client;
  };
  return (context) => {
    const branches = new Map<string, ShardBranch>();
    return (definition, key) => {
      const client = clientOf(definition);
      const methods: Record<string, KeyedClient[string]> = {};
      for (const method of Object.keys(definition.methods)) {
        if (method === "subscribe") continue;
        const run = async (input: unknown, options: CallOptions | undefined) => {
          const ambient = admit(context, `${definition.name}/${key}`, options);
          const routes = dependencies.log.routes(definition.name);
          const shard = routes.shardOf(key) ??
            await shardOf(dependencies.host, routes, definition, key);
          context.checkActive();
          const call = { definition, client, method, key, input, options, ambient };
          const name = participantName(definition.name, shard);
          if (!branches.has(name)) {
            const term = (routes.format ?? 0) >= decisionsFormat ? routes.term?.(shard) : undefined;
            branches.set(name, new ShardBranch(context, call, term && termId(term)));
            context.enlist(name, branches.get(name)!);
          }
          return await branches.get(name)!.call(call);
        };
        methods[method] = (input, options) => context.track(run(input, options));
      }
      return bindSession(methods, { key }) as never;
    };
  };
}

/** Counts a call's key towards the limit, and returns the ambient call to make it in. */
function admit(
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
    throw new CallError(
      "too_large",
      `${session} exceeds the limit of ${keys} keys per transaction`,
      {
        remedy: "Split the work into several transactions.",
      },
    );
  }
  const sessions = context.chain(session);
  if (sessions.includes(session)) {
    const path = [...sessions, session].join(" -> ");
    throw new CallError("too_deep", `the call returns to a session that waits for it: ${path}`, {
      remedy: "Transactions do not nest. Pass tx to the inner code, or run it afterwards.",
    });
  }
  context.sessions.add(session);
  return { ...backgroundCall(currentCall()), sessions, deadline: context.deadline };
}

/** Waits until this node knows how many shards a type has. */
async function shardOf(
  host: Host,
  routes: LogRoutes,
  { name }: SessionDefinition,
  key: string,
): Promise<number> {
  const known = Promise.withResolvers<number>();
  using _watch = routes.onChange(() => {
    const shard = routes.shardOf(key);
    if (shard !== undefined) known.resolve(shard);
  });
  return await raceTimeout(host, defaultTimeoutMs, known.promise, () => {
    const message = `no node is known to host ${name} (${routes.describe(undefined)})`;
    throw new CallError("unavailable", message);
  });
}

/** An attempt's calls to one shard. */
class ShardBranch implements RemoteBranch, DecidingBranch {
  readonly #context: RemoteBranchContext;
  /** Its key routes the control calls, and its metadata takes them through middleware. */
  readonly #first: BodyCall;
  /** Settles when all calls so far have ended. */
  #queue: Promise<unknown> | undefined;
  #number = 0;
  #previous = 0;
  #succeeded = 0;
  #term: string | undefined;

  /** @param term the shard's term as this node knows it, or undefined in an older format. */
  constructor(context: RemoteBranchContext, first: BodyCall, term: string | undefined) {
    this.#context = context;
    this.#first = first;
    this.#term = term;
  }

  get decider(): DecidingBranch | undefined {
    return this.#term === undefined ? undefined : this;
  }

  get lineage(): string {
    return lineageOf(this.#term!);
  }

  get hasSucceeded(): boolean {
    return this.#succeeded > 0;
  }

  call(call: BodyCall): Promise<unknown> {
    const result = this.#queue?.then(() => this.#send(call)) ?? this.#send(call);
    this.#queue = result.catch(() => {});
    return result;
  }

  async prepare(xid: string): Promise<void> {
    await this.#queue;
    try {
      this.#context.signal.throwIfAborted();
      await this.#control(["prepare", xid], Math.max(1, this.#context.deadline()));
    } catch (error) {
      if (isBranchLost(error) || codeOf(error) === "link_lost") this.#context.retry(error);
      throw error;
    }
  }

  async commit(xid: string): Promise<void> {
    await this.#control(["commit", xid], defaultTimeoutMs);
  }

  abort(): Promise<boolean> {
    return this.#control(["abort", ""], defaultTimeoutMs);
  }

  async decide(xid: string, others: readonly string[], timeoutMs: number): Promise<void> {
    try {
      if (await this.#control(["decide", xid, others as string[]], timeoutMs) === true) return;
      throw new CallError("internal", "a middleware replaced the answer to the commit");
    } catch (error) {
      if (isBranchLost(error)) this.#context.retry(error);
      // A branch that is still there to be aborted has not committed.
      const abort = () => this.#control(["abort", ""], abortMs).catch(() => false);
      if (isAborted(error) || await abort() === true) throw error;
      const message = `its deciding shard did not confirm the commit (${textOf(error)})`;
      throw new MycnetError("transaction_unknown", message, { cause: error });
    }
  }

  async forget(ids: readonly string[]): Promise<void> {
    await this.#control(["forget", "", ids as string[]], defaultTimeoutMs);
  }

  async #send(call: BodyCall, restarts = 0): Promise<unknown> {
    const { definition, client, method, key, input, options } = call;
    const context = this.#context;
    const number = ++this.#number;
    // The wait for the lock is part of the call, so by default it may last the whole transaction.
    const timeout = options?.timeout ?? definition.methods[method].timeout ??
      Math.max(1, context.deadline());
    const own = { ...options, timeout, signal: anySignal(context.signal, options?.signal) };
    try {
      const session = { key, transaction: this.#header() };
      const result = await runIn(call.ambient, () => client[method](input, own, session));
      this.#previous = number;
      this.#succeeded++;
      return result;
    } catch (error) {
      // The body has seen nothing of the earlier term, so it need not run again.
      if (termOf(error) !== undefined && this.#previous === 0 && restarts < maxRestarts) {
        this.#term = termOf(error);
        return await this.#send(call, restarts + 1);
      }
      if (partsOf(error, "mayHaveRun").mayHaveRun === true) this.#previous = number;
      if (isBranchLost(error)) context.retry(error);
      throw error;
    }
  }

  #control(control: Control, timeout: number): Promise<boolean> {
    const { client, key, options, ambient } = this.#first;
    const own = { timeout, metadata: { ...ambient.metadata, ...options?.metadata } };
    const session = { key, transaction: this.#header() };
    return withoutCallContext(() =>
      client[controlMethod](control, own, session) as Promise<boolean>
    );
  }

  #header(): string {
    return formatHeader({
      id: this.#context.id,
      leftMs: this.#context.deadline(),
      number: this.#number,
      previous: this.#previous,
      succeeded: this.#succeeded,
      term: this.#term,
    });
  }
}
