/**
 * Gives the outcomes of jobs to the runs of one shard, which wait for them outside memory.
 *
 * After a restore or a loss of data on either side, a job may have forgotten its watcher, or a run
 * an outcome. The queue then gets a new _epoch_, and each step of an earlier one asks again.
 */
import { withoutCallContext } from "../../../../core/mod.ts";
import type { JobOutcome, OutcomePage } from "../../shared/watched_jobs.ts";
import type { RunRecord, StepRecord } from "../state/records.ts";
import { parseJobTag, replyOfJob } from "../run/jobs.ts";
import type { JobWatch, TaskOwner } from "../run/task.ts";
import { JobFeed } from "./job_feed.ts";
import type { WatchedQueue } from "../state/store.ts";

/** The number of waiting runs that are checked for steps of an earlier epoch at a time. */
const sweptRuns = 100;

/** The runs of a shard. */
export interface WaitingRuns extends Pick<TaskOwner, "workflow" | "shard" | "store"> {
  find(id: string): RunRecord | undefined;
  /** Returns the one record of a step that may be changed. */
  findStep(run: RunRecord, index: number): StepRecord | undefined;
  notify(run: RunRecord): void;
  /** Has `sweep` called until it returns false. */
  startSweep(): void;
}

/** The queues whose jobs the runs of one shard wait for. */
export class JobOutcomes implements JobWatch {
  readonly #runs: WaitingRuns;
  readonly #queues: Map<string, WatchedQueue>;
  readonly #feeds = new Map<string, JobFeed>();
  /** The position in the index of waiting runs up to which they are checked. */
  #sweptTo = "";

  constructor(runs: WaitingRuns) {
    this.#runs = runs;
    this.#queues = runs.store.watchedQueues();
    for (const queue of this.#queues.keys()) this.feedOf(queue);
  }

  epochOf(queue: string): string {
    const { epoch } = this.#queues.get(queue) ?? this.#save(queue, { epoch: this.#newEpoch() });
    this.feedOf(queue);
    return epoch;
  }

  isWatched({ target, watchEpoch }: StepRecord): boolean {
    return watchEpoch !== undefined && watchEpoch === this.#queues.get(target?.name!)?.epoch;
  }

  feedOf(queue: string): JobFeed {
    return this.#feeds.getOrInsertComputed(
      queue,
      () =>
        withoutCallContext(() =>
          new JobFeed(this.#runs, queue, (page) => this.#apply(queue, page))
        ),
    );
  }

  /** Wakes some of the runs that have steps of an earlier epoch. Returns false if none are left. */
  sweep(): boolean {
    const runs = this.#runs;
    const { store } = runs;
    if (!store.meta.mustSweep) return false;
    const page = store.list("waiting", this.#sweptTo, sweptRuns);
    for (const [position, id] of page) {
      const run = runs.find(id)!;
      const isStale = (step: StepRecord): boolean =>
        step.watchEpoch !== undefined && step.endedAt === undefined && !this.isWatched(step);
      if (store.steps(run).some(isStale)) runs.notify(run);
      this.#sweptTo = position;
    }
    if (page.length < sweptRuns) store.saveMeta({ mustSweep: undefined });
    return page.length === sweptRuns;
  }

  #apply(queue: string, page: OutcomePage): void {
    const { store, shard } = this.#runs;
    if (store.refusal !== undefined) throw store.refusal;
    const history = `${shard.history} ${page.history}`;
    const known = this.#queues.get(queue)!;
    if (known.history === undefined) this.#save(queue, { ...known, history });
    else if (known.history !== history) {
      store.saveMeta({ mustSweep: true });
      this.#save(queue, { history, epoch: this.#newEpoch() });
      this.#sweptTo = "";
      this.#runs.startSweep();
    }
    for (const [, outcome] of page.outcomes) this.#deliver(queue, outcome);
  }

  #deliver(queue: string, outcome: JobOutcome): void {
    const runs = this.#runs;
    const { store } = runs;
    const tag = parseJobTag(outcome.tag);
    const run = tag && runs.find(tag.id);
    const step = run && runs.findStep(run, tag.index);
    if (step?.target?.id !== outcome.id || step.target.name !== queue) return;
    // An outcome from before a retry must not fail the step again.
    const isOpen = step.endedAt === undefined && !step.isStuck && step.reply === undefined;
    if (!isOpen || tag!.retries !== (step.retries ?? 0)) return;
    store.atomically(() => {
      step.reply = replyOfJob(queue, outcome, store.time);
      store.saveStep(run!, step);
      runs.notify(run!);
    });
  }

  #save(queue: string, watched: WatchedQueue): WatchedQueue {
    this.#queues.set(queue, watched);
    this.#runs.store.saveWatchedQueue(queue, watched);
    return watched;
  }

  #newEpoch(): string {
    return this.#runs.workflow.parts.host.id().slice(0, 8);
  }
}
