/**
 * Tells a renamed step from an added one before it runs, since its effect would repeat.
 *
 * Suppose a run has stored "charge" and "ship", and after a deploy its body starts with "pay":
 *
 * - If "pay" was added, the body goes on to "charge". So "pay" may run.
 * - If "charge" was renamed, the body never reaches it. The run blocks instead of paying twice.
 *
 * Here "pay" is a _candidate_ for a rename, and "charge" is _missing_: it has had an effect, and is not
 * reached yet. A step whose name is still in the body's source is not missing. For the others, a
 * _trial_ decides: a dry run that makes up the results of new steps (trial.ts).
 */
import { isUnstored, mayHaveEffect, needsUndo, type StepRecord } from "../state/records.ts";
import { describeLostUndo, hasEffects } from "./changes.ts";
import { DryRun, type Pause, type StoredRun } from "./dry_run.ts";
import type { Replay } from "./replay.ts";
import type { Task } from "./task.ts";
import { tryToReach } from "./trial.ts";

/** Guards one execution of a body. It sets the replay's `mismatch` if the run must block. */
export class RenameGuard {
  readonly #run: StoredRun;
  readonly #replay: Replay;
  readonly #newDryRun: () => DryRun;
  /** The added steps that may run without another trial. */
  #cleared: ReadonlySet<string> = new Set();
  /** True once a trial has reached all steps that have an undo. */
  #reachesUndos = false;

  constructor(run: StoredRun, replay: Replay, pause: Pause) {
    this.#run = run;
    this.#replay = replay;
    this.#newDryRun = () => new DryRun(run, replay.version, pause);
  }

  /**
   * Looks at the new steps of a replay that has run out of outcomes. Returns undefined if they may
   * start. Otherwise the caller awaits the promise, checks `mismatch`, and calls this again.
   */
  review(): Promise<void> | undefined {
    const replay = this.#replay;
    if (!this.#hasStepsAtRisk) return undefined;
    // The body waits at a new place, so it has gone past the stored steps that it has not reached.
    const hasPassedStoredSteps = !replay.isCatchingUp && replay.end === undefined;
    if (hasPassedStoredSteps) this.#markSkipped();

    const starting = replay.opened.filter(({ step }) => isUnstored(step) && hasEffects(step));
    if (starting.length === 0) return undefined;

    const rename = this.#describeRenameAfterRetry(starting);
    if (rename !== undefined) {
      replay.mismatch ??= rename;
      return Promise.resolve();
    }

    const candidates = starting.filter((it) => this.#isCandidate(it));
    if (candidates.length > 0) {
      const missing = this.#missingSteps(candidates);
      return missing.length > 0 ? this.#tryAdditions(candidates, missing) : undefined;
    }

    // These have `isNew` or have passed a trial. The steps behind them get their own review.
    const areAllAdded = starting.every(({ step }) => step.change === "added");
    return areAllAdded ? undefined : this.reviewUndos();
  }

  /** True if the body has not reached a stored step that a new one could replace. */
  get #hasStepsAtRisk(): boolean {
    const { unreached } = this.#replay;
    // A run that is ending starts a new step only on its way to an undo.
    return this.#run.record.ending ? unreached.values().some(needsUndo) : unreached.size > 0;
  }

  /** True for a new step at a place that the run has passed, unless it is known to be an addition. */
  #isCandidate({ step, spec }: Task): boolean {
    return step.change === "added" && !spec.options?.isNew && !this.#cleared.has(step.name);
  }

  /** Like `review`, for whether the body can still reach each step that has an undo. */
  reviewUndos(): Promise<void> | undefined {
    const missing = this.#reachesUndos ? [] : this.#missingSteps([]).filter(needsUndo);
    if (missing.length === 0) return undefined;
    return tryToReach(this.#newDryRun, missing).then(({ missed }) => {
      if (missed === undefined) this.#reachesUndos = true;
      else this.#replay.mismatch ??= describeLostUndo(missed);
    });
  }

  /**
   * Marks the stored steps that the body has passed over, so that no later addition counts as their
   * rename.
   */
  #markSkipped(): void {
    for (const step of this.#replay.unreached.values()) {
      if (step.change === "skipped" || needsUndo(step)) continue;
      step.change = "skipped";
      this.#replay.revised.push(step);
    }
  }

  /**
   * Detects a rename from the source alone. After a retry, the body may rightly take another path.
   */
  #describeRenameAfterRetry(starting: readonly Task[]): string | undefined {
    const { record, steps } = this.#run;
    const { unreached, version } = this.#replay;
    const candidate = starting.find((it) => !it.spec.options?.isNew);
    if (!record.retriedAfter || candidate === undefined) return undefined;
    const lastReached = steps.findLastIndex((it) => !unreached.has(it.name));
    // A step beyond the body's progress whose name occurs less often in the source than it did.
    const gone = steps.slice(lastReached + 1).find((step) =>
      hasActed(step) && version.countLiterals(step.name) < (step.literals ?? 0)
    );
    return gone && describeRename(gone, candidate.step.name);
  }

  /** Returns the unreached steps whose effects a new step might repeat. */
  #missingSteps(candidates: readonly Task[]): StepRecord[] {
    return [...this.#replay.unreached.values()].filter((step) =>
      step.change !== "skipped" && hasActed(step) && !this.#isStillInSource(step, candidates)
    );
  }

  /**
   * True if the source has a step's name as often as when the step started. That is needed beside
   * the trial, whose made-up results pass no test such as `=== "ok"`.
   */
  #isStillInSource({ name, literals }: StepRecord, candidates: readonly Task[]): boolean {
    const { countLiterals } = this.#replay.version;
    if (literals === undefined || countLiterals(name) < literals) return false;
    // A helper may now turn the literal "charge" into the name "eu/charge".
    const isPartOfComputedName = candidates.some(({ step }) =>
      step.name.includes(name) && countLiterals(step.name) === 0
    );
    return !isPartOfComputedName;
  }

  async #tryAdditions(candidates: readonly Task[], missing: readonly StepRecord[]): Promise<void> {
    const names = candidates.map((it) => it.step.name);
    const { missed, assumed } = await tryToReach(this.#newDryRun, missing);
    if (missed === undefined) this.#cleared = new Set([...names, ...assumed]);
    else this.#replay.mismatch ??= describeRename(missed, names[0]);
  }
}

/** True if a step has had an effect, or may have. A repair's placeholder for a lost row has not. */
function hasActed(step: StepRecord): boolean {
  if (!hasEffects(step)) return false;
  return step.isUncertain === true || (step.attempts > 0 && mayHaveEffect(step));
}

function describeRename(stored: StepRecord, name: string): string {
  const isNew = `give "${name}" the option { isNew: true }`;
  if (needsUndo(stored)) return `${describeLostUndo(stored)}; if it is still there, ${isNew}`;
  const rename = `the step "${stored.name}" seems to be renamed to "${name}", and would run ` +
    `again; if so, add { renamedFrom: ${JSON.stringify(stored.name)} }, and otherwise ${isNew}`;
  if (stored.endedAt !== undefined) return rename;
  // Nothing marks how far the run had got, so each later step would be suspected in turn.
  return `${rename}, or keep "${stored.name}" until no run is in it`;
}
