/**
 * Finds the steps that a body has returned without, and that its run must still see through.
 *
 * A step in a `forEach` is such a step. The loser of a race is not: after a deadline has won, a
 * payment must not be tried again. A loser may also be an async function, whose steps are unknown.
 * While one is pending, all steps from before the race's end, and those that follow from them, may be
 * its own.
 */
import type { Task } from "./task.ts";

/** A step whose outcome the body has not got. */
interface OpenStep {
  readonly task: Task;
  /** Its place among the reached steps, or that of the step from which a loser has got to it. */
  readonly origin: number;
  hasLostRace: boolean;
}

/** A loser that is not the promise of a step. */
interface LosingBranch {
  /** The number of steps that the body had reached when the race ended. */
  readonly reached: number;
  isPending: boolean;
}

/** The open steps of one replay. */
export class Branches {
  readonly #open = new Map<Promise<unknown>, OpenStep>();
  /** The latest one is last. */
  readonly #losers: LosingBranch[] = [];
  #reached = 0;
  /** The origin of the step with whose outcome the latest turn began, if it may be a loser's. */
  #turnOrigin = Infinity;

  /** True if the run must not end yet. Jobs and children go on by themselves. */
  get hasUnfinishedStep(): boolean {
    for (const { task, origin, hasLostRace } of this.#open.values()) {
      const runsHere = task.spec.kind === "step" || task.spec.kind === "transaction";
      if (runsHere && !task.isCancelled && !hasLostRace && !this.#mayHaveLost(origin)) return true;
    }
    return false;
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

  /** Notes the members of a race that has ended. Those that are still pending have lost. */
  endRace(members: readonly Promise<unknown>[]): void {
    for (const member of members) {
      const step = this.#open.get(member);
      if (step === undefined) this.#addLoser(member);
      else step.hasLostRace = true;
    }
  }

  #addLoser(member: Promise<unknown>): void {
    const loser = { reached: this.#reached, isPending: true };
    const end = (): void => void (loser.isPending = false);
    member.then(end, end);
    this.#losers.push(loser);
  }

  #mayHaveLost(origin: number): boolean {
    const losers = this.#losers;
    while (losers.at(-1)?.isPending === false) losers.pop();
    return origin < (losers.at(-1)?.reached ?? 0);
  }
}
