/** The requests that a host holds until it has news. */
import type { CallContext } from "../../../core/contracts/services.ts";
import type { Host } from "../../../core/kernel/host.ts";
import { type Deadline, Deadlines } from "../../../core/kit/time.ts";
import { onAbort } from "../../../core/kit/timeout.ts";
import { ChurnSet } from "../collections/churn_set.ts";

/** The time that an answer gets to be committed and reach its caller, in ms. */
const answerMs = 2000;
/** The longest time for which a draining node holds a request, in ms. */
const drainingMs = 400;

/** One held request. A class, because each run has one, and a `DisposableStack` is slow to create. */
class Hold implements Disposable {
  readonly expire: () => void;
  readonly #all: ChurnSet<Hold>;
  readonly #deadline: Deadline;
  readonly #listener: Disposable;

  constructor(all: ChurnSet<Hold>, expire: () => void, deadline: Deadline, signal: AbortSignal) {
    this.expire = expire;
    this.#all = all;
    this.#deadline = deadline;
    this.#listener = onAbort(signal, expire);
    all.add(this);
  }

  [Symbol.dispose](): void {
    this.#all.delete(this);
    this.#deadline.cancel();
    this.#listener[Symbol.dispose]();
  }
}

/** The time limits of one node's held requests. */
export class HeldCalls implements Disposable {
  readonly #deadlines: Deadlines;
  readonly #holds = new ChurnSet<Hold>();
  #maxMs = Infinity;

  constructor(host: Host) {
    this.#deadlines = new Deadlines(host);
  }

  /** True once this node drains. */
  get isDraining(): boolean {
    return this.#maxMs !== Infinity;
  }

  /** Calls `expire` after `ms`, before the call's deadline, or when its caller has gone. */
  hold(context: CallContext, ms: number, expire: () => void): Disposable {
    const deadlineMs = context.signal.aborted ? 0 : context.deadline();
    const leftMs = Math.max(deadlineMs / 2, deadlineMs - answerMs);
    const deadline = this.#deadlines.add(Math.min(ms, leftMs, this.#maxMs), expire);
    return new Hold(this.#holds, expire, deadline, context.signal);
  }

  /** Ends all long waits, because a drain waits for the calls in flight. */
  drain(): void {
    this.#maxMs = drainingMs;
    for (const { expire } of this.#holds) expire();
  }

  /** Ends all waits, and the timer that outlasts them, which would keep the process alive. */
  [Symbol.dispose](): void {
    this.drain();
    this.#deadlines[Symbol.dispose]();
  }
}
