/**
 * Finds the steps that a body has returned without, and that its run must still see through.
 *
 * A step in a `forEach` is such a step. The loser of a race is not: after a deadline has won, a
 * payment must not be tried again. A loser may also be an async function, whose steps are unknown.
 * While one is pending, all steps from before the race's end, and those that follow from them, may be
 * its own. The run names such a step, since it may have been another branch's.
 */
import type { Task } from "./task.ts";

/** A step whose outcome the body has not got. */
interface OpenStep {
  readonly task: Task;
  /** Its place among the reached steps, or that of the step from which a loser has got to it. */
  origin: number;
  hasLostRace: boolean;
}

/** A loser whose steps are unknown. */
interface LosingBranch {
  /** The number of steps that the body had reached when the race ended. */
  readonly reached: number;
  isPending: boolean;
}

/** The open steps of one replay. */
export class Branches {
  /** The steps that were abandoned only because they may be those of a loser. */
  readonly doubtful: Task[] = [];
  readonly #open = new Map<Promise<unknown>, OpenStep>();
  /** The latest one is last. */
  readonly #losers: LosingBranch[] = [];
  #reached = 0;
  /** The origin of the step with whose outcome the latest turn began, if it may be a loser's. */
  #turnOrigin = Infinity;

  /** The number of steps that the body has reached. */
  get reached(): number {
    return this.#reached;
  }

  /** True if the run must not end yet. Jobs and children go on by themselves. */
  get hasUnfinishedStep(): boolean {
    return this.#open.values().some(({ task }) => needsRun(task));
  }

  /** Ends the losers and the waits of a body that has returned, while its other branches go on. */
  abandonLosers(): void {
    for (const [promise, { task, origin, hasLostRace }] of this.#open) {
      const isCertain = hasLostRace || task.spec.kind === "signal";
      if (!isCertain && !this.#mayHaveLost(origin)) continue;
      if (!isCertain && needsRun(task)) this.doubtful.push(task);
      task.isAbandoned = true;
      this.#open.delete(promise);
    }
  }

  /** The body has reached a step. */
  add(task: Task, promise: Promise<unknown>): void {
    const origin = this.#mayHaveLost(this.#turnOrigin) ? this.#turnOrigin : this.#reached;
    this.#reached++;
    this.#open.set(promise, { task, origin, hasLostRace: false });
  }

  /** A turn begins with the outcome of a step. */
  deliver(promise: Promise<unknown>): void {
    const origin = this.#open.get(promise)?.origin ?? Infinity;
    this.#turnOrigin = this.#mayHaveLost(origin) ? origin : Infinity;
    this.#open.delete(promise);
  }

  /** Notes a step in a race that has ended. If it is still open, it has lost. */
  loseStep(promise: Promise<unknown>): void {
    const step = this.#open.get(promise);
    if (step !== undefined) step.hasLostRace = true;
  }

  /** Notes another promise in a race, which has ended when the body had reached so many steps. */
  loseBranch(promise: Promise<unknown>, reached: number): void {
    const loser = { reached, isPending: true };
    const end = (): void => void (loser.isPending = false);
    promise.then(end, end);
    const previous = this.#losers.findLastIndex((it) => it.reached <= reached);
    this.#losers.splice(previous + 1, 0, loser);
  }

  /** A loser's callback has run. The steps from `first` on count as from before its race's end. */
  continueLoser(first: number): void {
    if (!this.#mayHaveLost(0)) return;
    this.#turnOrigin = 0;
    for (const step of this.#open.values()) {
      if (step.origin >= first) step.origin = 0;
    }
  }

  #mayHaveLost(origin: number): boolean {
    const losers = this.#losers;
    while (losers.at(-1)?.isPending === false) losers.pop();
    return origin < (losers.at(-1)?.reached ?? 0);
  }
}

function needsRun({ spec: { kind }, isCancelled }: Task): boolean {
  return (kind === "step" || kind === "transaction") && !isCancelled;
}
