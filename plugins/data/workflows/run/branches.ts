/**
 * Decides what becomes of the open steps that the body does not await, or that have lost a race.
 *
 * A step that was started and not awaited, as in a `forEach`, must be finished. The loser of a
 * `Promise.race` must not: after a deadline has won, a payment must not be tried again.
 *
 * A loser may also be an async function, a _branch_, and nothing shows which steps are its own. So
 * while a losing branch is pending, a step counts as possibly its own if it was reached before the
 * race ended, or follows from such a step. A step's _origin_ tracks that. Such steps are abandoned
 * too, but are reported as _doubtful_, since they may belong to another branch.
 *
 * Say that the body races an async function, which awaits step 0, against a sleep, step 1. The
 * sleep wins when 2 steps are reached, so origins below 2 are doubtful. A step that the function
 * starts on the outcome of step 0 inherits origin 0. One that the body starts after the race has
 * its own number.
 */
import { isIgnored, type Task } from "./task.ts";

/** A step whose outcome the body has not got. */
interface OpenStep {
  readonly task: Task;
  /**
   * Its number among the reached steps, or that of the possible loser's step from which it follows.
   */
  origin: number;
  hasLostRace: boolean;
  /** True while something awaits it. Waits for signals say so in their task. */
  isWanted: boolean;
}

/** A loser whose steps are unknown. */
interface LosingBranch {
  readonly promise: Promise<unknown>;
  /** The number of steps that the body had reached when the race ended. */
  readonly reached: number;
  isPending: boolean;
}

/** The open steps of one replay. */
export class Branches {
  /** The steps that were abandoned only because they may be those of a loser. */
  readonly doubtful: Task[] = [];
  /** The sleeps, waits, jobs and children that a branch still awaited when the body ended. */
  readonly dropped: Task[] = [];
  /** The number of undecided races that have an async function among their members. */
  racesOfFunctions = 0;
  readonly #open = new Map<Promise<unknown>, OpenStep>();
  /** In the order in which their races ended. */
  readonly #losers: LosingBranch[] = [];
  #reached = 0;
  /** The origin that new steps inherit from the latest outcome. It is infinite if there is none. */
  #turnOrigin = Infinity;
  #hasSleptSinceRace = false;

  /** The number of steps that the body has reached. */
  get reached(): number {
    return this.#reached;
  }

  /** True if the run must not end yet. Jobs and children go on by themselves. */
  get hasUnfinishedStep(): boolean {
    return this.#open.values().some(({ task }) => needsRun(task));
  }

  /**
   * Call it after each turn once the body has returned. Abandons the losers and the waits for
   * signals, and all else once no step is left to finish.
   */
  abandon(): void {
    for (const [promise, step] of this.#open) {
      const { task, origin, hasLostRace } = step;
      const isLoser = hasLostRace || this.#mayHaveLost(origin);
      if (!isLoser && task.spec.kind !== "signal") continue;
      if (!hasLostRace && needsRun(task)) this.doubtful.push(task);
      if (!isLoser && isAwaited(step)) this.dropped.push(task);
      task.isAbandoned = true;
      this.#open.delete(promise);
    }
    if (this.hasUnfinishedStep) return;
    for (const step of this.#open.values()) {
      if (isAwaited(step)) this.dropped.push(step.task);
    }
    this.#open.clear();
  }

  /**
   * True if a wait must leave its signal stored, because it may be inside a function that has lost
   * a race, and the body has gone on. The body's next wait would miss that signal.
   *
   * The wait must not starve, since it may be another branch's, or the body may await the loser
   * again. So it is held back while a step or transaction runs. Other work holds it only if the
   * losers have all doubtful steps to themselves, and only until a sleep has ended.
   */
  holdsBack(wait: Task): boolean {
    // A new race may have a loser among its members, which is then awaited again.
    if (wait.spec.kind !== "signal" || this.racesOfFunctions > 0) return false;
    if (!this.#mayHaveLost(0)) return false;
    const open = [...this.#open.values()].filter((it) => !it.task.isLoser && !it.task.isUnawaited);
    const doubtful = open.filter((it) => this.#mayHaveLost(it.origin));
    if (!doubtful.some((it) => it.task === wait)) return false;
    const losers = new Set(this.#losers.filter((it) => it.isPending).map((it) => it.promise));
    const waitsForAll = doubtful.length <= losers.size && !this.#hasSleptSinceRace;
    const later = open.filter((it) => !this.#mayHaveLost(it.origin) && isAwaited(it));
    return later.some(({ task }) => waitsForAll || needsRun(task));
  }

  /** The body has reached a step. */
  add(task: Task, promise: Promise<unknown>): void {
    const origin = this.#mayHaveLost(this.#turnOrigin) ? this.#turnOrigin : this.#reached;
    this.#reached++;
    this.#open.set(promise, { task, origin, hasLostRace: false, isWanted: false });
  }

  /** Called when the body gets the outcome of a step. */
  deliver(promise: Promise<unknown>): void {
    const { origin = Infinity, task } = this.#open.get(promise) ?? {};
    if (task?.spec.kind === "sleep") this.#hasSleptSinceRace = true;
    this.#turnOrigin = this.#mayHaveLost(origin) ? origin : Infinity;
    this.#open.delete(promise);
  }

  /** Notes a step in a race that has ended. If it is still open, it has lost. */
  loseStep(promise: Promise<unknown>): void {
    const step = this.#open.get(promise);
    if (step === undefined) return;
    step.hasLostRace = true;
    step.task.isLoser = !step.isWanted;
  }

  /** Marks a wait as the body's own, because code outside every loser has begun to await it. */
  claimWait(promise: Promise<unknown>): void {
    const wait = this.#open.get(promise);
    if (wait === undefined || this.#mayHaveLost(this.#turnOrigin)) return;
    wait.origin = Math.max(wait.origin, this.#reached - 1);
  }

  /** Notes whether anything awaits a step. */
  wantStep(promise: Promise<unknown>, isWanted: boolean): void {
    const step = this.#open.get(promise);
    if (step === undefined) return;
    step.isWanted = isWanted;
    if (step.hasLostRace) step.task.isLoser = !isWanted;
  }

  /**
   * Notes a branch in a race that has ended.
   * @param reached the number of reached steps at that end.
   */
  loseBranch(promise: Promise<unknown>, reached: number): void {
    this.#hasSleptSinceRace = false;
    const loser = { promise, reached, isPending: true };
    const end = (): void => {
      loser.isPending = false;
    };
    promise.then(end, end);
    const previous = this.#losers.findLastIndex((it) => it.reached <= reached);
    this.#losers.splice(previous + 1, 0, loser);
  }

  /**
   * Called after a loser's callback has run. The steps from number `first` on may be that loser's.
   */
  continueLoser(first: number): void {
    // Origin 0 precedes every race, so it is doubtful exactly while any loser is pending.
    if (!this.#mayHaveLost(0)) return;
    this.#turnOrigin = 0;
    for (const step of this.#open.values()) {
      if (step.origin >= first) step.origin = 0;
    }
  }

  /** True if a step of this origin may belong to a losing branch that is still pending. */
  #mayHaveLost(origin: number): boolean {
    const losers = this.#losers;
    // The latest pending loser covers the most steps, so only it matters.
    while (losers.at(-1)?.isPending === false) losers.pop();
    return origin < (losers.at(-1)?.reached ?? 0);
  }
}

/** True for a step that only this run can finish. */
function needsRun({ spec: { kind }, isCancelledByBody }: Task): boolean {
  return (kind === "step" || kind === "transaction") && !isCancelledByBody;
}

/** True if some code would go on from a step's outcome. */
function isAwaited({ task, isWanted }: OpenStep): boolean {
  if (task.isCancelledByBody) return false;
  return task.spec.kind === "signal" ? !isIgnored(task) : isWanted;
}
