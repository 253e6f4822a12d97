/**
 * Keeps a committed signal that arrives before its run, and drops it if the run does not come.
 *
 * The run's start may still be in another shard's outbox, and the signal's sender has committed and
 * cannot get an error. ../state/early_signals.ts stores these signals.
 */
import { workflowLimits } from "../../../../core/mod.ts";
import type { TaskOwner } from "../run/task.ts";
import type { StoredValue } from "../state/sent_values.ts";

type Runs = Pick<TaskOwner, "workflow" | "store">;

/** The most runs whose signals are deleted at a time. */
const expiryBatch = 100;

/** Keeps a signal until its run starts. */
export function keepEarlySignal(
  runs: Runs,
  id: string,
  signal: StoredValue & { readonly name: string; readonly at: number },
): void {
  const { store, workflow: { name: workflow, parts } } = runs;
  const count = store.earlySignals(id)?.signals.length ?? 0;
  if (count >= workflowLimits.signals) {
    const reason = `its run does not exist, and ${count} signals wait for it already`;
    return logDroppedSignal(runs, id, signal.name, reason);
  }
  store.addEarlySignal(id, signal.name, signal, signal.at);
  const fields = { workflow, id, signal: signal.name };
  parts.log.say("warn", "A committed signal waits for its run", fields, workflow);
}

/** Deletes some expired signals. Returns when the next ones expire, or 0 if more may be due. */
export function expireEarlySignals(runs: Runs): number {
  const { store } = runs;
  for (let count = 0; count < expiryBatch; count++) {
    const early = store.oldestEarlySignals();
    if (early === undefined) return Infinity;
    if (early.expiresAt > store.time) return early.expiresAt;
    store.deleteEarlySignals(early);
    for (const name of new Set(early.signals.map((it) => it.name))) {
      logDroppedSignal(runs, early.id, name, "its run was not started within a day");
    }
  }
  return 0;
}

/** Reports a signal whose sender cannot be told. */
export function logDroppedSignal(runs: Runs, id: string, signal: string, reason: string): void {
  const { name: workflow, parts: { host } } = runs.workflow;
  const fields = { workflow, id, signal, reason };
  host.log.warn("A committed signal cannot be delivered, and is dropped", fields);
}
