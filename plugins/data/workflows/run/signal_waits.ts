/**
 * Decides which of a body's waits for signals may take a signal.
 *
 * A wait that has lost a race must not take the next signal, which nothing would see. So a wait
 * takes one only while it is _wanted_: while the body awaits its promise (body_promise.ts).
 *
 * That misses a wait inside an async function that has lost a race, since the function still awaits
 * it. So a new wait for a signal also _replaces_ the wanted waits for that signal, until the body
 * awaits them again.
 */
import { BodyPromise } from "./body_promise.ts";
import type { Branches } from "./branches.ts";
import type { Effects } from "./effects.ts";
import type { Replay } from "./replay.ts";
import type { Task } from "./task.ts";

/** The waits of one replay. */
export class SignalWaits {
  readonly #effects: Effects;
  readonly #branches: Branches;
  readonly #isAlwaysWanted: boolean;
  /** The waits that are wanted, and have not ended. */
  readonly #wanted = new Set<Task>();

  /** @param isAlwaysWanted true for a run of release 9. */
  constructor({ effects, branches }: Replay, isAlwaysWanted: boolean) {
    this.#branches = branches;
    this.#effects = effects;
    this.#isAlwaysWanted = isAlwaysWanted;
  }

  /**
   * Notes a wait, and returns the promise that the body gets.
   * @param outcome the promise of its step.
   * @param result the body's view of that outcome.
   */
  add(task: Task, outcome: Promise<unknown>, result: () => Promise<unknown>): Promise<unknown> {
    this.#replaceOthers(task.spec.signals!);
    let hasEnded = false;
    const end = (): void => {
      hasEnded = true;
      this.#wanted.delete(task);
    };
    outcome.then(end, end);
    if (this.#isAlwaysWanted) {
      this.#want(task);
      return result();
    }
    task.isUnawaited = true;
    return BodyPromise.ofWait(this.#branches, result(), (isWanted) => {
      if (hasEnded) return;
      task.isUnawaited = !isWanted;
      if (!isWanted) return void this.#wanted.delete(task);
      this.#branches.claimWait(outcome);
      this.#want(task);
    });
  }

  #replaceOthers(names: readonly string[]): void {
    for (const older of this.#wanted) {
      const shared = names.find((it) => older.spec.signals!.includes(it));
      if (shared === undefined) continue;
      older.isReplaced = true;
      this.#wanted.delete(older);
      this.#effects.replacedSignal = shared;
    }
  }

  #want(task: Task): void {
    if (this.#wanted.has(task)) return;
    task.isReplaced = false;
    // Two `run.signal` for different names may get their signals out of order, unlike `run.receive`.
    const isRaced = !task.spec.namesSignal &&
      this.#wanted.values().some(({ spec }) =>
        !spec.namesSignal && spec.signals![0] !== task.spec.signals![0]
      );
    if (isRaced) this.#effects.hasRacedSignals = true;
    this.#wanted.add(task);
    this.#effects.wantedWaits.push(task);
  }
}
