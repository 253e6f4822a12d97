/**
 * Waits for the jobs of one queue to finish, without a request for each job.
 *
 * The calls of `result` that start together share one long poll. The primary answers it when any of
 * its jobs has ended, and the remaining calls then join the next long poll.
 */
import { abortedError, anySignal, hasTrait, MycnetError, onAbort } from "../../../../core/mod.ts";
import type { Connection } from "../requests/connection.ts";
import { arrivalMs, type JobEnd, maxAwaited, refusedPart } from "../requests/wire.ts";

/** Beyond this many long polls, the oldest is merged into the next. */
const maxPolls = 64;
/** The longest delay that a timer supports. A longer timeout gets no timer. */
const maxTimerMs = 2 ** 31 - 1;
/** The pause after a failed long poll, in ms. */
const retryMs = 500;

interface Poll {
  readonly abort: AbortController;
  /** The number of calls that still wait for its answer. */
  waiterCount: number;
}

interface Waiter extends PromiseWithResolvers<JobEnd> {
  readonly id: string;
  readonly sinceMs: number;
  /** The long poll that asks for its job now, if any. */
  poll?: Poll | undefined;
}

/** The calls of `result` for one queue. */
export class Results {
  readonly #connection: Connection;
  readonly #queue: string;
  readonly #waiters = new Set<Waiter>();
  /** The long polls in flight, oldest first. */
  readonly #polls = new Set<Poll>();
  #isPollDue = false;

  constructor(connection: Connection, queue: string) {
    this.#connection = connection;
    this.#queue = queue;
  }

  /** Resolves when a job has finished or turns out not to exist, through any outage. */
  async wait(id: string, timeoutMs: number, signal: AbortSignal | undefined): Promise<JobEnd> {
    const { host } = this.#connection;
    if (signal?.aborted) throw abortedError(signal);
    if (this.#waiters.size >= maxAwaited) {
      throw new MycnetError(
        "overloaded",
        `this node already waits for ${maxAwaited} jobs of "${this.#queue}"`,
      );
    }
    const waiter: Waiter = { id, sinceMs: host.now(), ...Promise.withResolvers() };
    using _abort = signal && onAbort(signal, () => waiter.reject(abortedError(signal)));
    using _timer = timeoutMs > maxTimerMs
      ? undefined
      : host.after(timeoutMs, () => waiter.reject(timeoutError(id, timeoutMs)));
    this.#waiters.add(waiter);
    using _awaited = this.#connection.awaitedQueues.add(this.#queue);
    void this.#pollSoon();
    try {
      return await waiter.promise;
    } finally {
      this.#removeWaiter(waiter);
    }
  }

  /** Also aborts its long poll, if no other waiter needs that. */
  #removeWaiter(waiter: Waiter): void {
    this.#waiters.delete(waiter);
    const { poll } = waiter;
    if (poll === undefined) return;
    poll.waiterCount--;
    if (poll.waiterCount === 0) poll.abort.abort();
  }

  /** After this turn of the event loop, starts one long poll for all waiters that have none. */
  async #pollSoon(): Promise<void> {
    if (this.#isPollDue) return;
    this.#isPollDue = true;
    await this.#connection.host.barrier();
    this.#isPollDue = false;
    if (this.#waiters.values().every((it) => it.poll !== undefined)) return;
    const merged = this.#polls.size >= maxPolls ? this.#polls.values().next().value : undefined;
    merged?.abort.abort();
    void this.#runPoll([...this.#waiters].filter((it) => !it.poll || it.poll === merged));
  }

  /** Asks for these waiters' jobs, and settles those that have ended. The others poll again. */
  async #runPoll(waiters: readonly Waiter[]): Promise<void> {
    const { host, signal: stopped } = this.#connection;
    const poll = { abort: new AbortController(), waiterCount: waiters.length };
    const { signal } = poll.abort;
    for (const it of waiters) it.poll = poll;
    this.#polls.add(poll);
    try {
      resolveEnded(waiters, await this.#requestEnds(waiters, signal));
    } catch (error) {
      const isPermanent = hasTrait(error, "needsOperator");
      if (isPermanent) rejectRefused(waiters, error);
      else await host.sleep(retryMs, anySignal(signal, stopped)).catch(() => {});
    }
    this.#polls.delete(poll);
    for (const it of waiters) if (it.poll === poll) it.poll = undefined;
    if (stopped.aborted) {
      this.#waiters.forEach((it) => it.reject(new MycnetError("closed", "this node is stopping")));
      return;
    }
    // An aborted poll has no waiters left: they have gone, or were merged into another poll.
    if (!signal.aborted) void this.#pollSoon();
  }

  #requestEnds(waiters: readonly Waiter[], signal: AbortSignal): Promise<readonly JobEnd[]> {
    const { host } = this.#connection;
    const ids = waiters.map((it) => it.id);
    // A session's handler may have added a job that has not reached the queue yet. So the primary
    // does not report a job as unknown while its wait is this fresh.
    const fresh = waiters.filter((it) => host.now() - it.sinceMs < arrivalMs).map((it) => it.id);
    return this.#connection.request(this.#queue, "wait", { ids, fresh }, { signal });
  }
}

function resolveEnded(waiters: readonly Waiter[], ends: readonly JobEnd[]): void {
  const byId = new Map(ends.map((it) => [it.id, it]));
  for (const { id, resolve } of waiters) {
    const end = byId.get(id);
    if (end !== undefined) resolve(end);
  }
}

/** Fails all waiters of a poll, or only those of one job if the policy has refused just that. */
function rejectRefused(waiters: readonly Waiter[], error: unknown): void {
  const { id } = refusedPart(error);
  for (const waiter of waiters) {
    if (id === undefined || waiter.id === id) waiter.reject(error);
  }
}

function timeoutError(id: string, timeoutMs: number): MycnetError {
  const message = `the job ${JSON.stringify(id)} has not finished within ${timeoutMs} ms`;
  return new MycnetError("deadline_exceeded", message, {
    remedy: "It is not cancelled. Wait again.",
  });
}
