/** Runs transactions: their options, deadline and retries. */
import { transactionId } from "@mycnet/protocols/transactions";
import {
  abortedError,
  backOff,
  currentCall,
  Deadlines,
  keyProblem,
  MycnetError,
  onAbort,
  option,
  type OptionRules,
  orAborted,
  type ParentCall,
  parseDuration,
  raceTimeout,
  sessionLimits,
  statedReason,
  textOf,
  type TransactionBodyContext,
  transactionLimits,
  type TransactionOptions,
  validateStrictly,
  withoutCallContext,
} from "../../../core/mod.ts";
import { Attempt } from "./attempt.ts";
import { type CommitProtocol, TwoPhaseCommit } from "./commit.ts";
import { KeyedRun, type KeyedSetup, type KeysState } from "./keyed_run.ts";
import { onePhaseCommit } from "./one_phase_commit.ts";
import { ShardCommits } from "./shard_commits.ts";

const defaults = { timeoutMs: transactionLimits.defaultTimeoutMs, attempts: 20 };
const retries = { initial: 2, cap: 500 };
/** A database grants locks in the order of arrival, so an early retry would be wounded again. */
const woundedRetries = { initial: 200, cap: 2000 };
/** How long a stopping node waits for its transactions, in ms. */
const stopMs = 2000;

const optionRules: OptionRules<TransactionOptions> = {
  timeout: option.duration,
  attempts: {
    expected: "an integer from 1 to 1000",
    accepts: (it) => option.count.accepts(it) && Number(it) <= 1000,
  },
  signal: option.signal,
  idempotencyKey: {
    expected: `a string of 1 to ${sessionLimits.keyBytes} bytes of valid Unicode`,
    accepts: (it) => keyProblem(it) === undefined,
  },
};

type Body<T> = (tx: TransactionBodyContext) => T;

/** The state of one transaction across its attempts. */
interface Run {
  readonly outer: ParentCall | undefined;
  readonly deadline: () => number;
  /** Aborts at the timeout, or by the caller's signal. */
  readonly ended: AbortController;
  readonly keyed: KeyedRun | undefined;
  current?: Attempt;
  /** True once its sole participant has refused to prepare. */
  prefersOnePhase?: boolean;
}

/** The coordinator of the transactions that run on this node. */
export class Coordinator implements AsyncDisposable {
  readonly #setup: KeyedSetup;
  readonly #deadlines: Deadlines;
  readonly #runs = new Map<Run, Promise<unknown>>();
  readonly #activeIds = new Set<string>();
  readonly #keys: KeysState = {};
  readonly #shardCommits: ShardCommits;
  /** The end of the random part of all its ids. Unlike their time, it survives a clock jump. */
  #idSuffix: string | undefined;

  constructor(setup: KeyedSetup) {
    this.#setup = setup;
    this.#deadlines = new Deadlines(setup.host);
    this.#shardCommits = new ShardCommits(setup);
  }

  /** Checks whether this node is still working on an attempt. */
  isActive(id: string): boolean {
    return this.#activeIds.has(id);
  }

  /** Checks whether this coordinator has created an id, rather than one before a restart. */
  isOwn(id: string): boolean {
    return this.#idSuffix !== undefined && id.includes(`${this.#idSuffix}-`);
  }

  /** Runs a transaction. */
  async run<T>(body: Body<T>, options: TransactionOptions = {}): Promise<Awaited<T>> {
    const { host } = this.#setup;
    const outer = currentCall();
    const timeoutMs = Math.min(this.#admit(body, options), outer?.deadline() ?? Infinity);
    const untilMs = host.now() + timeoutMs;
    const deadline = () => Math.max(0, untilMs - host.now());
    const { signal, attempts = defaults.attempts, idempotencyKey: key } = options;
    const keyed = key === undefined ? undefined : new KeyedRun(this.#setup, this.#keys, key);
    const run: Run = { outer, deadline, ended: new AbortController(), keyed };
    using _deadline = this.#deadlines.add(timeoutMs, () => {
      const message = `the transaction was aborted after its timeout of ${Math.ceil(timeoutMs)} ms`;
      end(run, new MycnetError("deadline_exceeded", message));
    });
    using _signal = signal && onAbort(signal, () => end(run, abortedError(signal)));
    const nested = {
      cancel: () => end(run, new MycnetError("cancelled", "the transaction's caller has gone")),
    };
    outer?.adopt(nested);
    // The commit must not be cancelled with the call that started the transaction.
    const result = withoutCallContext(() => this.#retry(run, body, attempts));
    this.#runs.set(run, result);
    try {
      return await result;
    } catch (error) {
      throw keyed === undefined ? error : keyed.explain(error, run.current);
    } finally {
      this.#runs.delete(run);
      outer?.release(nested);
    }
  }

  /** Aborts the undecided transactions, and waits briefly for all to end. */
  async [Symbol.asyncDispose](): Promise<void> {
    for (const run of this.#runs.keys()) end(run, stopping());
    const { host, records } = this.#setup;
    if (this.#idSuffix !== undefined) {
      const ended = Promise.allSettled(this.#runs.values()).then(() =>
        Promise.all([records.flushed(), this.#shardCommits.flush()])
      );
      await raceTimeout<unknown>(host, stopMs, ended, () => {});
    }
    this.#deadlines[Symbol.dispose]();
    this.#shardCommits[Symbol.dispose]();
  }

  /** Checks that a transaction may start, and returns its timeout in ms. */
  #admit(body: unknown, options: TransactionOptions): number {
    if (typeof body !== "function") {
      throw new MycnetError("invalid_argument", "node.transaction: the body must be a function");
    }
    validateStrictly("node.transaction", options, optionRules);
    const timeoutMs = parseDuration(options.timeout ?? defaults.timeoutMs, "timeout");
    const { concurrent, timeoutMs: maxMs } = transactionLimits;
    if (timeoutMs > maxMs) {
      const message = `node.transaction: timeout is ${timeoutMs} ms, but the limit is ${maxMs} ms`;
      throw new MycnetError("invalid_argument", message);
    }
    if (this.#setup.signal.aborted) throw stopping();
    if (options.signal?.aborted) throw abortedError(options.signal);
    if (this.#runs.size >= concurrent) {
      throw new MycnetError(
        "overloaded",
        `this node is running ${concurrent} transactions already`,
      );
    }
    return timeoutMs;
  }

  async #retry<T>(run: Run, body: Body<T>, attempts: number): Promise<Awaited<T>> {
    const { host } = this.#setup;
    const startedAt = host.wallTime();
    const digits = host.id();
    const random = digits.slice(0, 11) + (this.#idSuffix ??= digits.slice(11, 16));
    for (let number = 1;; number++) {
      const id = transactionId(startedAt, random, number);
      const attempt = run.current = new Attempt(this.#setup, id, number, run.deadline);
      const runBody = () => attempt.runBody(body, run.outer);
      // The body starts in a microtask, so that it cannot end the run before it is registered.
      const result = Promise.resolve()
        .then(() => run.keyed?.run(attempt, run.outer, runBody) ?? runBody());
      this.#activeIds.add(id);
      try {
        if (await this.#commit(run, attempt, result)) return await result;
      } finally {
        this.#activeIds.delete(id);
      }
      const { reason, isRetryable } = attempt.failure!;
      const fallsBack = attempt.needsOnePhase && onePhaseCommit(host, attempt) !== undefined;
      if (fallsBack && number < attempts) run.prefersOnePhase = true;
      else if (!isRetryable) throw reason;
      if (number >= attempts) {
        const message = `the transaction was aborted in attempt ${number} of ${attempts}`;
        throw new MycnetError("transaction_aborted", `${message}: ${textOf(reason)}`, {
          cause: reason,
        });
      }
      // Two runs of one body never overlap.
      await orAborted(result.then(() => {}, () => {}), run.ended.signal);
      await backOff(
        host,
        attempt.isWounded ? woundedRetries : retries,
        number - 1,
        run.ended.signal,
      );
      run.ended.signal.throwIfAborted();
    }
  }

  /** Returns true after a commit, and false after a certain abort, with `attempt.failure` set. */
  async #commit(run: Run, attempt: Attempt, body: Promise<unknown>): Promise<boolean> {
    const { keyed, ended, prefersOnePhase } = run;
    const protocol = new TwoPhaseCommit(this.#setup, attempt);
    let steps: CommitProtocol = protocol;
    let hasBodyThrown = false;
    try {
      await attempt.race(body.catch((error) => {
        hasBodyThrown = attempt.failure === undefined;
        throw error;
      }));
      if (attempt.branches.size === 0) return attempt.startDecision();
      const onePhase = prefersOnePhase ? onePhaseCommit(this.#setup.host, attempt) : undefined;
      steps = onePhase ?? this.#shardCommits.of(attempt) ?? protocol;
      if (keyed?.found === undefined) await steps.prepare();
      this.#setup.host.mark?.("transaction.prepared");
    } catch (error) {
      attempt.fail(error);
    }
    if (keyed?.found !== undefined) {
      // A repeat has changed nothing, and only releases the key.
      await protocol.abort();
      await keyed.untilApplied(ended.signal);
      return true;
    }
    if (attempt.startDecision() && await steps.decide()) {
      this.#setup.host.mark?.("transaction.decided");
      await steps.commit();
      await attempt.untilDelivered();
      return true;
    }
    attempt.retry(new MycnetError("conflict", "recovery aborted the transaction"));
    const hasKilledHosts = statedReason(attempt.failure!.reason) === "process_lost";
    // A body that had lost a lock may have thrown because of inconsistent reads.
    if (!await protocol.abort() && hasBodyThrown && !hasKilledHosts) {
      attempt.failure = { reason: attempt.failure!.reason, isRetryable: true };
    }
    return false;
  }
}

function end({ ended, current }: Run, reason: MycnetError): void {
  ended.abort(reason);
  current?.fail(reason);
}

function stopping(): MycnetError {
  return new MycnetError(
    "closed",
    "the transaction was aborted: the node is stopping or reloading",
  );
}
