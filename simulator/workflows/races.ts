/**
 * Finds the runs in which a crash has changed a race between steps, or with a cancellation.
 *
 * A sound body is a function of the order of its outcomes. Once that order differs, so may the steps
 * that it reaches, such as how far one branch gets before another fails.
 */
import type { StepRecord } from "../../plugins/data/workflows/state/records.ts";
import type { CrashProbe, Execution } from "./crash_probe.ts";

/** Returns the labels of the runs whose first difference between two simulations is a race. */
export function racedRuns(expected: CrashProbe, actual: CrashProbe): Set<string> {
  const raced = new Set<string>();
  for (const [label, execution] of expected.runs) {
    const other = actual.runs.get(label);
    if (other !== undefined && isRaced(execution, other)) raced.add(label);
  }
  return raced;
}

function isRaced(left: Execution, right: Execution): boolean {
  const leftOutcomes = outcomesOf(left);
  const rightOutcomes = outcomesOf(right);
  for (let at = 0; at < Math.max(leftOutcomes.length, rightOutcomes.length); at++) {
    const a = leftOutcomes.at(at);
    const b = rightOutcomes.at(at);
    // The end of a run has cut it short, wherever it was.
    if (a?.isLate || b?.isLate) return true;
    if (a?.name !== b?.name) return couldEnd(a, right) && couldEnd(b, left);
    if ((a!.error === undefined) !== (b!.error === undefined)) return false;
  }
  return false;
}

/** True if a step that has ended in one simulation was merely too slow in the other. */
function couldEnd(step: StepRecord | undefined, { replay }: Execution): boolean {
  return step === undefined || replay.reached.has(step.name);
}

function outcomesOf({ replay }: Execution): StepRecord[] {
  const steps = [...replay.reached.values()].map((it) => it.step);
  return steps.filter((it) => it.order !== undefined).sort((a, b) => a.order! - b.order!);
}
