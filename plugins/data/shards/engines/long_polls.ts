/**
 * The time limits of long polls: requests that a host answers only when it has news, such as a job
 * for a worker or the result of a run.
 *
 * A poll must be answered before its caller's deadline, or the caller takes the silence for a
 * failure. It must also end early in a drain, which waits for all calls in flight.
 */
import {
  type Deadline,
  Deadlines,
  type Host,
  type NestedCall,
  type ParentCall,
  type SessionCallContext,
} from "../../../../core/mod.ts";
import { ChurnSet } from "../../../shared/collections/churn_set.ts";

/** The time that an answer gets to be committed and reach its caller, in ms. */
const answerMs = 2000;
/** The longest time for which a draining node holds a request, in ms. */
const drainingMs = 400;

/**
 * One long poll. It registers as a nested call to be cancelled, since a signal is slow to create.
 */
class Hold implements NestedCall, Disposable {
  readonly cancel: () => void;
  readonly #all: ChurnSet<Hold>;
  readonly #deadline: Deadline;
  readonly #call: ParentCall;

  constructor(all: ChurnSet<Hold>, expire: () => void, deadline: Deadline, call: ParentCall) {
    this.cancel = expire;
    this.#all = all;
    this.#deadline = deadline;
    this.#call = call;
    all.add(this);
  }

  [Symbol.dispose](): void {
    this.#all.delete(this);
    this.#deadline.cancel();
    this.#call.release(this);
  }
}

/** The time limits of one node's long polls. */
export class LongPolls implements Disposable {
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

  /**
   * Calls `expire` after `ms`, or earlier if the call's deadline is near or its caller has gone.
   */
  hold(context: SessionCallContext, ms: number, expire: () => void): Disposable {
    const deadlineMs = context.isAborted ? 0 : context.deadline();
    const leftMs = Math.max(deadlineMs / 2, deadlineMs - answerMs);
    const deadline = this.#deadlines.add(Math.min(ms, leftMs, this.#maxMs), expire);
    const hold = new Hold(this.#holds, expire, deadline, context.ambient);
    // Adopting into an aborted call would expire the hold before it is returned. Its deadline is 0.
    if (!context.isAborted) context.ambient.adopt(hold);
    return hold;
  }

  /** Ends all long waits, because a drain waits for the calls in flight. */
  drain(): void {
    this.#maxMs = drainingMs;
    for (const hold of this.#holds) hold.cancel();
  }

  /** Ends all waits, and stops their shared timer, which would keep the process alive. */
  [Symbol.dispose](): void {
    this.drain();
    this.#deadlines[Symbol.dispose]();
  }
}
