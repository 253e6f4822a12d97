/**
 * Delays an outcome until the run knows that none of its jobs has ended before it.
 *
 * A queue reports a job's end later than it happens, and much later after an outage. Without this,
 * a deadline could win a race against a job that was in time. So before a sleep, a signal or a
 * reply goes to the body, the queues of the run's open jobs _catch up_ to its time
 * by reporting all jobs that have ended until then.
 */
import { isOutcome } from "./late_signals.ts";
import type { JobWatch, Task } from "./task.ts";

/** The order of one run's outcomes. */
export class OutcomeOrder {
  /** True while it asks queues for their outcomes. */
  isWaiting = false;
  readonly #jobs: JobWatch;
  readonly #wake: () => void;
  /** The tasks for which the queues have caught up already. */
  #caughtUp: WeakSet<Task> | undefined;

  /** @param wake is called when the queues have answered. */
  constructor(jobs: JobWatch, wake: () => void) {
    this.#jobs = jobs;
    this.#wake = wake;
  }

  /**
   * Returns the due tasks that may run now, and asks the queues about the others.
   * @param due in the order of their times.
   * @param open all tasks that are not in flight.
   */
  admit<Due extends { readonly task: Task; readonly at: number }>(
    due: readonly Due[],
    open: Iterable<Task>,
  ): readonly Due[] {
    const outcomes = due.filter(({ task }) => isOutcome(task));
    if (outcomes.length === 0) return due;
    const queues = new Set<string>();
    for (const { step } of open) {
      if (step.reply === undefined && this.#jobs.isWatched(step)) queues.add(step.target!.name);
    }
    // The outcomes after a delayed one wait too, so that they keep their order.
    const first = outcomes.findIndex(({ task, at }) => this.#mayBeOvertaken(task, at, queues));
    if (first < 0) return due;
    const delayed = new Set(outcomes.slice(first).map(({ task }) => task));
    if (!this.isWaiting) void this.#catchUp(queues, delayed);
    return due.filter(({ task }) => !delayed.has(task));
  }

  /**
   * True if a job in one of these queues may have ended before a task's time, unknown to the run.
   */
  #mayBeOvertaken(task: Task, at: number, queues: ReadonlySet<string>): boolean {
    if (this.#caughtUp?.has(task)) return false;
    // One queue reports its outcomes in order.
    const ownQueue = task.spec.kind === "job" ? task.step.target!.name : undefined;
    return queues.values().some((it) => it !== ownQueue && this.#jobs.feedOf(it).needsCatchUp(at));
  }

  async #catchUp(queues: ReadonlySet<string>, delayed: ReadonlySet<Task>): Promise<void> {
    this.isWaiting = true;
    await Promise.all(queues.values().map((it) => this.#jobs.feedOf(it).catchUp()));
    this.#caughtUp ??= new WeakSet();
    for (const task of delayed) this.#caughtUp.add(task);
    this.isWaiting = false;
    this.#wake();
  }
}
