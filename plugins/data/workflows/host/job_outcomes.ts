/**
 * Gives the outcomes of jobs to the runs of one shard, so that a run need not stay in memory to
 * wait.
 *
 * A step registers with its job's queue, and attaches a _tag_ that names the step. A feed
 * (job_feed.ts) fetches the outcomes with their tags, and each is stored in its step as a `reply`.
 *
 * A restore of the queue or of this shard may lose a registration. So each queue has an epoch,
 * which changes then, and a step registers again in each epoch (sweep.ts).
 */
import { withoutCallContext } from "../../../../core/mod.ts";
import type { JobOutcome, OutcomePage } from "../../shared/watched_jobs.ts";
import type { RunRecord, StepRecord } from "../state/records.ts";
import { parseJobTag, replyOfJob } from "../run/jobs.ts";
import type { JobWatch, TaskOwner } from "../run/task.ts";
import { JobFeed } from "./job_feed.ts";
import type { WatchedQueue } from "../state/store.ts";

/** The runs of a shard. */
export interface WaitingRuns extends Pick<TaskOwner, "workflow" | "shard" | "store"> {
  find(id: string): RunRecord | undefined;
  /** Returns the record of a step itself, not a copy, so that the caller may change it. */
  findStep(run: RunRecord, index: number): StepRecord | undefined;
  notify(run: RunRecord): void;
  startSweep(): void;
}

/** The queues whose jobs the runs of one shard wait for. */
export class JobOutcomes implements JobWatch {
  readonly #runs: WaitingRuns;
  readonly #queues: Map<string, WatchedQueue>;
  readonly #feeds = new Map<string, JobFeed>();

  constructor(runs: WaitingRuns) {
    this.#runs = runs;
    this.#queues = runs.store.watchedQueues();
    for (const queue of this.#queues.keys()) this.#startFeed(queue);
  }

  /** Returns a queue's current epoch. The first call starts to watch the queue. */
  epochOf(queue: string): string {
    if (!this.#queues.has(queue)) this.#save(queue, { epoch: this.#newEpoch() });
    if (!this.#feeds.has(queue)) this.#startFeed(queue);
    return this.#queues.get(queue)!.epoch;
  }

  /** True if a step has registered with its queue in the current epoch. */
  isWatched({ target, watchEpoch }: StepRecord): boolean {
    if (target === undefined || watchEpoch === undefined) return false;
    return watchEpoch === this.#queues.get(target.name)?.epoch;
  }

  feedOf(queue: string): JobFeed {
    return this.#feeds.get(queue) ?? this.#startFeed(queue);
  }

  /** Starts to fetch a queue's outcomes. The feed outlives the call that first needs it. */
  #startFeed(queue: string): JobFeed {
    const handlePage = (page: OutcomePage): void => this.#handlePage(queue, page);
    const feed = withoutCallContext(() => new JobFeed(this.#runs, queue, handlePage));
    this.#feeds.set(queue, feed);
    return feed;
  }

  #handlePage(queue: string, page: OutcomePage): void {
    const { store, shard } = this.#runs;
    if (store.refusal !== undefined) throw store.refusal;
    // Each side's history is an id that a restore changes.
    const history = `${shard.history} ${page.history}`;
    const known = this.#queues.get(queue)!;
    // The first answer only tells the histories of the epoch. A later change means a restore.
    if (known.history === undefined) this.#save(queue, { ...known, history });
    else if (known.history !== history) this.#startEpoch(queue, history);
    for (const [_position, outcome] of page.outcomes) this.#deliver(queue, outcome);
  }

  #startEpoch(queue: string, history: string): void {
    this.#runs.startSweep();
    this.#save(queue, { history, epoch: this.#newEpoch() });
  }

  /** Gives an outcome to the step that its tag names, if that still waits for it. */
  #deliver(queue: string, outcome: JobOutcome): void {
    const runs = this.#runs;
    const { store } = runs;
    const tag = parseJobTag(outcome.tag);
    if (tag === undefined) return;
    const run = runs.find(tag.id);
    if (run === undefined) return;
    const step = runs.findStep(run, tag.index);
    if (step?.target?.id !== outcome.id || step.target.name !== queue) return;
    const isWaiting = step.endedAt === undefined && !step.isStuck && step.reply === undefined;
    if (!isWaiting) return;
    // An outcome from before a retry must not fail the step again.
    if (tag.retries !== (step.retries ?? 0)) return;
    store.atomically(() => {
      step.reply = replyOfJob(queue, outcome, store.time);
      store.saveStep(run, step);
      runs.notify(run);
    });
  }

  #save(queue: string, watched: WatchedQueue): void {
    this.#queues.set(queue, watched);
    this.#runs.store.saveWatchedQueue(queue, watched);
  }

  #newEpoch(): string {
    return this.#runs.workflow.parts.host.id().slice(0, 8);
  }
}
