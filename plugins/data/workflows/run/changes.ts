/**
 * Detects a deploy that has changed a body in a way that is unsafe for an existing run.
 *
 * A replay matches steps by name. After it, the stored steps that the body has not reached are the
 * evidence of a change. Most are harmless, but not a step that may need its undo, a received signal
 * that a new wait would miss, or an unnamed step whose outcome would go to another. Then the run
 * blocks, and the functions here return the reason. Renames are left to renames.ts.
 *
 * A step's `change` is `added` if a deploy has put it at a place that the run had passed, and
 * `skipped` if an earlier replay has already gone on without it.
 */
import { shorten } from "@mycnet/protocols/text";
import { decode } from "@mycnet/protocols/codec";
import { type OptionRule, textOf } from "../../../../core/mod.ts";
import { isUnstored, needsUndo, type RunRecord, type StepRecord } from "../state/records.ts";
import { LruCache } from "../../../shared/collections/lru_cache.ts";
import { userId } from "../../shared/jobs.ts";
import type { Replay } from "./replay.ts";

const signalStepName = /^@signal:(?<signal>.*)#\d+$/;

/** The rule of the option `renamedFrom`. */
export const formerNames: OptionRule = {
  expected: "the name of a step, or an array of such names",
  accepts: (value) => [value].flat().every((it) => userId.accepts(it)),
};

/**
 * Returns a function that counts the calls in a body's source whose first argument is a given
 * string.
 */
export function literalsOf(body: object): (text: string) => number {
  // Normalize the quotes, and the space before a first argument.
  const source = `${body}`.replace(/['`]/g, '"').replace(/\(\s+"/g, '("');
  const counts = new LruCache<number>(1000);
  return (text) => {
    const known = counts.get(text);
    if (known !== undefined) return known;
    const count = source.split(`("${text}"`).length - 1;
    counts.set(text, count);
    return count;
  };
}

/**
 * Returns why a run must block, or undefined. Call it when the body has got all stored outcomes.
 */
export function unsafeChange(
  replay: Replay,
  run: RunRecord,
  steps: readonly StepRecord[],
): string | undefined {
  if (replay.mismatch !== undefined) return replay.mismatch;
  if (replay.unreached.size === 0) return undefined;
  const earlyThrow = describeEarlyThrow(replay, run, steps);
  if (earlyThrow !== undefined) return earlyThrow;
  const lostSignal = describeLostSignal(replay);
  if (lostSignal !== undefined) return lostSignal;
  for (const step of replay.unreached.values()) {
    if (replay.end !== undefined && needsUndo(step)) return describeLostUndo(step);
    const change = describeRemovedSibling(replay, run, step, steps);
    if (change !== undefined) return change;
  }
  return undefined;
}

/** Detects a body that throws before a step which it has reached earlier. */
function describeEarlyThrow(
  { end, unreached }: Replay,
  run: RunRecord,
  steps: readonly StepRecord[],
): string | undefined {
  if (end?.state !== "failed") return undefined;
  let missed = unreached.values().find(needsUndo);
  const last = steps.at(-1)!;
  // After a retry the body may rightly throw earlier, because a step that runs again may fail.
  const mustReachLastStep = !run.retriedAfter && !run.ending && last.change !== "skipped";
  if (mustReachLastStep) missed ??= unreached.get(last.name);
  if (missed === undefined) return undefined;
  const error = shorten(textOf(end.error), 500);
  return `the body now throws before it reaches the step "${missed.name}": ${error}`;
}

/** Detects a new wait for a signal that another wait, which is not reached, has received. */
function describeLostSignal({ opened, unreached }: Replay): string | undefined {
  const added = opened.filter(({ step }) => isUnstored(step) && step.change === "added");
  const awaited = new Set(added.flatMap(({ spec }) => spec.signals ?? []));
  if (awaited.size === 0) return undefined;
  for (const step of unreached.values()) {
    const signal = step.change === "skipped" ? undefined : receivedSignalOf(step);
    if (signal === undefined || !awaited.has(signal)) continue;
    return `the signal "${signal}" was received by "${step.name}", and a new wait would miss it; ` +
      "keep that wait's method and first name, or host the change as a new version";
  }
  return undefined;
}

/** Returns the name of the signal that a step has received, if it has. */
function receivedSignalOf({ kind, name, value }: StepRecord): string | undefined {
  if (kind !== "signal" || value === undefined) return undefined;
  // `run.signal` has the signal's name in the step's name, and `run.receive` in its value.
  return signalStepName.exec(name)?.groups?.signal ?? (decode(value) as { name: string }).name;
}

/** Describes an unreached step that a rollback could no longer undo. */
export function describeLostUndo({ name }: StepRecord): string {
  return `the step "${name}" has an undo, but was removed or renamed; put it back, or give its ` +
    `new name the option { renamedFrom: ${JSON.stringify(name)} }`;
}

/**
 * Detects the removal of one of several unnamed steps of a kind. They are numbered, so each later
 * one would get the outcome of its predecessor. If the first of two `run.now()` is removed, the
 * second becomes `@now#1`, and the body passes the stored `@now#2` on its way to the next step.
 */
function describeRemovedSibling(
  { reached, unreached }: Replay,
  run: RunRecord,
  { name, kind, index }: StepRecord,
  steps: readonly StepRecord[],
): string | undefined {
  const isUnnamed = name.startsWith("@");
  if (!isUnnamed || run.retriedAfter) return undefined;
  const firstSibling = name.replace(/\d+$/, "1");
  const nextStep = steps.at(index + 1);
  const wasPassed = nextStep !== undefined && !unreached.has(nextStep.name);
  if (!reached.has(firstSibling) || !wasPassed) return undefined;
  return `one of several run.${kind}() was removed ("${name}" is not reached)`;
}

/** True for the kinds of step that act outside the run. */
export function hasEffects({ kind }: StepRecord): boolean {
  return kind === "step" || kind === "transaction" || kind === "job" || kind === "child";
}
