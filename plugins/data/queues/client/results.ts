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
const maxRequests = 64;
/** The longest delay that a timer supports. A longer timeout gets no timer. */
const maxTimerMs = 2 ** 31 - 1;
/** The pause after a failed long poll, in ms. */
const retryMs = 500;

interface Request {
  readonly abort: AbortController;
  /** The number of calls that still wait for its answer. */
  waiters: number;
}

interface Waiter extends PromiseWithResolvers<JobEnd> {
  readonly id: string;
  readonly sinceMs: number;
  /** The long poll that asks for its job now, if any. */
  request?: Request | undefined;
}

/** The calls of `result` for one queue. */
export class Results {
  readonly #connection: Connection;
  readonly #queue: string;
  readonly #waiters = new Set<Waiter>();
  /** The requests in flight, oldest first. */
  readonly #requests = new Set<Request>();
  #isSendDue = false;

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
    this.#connection.countResultWait(this.#queue, 1);
    void this.#pollSoon();
    try {
      return await waiter.promise;
    } finally {
      this.#removeWaiter(waiter);
    }
  }

  /** Also aborts its request, if no other waiter needs that. */
  #removeWaiter(waiter: Waiter): void {
    this.#waiters.delete(waiter);
    this.#connection.countResultWait(this.#queue, -1);
    const { request } = waiter;
    if (request === undefined) return;
    request.waiters--;
    if (request.waiters === 0) request.abort.abort();
  }

  /** Sends a long poll for the waiters that have none, and the next one when that has ended. */
  async #pollSoon(): Promise<void> {
    if (this.#isSendDue) return;
    const { host, signal: stopped } = this.#connection;
    this.#isSendDue = true;
    await host.barrier(); // Lets the calls of this turn of the event loop share the request.
    this.#isSendDue = false;
    if (this.#waiters.values().every((it) => it.request !== undefined)) return;
    const waiters = this.#collectWaiters();
    const request = { abort: new AbortController(), waiters: waiters.length };
    const { signal } = request.abort;
    for (const it of waiters) it.request = request;
    this.#requests.add(request);
    try {
      const ids = waiters.map((it) => it.id);
      // A session's handler may have added a job that has not reached the queue yet. So the primary
      // does not report a job as unknown while its wait is this fresh.
      const fresh = waiters.filter((it) => host.now() - it.sinceMs < arrivalMs).map((it) => it.id);
      const ends = await this.#connection.request(this.#queue, "wait", { ids, fresh }, { signal });
      resolveEnded(waiters, ends);
    } catch (error) {
      const isPermanent = hasTrait(error, "needsOperator");
      if (isPermanent) rejectRefused(waiters, error);
      else await host.sleep(retryMs, anySignal(signal, stopped)).catch(() => {});
    }
    this.#requests.delete(request);
    for (const it of waiters) if (it.request === request) it.request = undefined;
    if (stopped.aborted) {
      this.#waiters.forEach((it) => it.reject(new MycnetError("closed", "this node is stopping")));
      return;
    }
    // An aborted request has no waiters left: they have gone, or another request has taken them.
    if (!signal.aborted) void this.#pollSoon();
  }

  /**
   * Returns the waiters of the next request. At the limit, it also takes over those of the oldest.
   */
  #collectWaiters(): Waiter[] {
    const isAtLimit = this.#requests.size >= maxRequests;
    const oldest = isAtLimit ? this.#requests.values().next().value : undefined;
    oldest?.abort.abort();
    return [...this.#waiters].filter((it) => it.request === undefined || it.request === oldest);
  }
}

function resolveEnded(waiters: readonly Waiter[], ends: readonly JobEnd[]): void {
  const byId = new Map(ends.map((it) => [it.id, it]));
  for (const { id, resolve } of waiters) {
    const end = byId.get(id);
    if (end !== undefined) resolve(end);
  }
}

/** Fails all waiters of a request, or only those of one job if the policy has refused just that. */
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
