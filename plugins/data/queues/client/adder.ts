/**
 * Group commit for `add`: one request is in flight, and the jobs added meanwhile share the next.
 *
 * Each add has its own deadline and signal. A request lasts as long as one of its adds waits.
 *
 * An add is _waiting_ until `#takeBatch` takes it, and then _open_ in the request until it is
 * answered or given up. Its error says which it was, because only an open add may have been stored.
 */
import { type AddedJob, CallError, type Deadline, onAbort, textOf } from "../../../../core/mod.ts";
import { ChurnSet } from "../../../shared/collections/churn_set.ts";
import { BatchSize, type NewJob, type QueueSettings } from "../../shared/jobs.ts";
import { RecentDurations } from "../../../shared/calls/recent_durations.ts";
import { workRefused } from "../../../shared/node/refused_work.ts";
import type { Connection } from "../requests/connection.ts";
import { queueFull, refusedPart } from "../requests/wire.ts";

/** The most memory for the adds that wait for their turn, in bytes. */
const maxWaitingBytes = 1024 * 1024 * 1024;
/** The memory that a waiting job takes beside its input, in bytes. */
const jobBytes = 1024;
/**
 * An add whose deadline is this close to its request's does not time out by itself, in ms. It gets
 * the request's error, which says more about the cause.
 */
const sameDeadlineMs = 100;

/**
 * One call of `add`. It is a class because V8 may allocate an object literal in the old generation
 * (pretenuring), where it is costly to collect.
 */
class Add {
  readonly answer: PromiseWithResolvers<AddedJob[]> = Promise.withResolvers();
  readonly jobs: readonly NewJob[];
  readonly bytes: number;
  readonly sinceMs: number;
  readonly untilMs: number;
  readonly deadline: Deadline;

  constructor(
    jobs: readonly NewJob[],
    bytes: number,
    sinceMs: number,
    timeoutMs: number,
    deadline: Deadline,
  ) {
    this.jobs = jobs;
    this.bytes = bytes;
    this.sinceMs = sinceMs;
    this.untilMs = sinceMs + timeoutMs;
    this.deadline = deadline;
  }
}

/** The request that is in flight. */
interface Request {
  /** The adds that still wait for its answer. */
  readonly open: Set<Add>;
  readonly abort: AbortController;
}

/** Adds jobs to one queue, in the order of the calls. */
export class Adder {
  readonly #connection: Connection;
  readonly #queue: string;
  readonly #settings: QueueSettings;
  /** The adds that are not sent yet, oldest first. */
  readonly #waiting = new ChurnSet<Add>();
  /** How long recent requests took. See `#isTooLate`. */
  readonly #durations = new RecentDurations();
  #waitingBytes = 0;
  #request: Request | undefined;
  /** True while `#sendAll` runs, also between its requests. */
  #isSending = false;
  /** Why the latest request failed, if it did. */
  #problem: string | undefined;

  constructor(connection: Connection, queue: string, settings: QueueSettings) {
    this.#connection = connection;
    this.#queue = queue;
    this.#settings = settings;
  }

  /** Adds all of these jobs, or none. */
  async add(jobs: readonly NewJob[], timeoutMs: number, signal?: AbortSignal): Promise<AddedJob[]> {
    if (signal?.aborted) throw this.#aborted(signal, false);
    if (jobs.length === 0) return [];
    const { host, deadlines } = this.#connection;
    const bytes = this.#checkSize(jobs);
    const deadline = deadlines.add(timeoutMs, () => {
      this.#giveUp(add, (isSent) => this.#timedOut(timeoutMs, isSent));
    });
    const add = new Add(jobs, bytes, host.now(), timeoutMs, deadline);
    const listener = signal && onAbort(signal, () => {
      this.#giveUp(add, (isSent) => this.#aborted(signal, isSent));
    });
    this.#waiting.add(add);
    this.#waitingBytes += add.bytes;
    if (!this.#isSending) this.#connection.finishBeforeStop(this.#sendAll());
    try {
      return await add.answer.promise;
    } finally {
      add.deadline.cancel();
      listener?.[Symbol.dispose]();
    }
  }

  /** Returns the memory that jobs take while they wait. @throws `too_large`, `overloaded`. */
  #checkSize(jobs: readonly NewJob[]): number {
    new BatchSize().add(jobs);
    const bytes = jobs.reduce((sum, it) => sum + it.input.length + jobBytes, 0);
    if (this.#waitingBytes + bytes <= maxWaitingBytes) return bytes;
    const message = `too many jobs of this node wait to be added to "${this.#queue}"`;
    throw new CallError("overloaded", message, { remedy: "Await earlier adds first." });
  }

  async #sendAll(): Promise<void> {
    using _stop = onAbort(this.#connection.signal, () => this.#failWaiting());
    this.#isSending = true;
    await null; // Lets the caller's loop add more.
    while (this.#waiting.size > 0) {
      let batch: readonly Add[] = this.#takeBatch();
      while (batch.length > 0) batch = await this.#send(batch);
      // Lets the callers of this batch add their next jobs, so that those share the next request.
      await this.#connection.host.barrier();
    }
    this.#isSending = false;
  }

  #failWaiting(): void {
    const message = `this node stopped or reloaded before a job was added to "${this.#queue}"`;
    const error = new CallError("closed", message);
    for (const add of this.#waiting) this.#giveUp(add, () => error);
  }

  /** Takes the oldest adds that fit in one request, and fails those that are too late. */
  #takeBatch(): Add[] {
    const size = new BatchSize();
    const batch: Add[] = [];
    const nowMs = this.#connection.host.now();
    for (const add of this.#waiting) {
      if (this.#isTooLate(add, nowMs)) {
        this.#giveUp(add, () => this.#overloaded());
        continue;
      }
      const fits = size.tryAdd(add.jobs);
      if (!fits) break;
      this.#stopWaiting(add);
      batch.push(add);
    }
    return batch;
  }

  /**
   * True if an add is unlikely to be answered in time, and should be shed. Otherwise, under
   * overload, each add would be sent just before its deadline, and time out although its jobs are
   * stored.
   */
  #isTooLate({ sinceMs, untilMs }: Add, nowMs: number): boolean {
    const waitedMs = nowMs - sinceMs;
    const leftMs = untilMs - nowMs;
    const hasHalfItsTime = leftMs >= waitedMs;
    if (hasHalfItsTime) return false;
    const isLikelyInTime = this.#durations.admit("add", leftMs, nowMs, waitedMs);
    return !isLikelyInTime;
  }

  /** Sends a batch and settles its adds. Returns those to send again, and never rejects. */
  async #send(batch: readonly Add[]): Promise<readonly Add[]> {
    const untilMs = shareLatestDeadline(batch);
    const request = { open: new Set(batch), abort: new AbortController() };
    const { signal } = request.abort;
    const sinceMs = this.#connection.host.now();
    const timeout = Math.max(1, Math.ceil(untilMs - sinceMs));
    const input = { settings: this.#settings, groups: batch.map((it) => it.jobs) };
    this.#request = request;
    try {
      // The adds have waited here already, and one refusal would fail them all.
      const options = { signal, timeout, priority: "high" } as const;
      const results = await this.#connection.request(this.#queue, "add", input, options);
      this.#problem = undefined;
      this.#durations.record("add", sinceMs, this.#connection.host.now());
      this.#answerAdds(batch, results);
      return [];
    } catch (error) {
      if (!signal.aborted) this.#problem = textOf(error);
      return rejectAdds(batch, request.open, error);
    } finally {
      this.#request = undefined;
    }
  }

  /** @param results has null for an add for whose jobs the queue has no room. */
  #answerAdds(batch: readonly Add[], results: readonly (AddedJob[] | null)[]): void {
    for (const [position, add] of batch.entries()) {
      const added = results[position];
      if (added === null) add.answer.reject(queueFull(this.#queue));
      else add.answer.resolve(added);
    }
  }

  /** Fails one add, and aborts the request in flight if no other add waits for it. */
  #giveUp(add: Add, errorOf: (isSent: boolean) => unknown): void {
    const request = this.#request;
    const isSent = request?.open.delete(add) ?? false;
    if (!isSent) this.#stopWaiting(add);
    add.answer.reject(errorOf(isSent));
    if (request?.open.size === 0) request.abort.abort();
  }

  #stopWaiting(add: Add): void {
    const wasWaiting = this.#waiting.delete(add);
    if (wasWaiting) this.#waitingBytes -= add.bytes;
  }

  #timedOut(timeoutMs: number, isSent: boolean): CallError {
    const phase = isSent ? "got no answer" : "waited behind earlier adds";
    const cause = this.#problem === undefined ? "" : `; before it, ${this.#problem}`;
    const message = `add() of the queue "${this.#queue}" ${phase} for ${timeoutMs} ms${cause}`;
    const remedy = isSent
      ? "The job may exist. Repeat the add with the same id."
      : "Nothing was added. Repeat the add, or raise its timeout.";
    return new CallError("deadline_exceeded", message, {
      ...isSent && { mayHaveRun: true },
      remedy,
    });
  }

  #overloaded(): CallError {
    this.#connection.host.emit(workRefused, `jobs of the queue ${this.#queue}`);
    const message = `add() of the queue "${this.#queue}" waited too long behind earlier adds`;
    const remedy = "Nothing was added. Add jobs more slowly, or raise the timeout.";
    return new CallError("overloaded", message, { remedy });
  }

  #aborted(signal: AbortSignal, isSent: boolean): CallError {
    const message = `add() of the queue "${this.#queue}" was aborted by the caller's signal`;
    return new CallError("aborted", message, {
      ...isSent && { mayHaveRun: true },
      cause: signal.reason,
    });
  }
}

/**
 * Returns the deadline of a batch's request, which is the latest of its adds. Only the adds with a
 * clearly earlier deadline still time out by themselves.
 */
function shareLatestDeadline(batch: readonly Add[]): number {
  const untilMs = Math.max(...batch.map((it) => it.untilMs));
  for (const add of batch) {
    if (untilMs - add.untilMs < sameDeadlineMs) add.deadline.cancel();
  }
  return untilMs;
}

/**
 * Rejects the adds of a failed request. If the policy has refused one add, only that one fails. The
 * other open adds were not stored either, and are returned to be sent again.
 */
function rejectAdds(batch: readonly Add[], open: ReadonlySet<Add>, error: unknown): Add[] {
  const { group } = refusedPart(error);
  const refused = group === undefined ? undefined : batch[group];
  if (refused === undefined) {
    for (const add of batch) add.answer.reject(error);
    return [];
  }
  refused.answer.reject(error);
  return [...open].filter((it) => it !== refused);
}
