/**
 * Fetches the outcomes of one shard's jobs from one queue (plugins/data/shared/watched_jobs.ts).
 *
 * Requests follow each other, and each acknowledges the outcomes that the shard has committed. The
 * queue holds a request until a job ends (a long poll).
 *
 * Before a run lets a timeout win against a job, it must know that the job did not end earlier. It
 * then has the feed _catch up_: the long poll is cancelled, and requests are answered at once until
 * the queue has nothing left. If the queue is down, runs stop waiting for it after a while.
 *
 * Requests are numbered. If a run asks while request 7 is in flight, the target is 8, since 7 may
 * have been answered before the run's time. If 8 returns a full page and 9 the rest, the feed has
 * caught up, and 10 is a long poll again.
 */
import { backOff, Condition, onAbort, raceTimeout, textOf } from "../../../../core/mod.ts";
import type { OutcomePage } from "../../shared/watched_jobs.ts";
import { watchedJobsOf } from "../run/jobs.ts";
import type { TaskOwner } from "../run/task.ts";

/** How long runs wait for a queue that may have earlier outcomes, in ms. It outlasts a restart. */
const patienceMs = 15_000;
const retries = { initial: 200, cap: 5000, least: 0.5 };

/** One request after another, for as long as this node leads the shard. */
export class JobFeed {
  /** Set from the moment when runs stop waiting for the queue, until it answers again. */
  problem: string | undefined;
  readonly #owner: Pick<TaskOwner, "workflow" | "shard" | "store">;
  readonly #queue: string;
  readonly #apply: (page: OutcomePage) => void;
  readonly #answered = new Condition();
  /** The shard has the outcomes of all jobs that ended before this wall-clock time. */
  #knownUntil = -Infinity;
  /** The number of the latest request that was sent. */
  #lastSent = 0;
  /** The number of the latest request that left no outcome in the queue. */
  #lastEmptied = 0;
  /** The feed catches up until this request, or a later one, has emptied the queue. */
  #catchUpTarget = 1;
  /** Cancels the request in flight, if that is a long poll. */
  #longPoll: AbortController | undefined;
  /** The queue's _history_ at its last answer: an id that a restore changes. */
  #history: string | undefined;
  #lastFailure = "it does not answer";

  /** @param apply stores the outcomes of a page. */
  constructor(
    owner: Pick<TaskOwner, "workflow" | "shard" | "store">,
    queue: string,
    apply: (page: OutcomePage) => void,
  ) {
    this.#owner = owner;
    this.#queue = queue;
    this.#apply = apply;
    void this.#run();
  }

  /** True if a run must call {@linkcode catchUp} before it acts on something at this time. */
  needsCatchUp(time: number): boolean {
    const hasGivenUp = this.problem !== undefined;
    return time > this.#knownUntil && !hasGivenUp;
  }

  /** Fetches the outcomes of all jobs that have ended so far. It gives up after `patienceMs`. */
  async catchUp(): Promise<void> {
    const { shard, workflow } = this.#owner;
    const target = this.#startCatchingUp();
    const isDone = () => this.#lastEmptied >= target || this.problem !== undefined;
    const answered = this.#answered.until(isDone, shard.signal).catch(() => {});
    await raceTimeout(workflow.parts.host, patienceMs, answered, () => {
      this.giveUp(this.#lastFailure);
    });
  }

  /** Keeps runs from waiting for the queue until it answers again. */
  giveUp(reason: string): void {
    this.problem = reason;
    // A long poll would not show that the queue is back.
    this.#startCatchingUp();
    this.#answered.changed();
  }

  /** Returns the number of the next request. The one in flight was sent too early to count. */
  #startCatchingUp(): number {
    this.#catchUpTarget = this.#lastSent + 1;
    this.#longPoll?.abort();
    return this.#catchUpTarget;
  }

  async #run(): Promise<void> {
    const { shard, store, workflow: { parts: { host } } } = this.#owner;
    let acknowledged: string[] = [];
    let failures = 0;
    await host.barrier();
    while (!shard.signal.aborted) {
      const abort = new AbortController();
      using _stop = onAbort(shard.signal, () => abort.abort());
      try {
        const positions = await this.#fetch(acknowledged, abort);
        if (positions.length > 0) await store.committed();
        acknowledged = positions;
        failures = 0;
      } catch (error) {
        if (abort.signal.aborted) continue; // A catch-up has cancelled the long poll.
        this.#lastFailure = textOf(error);
        await backOff(host, retries, failures, abort.signal);
        failures++;
      }
    }
  }

  /** Applies the next page, and returns its positions. */
  async #fetch(acknowledged: readonly string[], abort: AbortController): Promise<string[]> {
    const { shard, store, workflow } = this.#owner;
    this.#lastSent++;
    const number = this.#lastSent;
    const sentAt = store.time;
    const isLongPoll = this.#lastEmptied >= this.#catchUpTarget;
    // The queue holds a request only if that names the queue's current history.
    const waitsIn = isLongPoll ? this.#history : undefined;
    this.#longPoll = isLongPoll ? abort : undefined;
    const request = { type: workflow.name, shard: shard.number, acknowledged, waitsIn };
    const page = await watchedJobsOf(workflow.parts).outcomes(this.#queue, request, abort.signal);
    this.#longPoll = undefined;
    shard.signal.throwIfAborted();
    this.#apply(page);
    this.problem = undefined;
    this.#history = page.history;
    if (!page.hasMore) {
      this.#knownUntil = sentAt;
      this.#lastEmptied = number;
      this.#answered.changed();
    }
    return page.outcomes.map(([position]) => position);
  }
}
