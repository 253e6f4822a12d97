/**
 * The long polls of `result`, on a queue's primary.
 *
 * A `wait` request lists many jobs, and is answered as soon as one has ended. Its node then sends
 * the rest again, so the jobs that were found unfinished are cached, and are not read each time.
 */
import type { SessionCallContext } from "../../../../core/mod.ts";
import { isFinished } from "../state/jobs.ts";
import { failureReasonOf } from "../state/outcome.ts";
import { stateOf } from "../state/place.ts";
import type { Queue } from "../state/queue.ts";
import { type JobEnd, longPollMs, messageBytes } from "../requests/wire.ts";
import type { LongPolls } from "../../shards/engines/long_polls.ts";

/** How long a request waits if one of its jobs is unknown, but may still be on its way, in ms. */
const absentMs = 1000;
/** The size at which the cache of unfinished jobs is emptied. */
const maxRemembered = 50_000;

interface Waiter extends PromiseWithResolvers<JobEnd[]> {
  readonly ids: ReadonlySet<string>;
}

/** The open `wait` requests. */
export class Waiters {
  readonly #longPolls: LongPolls;
  readonly #waiters = new Set<Waiter>();
  /** Jobs that were found unfinished, so that each later request need not read them again. */
  readonly #unfinished = new Set<string>();

  constructor(longPolls: LongPolls) {
    this.#longPolls = longPolls;
  }

  get isEmpty(): boolean {
    return this.#waiters.size === 0;
  }

  /** Returns the ids whose jobs a request must read. */
  idsToRead(ids: readonly string[]): string[] {
    return ids.filter((it) => !this.#unfinished.has(it));
  }

  /**
   * Resolves as soon as one of the jobs has ended or does not exist, or else empty after a while.
   * @param fresh the ids of the jobs that may still be in a session's outbox.
   * @param store appends the queue's changes to the log.
   */
  async wait(
    queue: Queue,
    ids: readonly string[],
    fresh: ReadonlySet<string>,
    context: SessionCallContext,
    store: () => void,
  ): Promise<JobEnd[]> {
    const found = this.#endsOf(queue, this.idsToRead(ids));
    // `#endsOf` may have made a failure final, which must be stored before the caller hears of it.
    if (queue.jobs.table.bufferedBytes > 0) store();
    // An unknown job has no state. That is an answer too, unless the job may still arrive.
    const ends = found.filter(({ id, state }) => state !== undefined || !fresh.has(id));
    if (ends.length > 0) return ends;
    const waiter: Waiter = { ids: new Set(ids), ...Promise.withResolvers() };
    const awaitsArrival = found.length > 0;
    const holdMs = awaitsArrival ? absentMs : longPollMs;
    using _hold = this.#longPolls.hold(context, holdMs, () => waiter.resolve([]));
    this.#waiters.add(waiter);
    return await waiter.promise.finally(() => this.#waiters.delete(waiter));
  }

  /** Returns a function that answers the requests for these jobs. Call it after the next flush. */
  prepareAnswers(queue: Queue, finished: readonly string[]): () => void {
    for (const id of finished) this.#unfinished.delete(id);
    const answers = new Map<Waiter, JobEnd[]>();
    for (const waiter of this.#waiters) {
      const own = finished.filter((it) => waiter.ids.has(it));
      if (own.length > 0) answers.set(waiter, this.#endsOf(queue, own));
    }
    return () => answers.forEach((ends, waiter) => waiter.resolve(ends));
  }

  close(reason: unknown): void {
    for (const { reject } of this.#waiters) reject(reason);
  }

  /**
   * Returns the ends of the finished and the unknown jobs, as far as one message has room. It also
   * caches the unfinished ones, and makes the failures that it reports final.
   */
  #endsOf(queue: Queue, ids: readonly string[]): JobEnd[] {
    const ends: JobEnd[] = [];
    if (this.#unfinished.size > maxRemembered) this.#unfinished.clear();
    let bytes = 0;
    for (const id of ids) {
      if (bytes >= messageBytes) break;
      const job = queue.jobs.get(id);
      if (job === undefined) {
        ends.push({ id });
        continue;
      }
      if (!isFinished(job)) {
        this.#unfinished.add(id);
        continue;
      }
      if (job.lostAttempts !== undefined) {
        // A worker that was declared lost could still complete this failed job. The caller acts on
        // the failure, so that must no longer happen.
        job.lostAttempts = undefined;
        queue.jobs.save(job);
      }
      const reason = failureReasonOf(job);
      ends.push({ id, state: stateOf(job), result: job.result, reason });
      bytes += id.length + (job.result?.length ?? 0) + (reason?.length ?? 0);
    }
    return ends;
  }
}
