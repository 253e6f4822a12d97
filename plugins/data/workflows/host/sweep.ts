/**
 * Makes waiting runs send their jobs and children again after a restore or a loss of data.
 *
 * A run leaves memory while it waits, and relies on the job's queue or the child to report the end.
 * If either side goes back in time, that report may never come. So:
 *
 * 1. Each shard has a history, an id that changes when it is restored or loses data.
 * 2. A queue or a child's workflow gets a new epoch when the history of either side changes. A step
 *    records the epoch in which it was sent.
 * 3. A _sweep_ then goes through all waiting runs, and wakes those with a step of another epoch.
 * 4. Those steps are sent again.
 */
import type { RunRecord, StepRecord } from "../state/records.ts";
import type { RunStore } from "../state/store.ts";

/** The number of waiting runs that are checked at a time. */
const pageSize = 100;

/** The runs of a shard. */
export interface SweptRuns {
  readonly store: RunStore;
  find(id: string): RunRecord | undefined;
  notify(run: RunRecord): void;
  /** True if a job or child that was sent reports its end without another request. */
  isWatched(step: StepRecord): boolean;
}

/** The sweep of one shard. A new primary begins an unfinished one again. */
export class Sweep {
  readonly #runs: SweptRuns;
  /** The last position in the index of waiting runs that was checked. */
  #position = "";

  constructor(runs: SweptRuns) {
    this.#runs = runs;
  }

  /** Begins with the first run again. */
  restart(): void {
    this.#runs.store.saveMeta({ mustSweep: true });
    this.#position = "";
  }

  /** Checks some runs. Returns false if none are left. */
  advance(): boolean {
    const runs = this.#runs;
    const { store } = runs;
    if (!store.meta.mustSweep) return false;
    const page = store.list("waiting", this.#position, pageSize);
    for (const [position, id] of page) {
      const run = runs.find(id)!;
      if (store.steps(run).some((step) => this.#mustSendAgain(step))) runs.notify(run);
      this.#position = position;
    }
    const isLastPage = page.length < pageSize;
    if (isLastPage) store.saveMeta({ mustSweep: undefined });
    return !isLastPage;
  }

  #mustSendAgain(step: StepRecord): boolean {
    const isOpen = step.sent !== undefined && step.endedAt === undefined;
    return isOpen && !this.#runs.isWatched(step);
  }
}
