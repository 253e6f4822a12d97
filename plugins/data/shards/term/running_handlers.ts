/**
 * Tracks the handlers that run on a shard's primary. It aborts them at their deadline,
 * or when the term ends.
 *
 * A planned move of the shard would abort them too, so it waits for a moment without any. A busy
 * shard might never have one, so while a move is pending:
 * - New asynchronous handlers wait briefly, to let the running ones finish.
 * - If a slow handler is running, a brief wait is useless, and new handlers start as usual.
 * - If the move is urgent, handlers that are likely to be slow wait as long as their deadlines
 *   allow.
 *
 * _Repeatable_ work, which the next primary can simply run again, never waits that long. It also
 * delays a move only briefly if other work needs that move.
 *
 * The log calls `postpone` to ask whether a move must wait. A handler's runner calls `hold` before
 * it starts, and then `limit` or `track`.
 */
import {
  type CallContext,
  CallError,
  type Deadlines,
  type Host,
  type PendingMove,
} from "../../../../core/mod.ts";
import { ChurnSet } from "../../../shared/collections/churn_set.ts";

/** The longest time for which a handler may hold its key, whatever its deadline, in ms. */
const maxHandlerMs = 10 * 60_000;
/** A handler that has run for this long is slow, in ms. It is also the limit of a brief wait. */
const slowMs = 2000;
/** A move that the log has not asked about for this long is no longer pending, in ms. */
const pendingMs = 1000;
/**
 * How long repeatable work may postpone a move that other work needs, in ms. A stop allows the
 * same.
 */
const graceMs = 5000;
/** With each run, this share of `Work.recentMs` remains, so that one slow run is forgotten. */
const recentDecay = 0.9;

/** A kind of handler: a method, or an engine's own work. */
export interface Work {
  readonly readOnly: boolean;
  /** True if it has no caller, and the next primary runs it again when it is given up. */
  readonly isRepeatable?: boolean;
  /** True for a method that every table has. Like a read, it may be given up and sent again. */
  readonly isStandard?: boolean;
  /** Undefined until the handler first returns. False once it has returned a promise. */
  isSynchronous: boolean | undefined;
  /** How long its slowest recent run took, in ms. */
  recentMs: number;
}

/** One run of a handler. */
interface Run extends Pick<CallContext, "service" | "deadline"> {
  abort(reason: unknown): void;
}

/**
 * A running handler. It is a class because an object literal with a symbol key is slow to create.
 */
class Running implements Disposable {
  readonly method: Work;
  readonly sinceMs: number;
  readonly giveUp: (error: unknown) => void;
  readonly #ended: (running: Running) => void;

  constructor(
    method: Work,
    sinceMs: number,
    giveUp: (error: unknown) => void,
    ended: (running: Running) => void,
  ) {
    this.method = method;
    this.sinceMs = sinceMs;
    this.giveUp = giveUp;
    this.#ended = ended;
  }

  [Symbol.dispose](): void {
    this.#ended(this);
  }
}

/** The running handlers of one term. */
export class RunningHandlers {
  readonly #host: Pick<Host, "now">;
  readonly #deadlines: Deadlines;
  /** Handlers that may change a session, the oldest first. */
  readonly #writers = new ChurnSet<Running>();
  /** Read-only and standard methods, which may run twice and so do not delay a move. */
  readonly #harmless = new ChurnSet<Running>();
  /** For each handler that waits for the move, the function that lets it start. */
  readonly #waiters = new Set<() => void>();
  #pending: { readonly move: PendingMove; readonly askedMs: number } | undefined;

  constructor(host: Pick<Host, "now">, deadlines: Deadlines) {
    this.#host = host;
    this.#deadlines = deadlines;
  }

  /**
   * Waits for a handler, but no longer than its deadline or the term.
   * @param method the kind of handler.
   * @param work the promise that this run has returned.
   */
  async limit<T>(key: string, method: Work, run: Run, work: Promise<T>): Promise<T> {
    const { promise, resolve, reject } = Promise.withResolvers<T>();
    const giveUp = (error: unknown): void => {
      reject(error);
      run.abort(error);
    };
    using _deadline = this.#deadlines.add(Math.min(run.deadline(), maxHandlerMs), () => {
      const message = `the handler of ${run.service}/${key} did not return before its deadline`;
      giveUp(new CallError("deadline_exceeded", message));
    });
    using _running = this.track(method, giveUp);
    work.then(resolve, reject);
    return await promise;
  }

  /** Counts a handler as running until disposed. */
  track(method: Work, giveUp: (error: unknown) => void): Disposable {
    const running = new Running(method, this.#host.now(), giveUp, this.#ended);
    if (method.readOnly || method.isStandard) this.#harmless.add(running);
    else this.#writers.add(running);
    return running;
  }

  readonly #ended = (running: Running): void => {
    const { method, sinceMs } = running;
    if (method.readOnly || method.isStandard) this.#harmless.delete(running);
    else this.#writers.delete(running);
    method.recentMs = Math.max(recentDecay * method.recentMs, this.#host.now() - sinceMs);
    if (this.#writers.size === 0) this.#pendingMove?.retry();
  };

  /** True while a move is pending. */
  get isMoving(): boolean {
    return this.#pendingMove !== undefined;
  }

  /** Returns true if a move must wait for handlers. The log asks repeatedly while it is pending. */
  postpone(move: PendingMove): boolean {
    this.#pending = { move, askedMs: this.#host.now() };
    // `awaitedMs` is how long other work has waited for this move.
    const neededForMs = move.awaitedMs ?? 0;
    if (neededForMs < graceMs) return this.#writers.size > 0;
    return [...this.#writers].some((it) => !it.method.isRepeatable);
  }

  /** Lets the waiting handlers start, because the shard stays here. */
  cancelMove(): void {
    this.#pending = undefined;
    for (const release of this.#waiters) release();
  }

  /**
   * Returns a promise if a handler should wait for a pending move before it starts. The wait takes
   * at most half of its spare time, so that it can still run here or on the next primary.
   */
  hold(method: Work, deadlineMs: number): Promise<void> | undefined {
    const wait = this.#chooseWait(method);
    if (wait === "none") return undefined;
    const spareMs = deadlineMs - method.recentMs;
    const waitMs = Math.min(wait === "long" ? maxHandlerMs : slowMs, spareMs / 2);
    if (waitMs <= 0) return undefined;
    const untilMs = this.#host.now() + waitMs;
    return new Promise((resolve) => {
      const release = (): void => {
        deadline.cancel();
        this.#waiters.delete(release);
        resolve();
      };
      // Nothing reports that a move has lapsed, so a long wait polls for that.
      const recheck = (): void => {
        const leftMs = untilMs - this.#host.now();
        const hasLostUrgency = wait === "long" && !this.#pendingMove?.isUrgent;
        if (leftMs <= 0 || hasLostUrgency) return release();
        deadline = this.#deadlines.add(Math.min(leftMs, pendingMs), recheck);
      };
      let deadline = this.#deadlines.add(Math.min(waitMs, pendingMs), recheck);
      this.#waiters.add(release);
    });
  }

  /** Chooses how a new handler waits for a move, by the rules at the top of this file. */
  #chooseWait(method: Work): "none" | "brief" | "long" {
    const move = this.#pendingMove;
    if (move === undefined || method.isSynchronous) return "none";
    const [oldest] = this.#writers;
    const isBehindSlow = oldest !== undefined && this.#host.now() - oldest.sinceMs >= slowMs;
    const isLikelySlow = method.recentMs >= slowMs || (isBehindSlow && oldest.method === method);
    // Another slow handler would only delay an urgent move, or be given up.
    if (move.isUrgent && isLikelySlow && !method.isRepeatable) return "long";
    return isBehindSlow ? "none" : "brief";
  }

  /** Gives up all handlers and releases those that wait, once the shard takes no more work. */
  close(reason: () => unknown): void {
    this.#pending = undefined;
    for (const running of [...this.#writers, ...this.#harmless]) running.giveUp(reason());
    for (const release of this.#waiters) release();
  }

  /** The pending move, unless the log has stopped asking about it. */
  get #pendingMove(): PendingMove | undefined {
    const pending = this.#pending;
    if (pending === undefined) return undefined;
    if (this.#host.now() - pending.askedMs < pendingMs) return pending.move;
    this.#pending = undefined;
    return undefined;
  }
}
