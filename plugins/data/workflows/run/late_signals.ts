/**
 * Keeps a timeout from winning against a signal that was committed in time, but is still on its
 * way.
 *
 * A signal from a transaction or from a session's handler reaches the run some time after its
 * commit, and much later after an outage. While such a signal may arrive, a run that waits for a
 * signal puts off its sleeps and timeouts.
 */
import type { RunRecord } from "../state/records.ts";
import { signalFor } from "./schedule.ts";
import type { Task } from "./task.ts";

/**
 * Returns the due tasks that may run while a signal may still arrive.
 * @param due in the order of their times.
 * @param open all tasks that are not in flight.
 */
export function withoutTimeouts<Due extends { readonly task: Task }>(
  run: RunRecord,
  due: readonly Due[],
  open: Iterable<Task>,
): readonly Due[] {
  const lacksSignal = (task: Task): boolean =>
    task.spec.kind === "signal" && signalFor(run, task) === undefined;
  if (!Iterator.from(open).some(lacksSignal)) return due;
  const first = due.findIndex(({ task }) => task.spec.kind === "sleep" || lacksSignal(task));
  // Later outcomes wait too, or they would win a race against the timeout.
  return first < 0 ? due : due.filter(({ task }, at) => at < first || !isOutcome(task));
}

/** True if a due task ends at once, and does not start an attempt or a request. */
export function isOutcome({ spec: { kind }, step }: Task): boolean {
  return kind === "sleep" || kind === "signal" || step.reply !== undefined;
}
