/**
 * A _trial_ finds out whether a changed body still reaches some stored steps (see renames.ts). It
 * is a dry run in which each step without an outcome gets a made-up result, a placeholder.
 */
import type { StepRecord } from "../state/records.ts";
import { hasEffects } from "./changes.ts";
import { anyValue, DryRun } from "./dry_run.ts";

/** There is one trial with each, so that a condition on a new step's result goes both ways. */
const placeholders: readonly (() => unknown)[] = [anyValue, () => undefined];
/** A trial gives up after this many placeholders, plus some for each stored step. */
const minPlaceholders = 1000;
const placeholdersPerStep = 10;

/** The outcome of a trial. */
export interface Trial {
  /** The first of the wanted steps that the body did not reach. */
  readonly missed: StepRecord | undefined;
  /** The names of the steps that got placeholders. */
  readonly assumed: ReadonlySet<string>;
}

/** Returns the first trial that reaches all these steps, or else the first trial. */
export async function tryToReach(
  newDryRun: () => DryRun,
  wanted: readonly StepRecord[],
): Promise<Trial> {
  let first: Trial | undefined;
  for (const placeholder of placeholders) {
    const trial = await runTrial(newDryRun(), wanted, placeholder);
    if (trial.missed === undefined) return trial;
    first ??= trial;
  }
  return first!;
}

async function runTrial(
  dry: DryRun,
  wanted: readonly StepRecord[],
  placeholder: () => unknown,
): Promise<Trial> {
  const { replay } = dry;
  const limit = minPlaceholders + placeholdersPerStep * dry.steps.length;
  const remaining = wanted.toReversed();
  const assumed = new Set<string>();
  const open: StepRecord[] = [];
  await dry.start();
  const firstUnreached = (): StepRecord | undefined => {
    while (remaining.length > 0 && !replay.unreached.has(remaining.at(-1)!.name)) remaining.pop();
    return remaining.at(-1);
  };
  const canGoOn = (): boolean =>
    replay.end === undefined && open.length > 0 && assumed.size < limit;
  open.push(...dry.takeOpenedSteps());
  while (firstUnreached() !== undefined && canGoOn()) {
    const step = takeNext(open);
    assumed.add(step.name);
    await dry.assume(step, placeholder());
    open.push(...dry.takeOpenedSteps());
  }
  return { missed: firstUnreached(), assumed };
}

/** Steps with effects end first, so that no timeout wins a race against them. */
function takeNext(open: StepRecord[]): StepRecord {
  const at = Math.max(0, open.findIndex(hasEffects));
  return open.splice(at, 1)[0];
}
