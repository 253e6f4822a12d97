/** Reports the work that a restart waits for, and the work that a stop cuts off. */
import { type Host, type RunningWork, type Topic, topic } from "../../../core/mod.ts";
import { describeHoldings } from "../../../core/node/handover.ts";

/** Emitted with the number of calls, jobs or other pieces of work that a drain has given up. */
export const workAborted: Topic<number> = topic("mycnet.work-aborted");

/** Describes work, as in `2 calls of "render/scene", 1 job of "builds"`. Undefined for none. */
export function describeWork(work: readonly RunningWork[]): string | undefined {
  const groups = Map.groupBy(work, ({ kind, name }) => `${kind} ${name}`).values();
  const names = groups.filter((it) => countOf(it) > 0).map((group) => {
    const [{ kind, name }] = group;
    const count = countOf(group);
    const amount = `${count} ${kind}${count === 1 ? "" : "s"}`;
    return { name: name === undefined ? amount : `${amount} of "${name}"` };
  }).toArray();
  return names.length === 0 ? undefined : describeHoldings(names);
}

/** Logs and counts the work that has outlasted its drain timeout, if there is any. */
export function reportAborted(
  host: Pick<Host, "log" | "emit">,
  work: readonly RunningWork[],
): void {
  const description = describeWork(work);
  if (description === undefined) return;
  host.log.warn("Work has outlasted the drain timeout, and is aborted", {
    work: description,
    remedy: "Raise plugins.services.drainTimeout, or use `mycnet rolling-restart`, which waits.",
  });
  host.emit(workAborted, countOf(work));
}

/** Tells whether a plugin's node is quiescing. See `Holder.quiesce`. */
export class QuiesceState {
  #signals: readonly AbortSignal[] = [];

  /** True until all signals have aborted. A leave and a rolling restart may overlap. */
  get isActive(): boolean {
    return this.#signals.some((it) => !it.aborted);
  }

  /** Makes it active until the signal aborts. */
  add(signal: AbortSignal): void {
    this.#signals = [...this.#signals.filter((it) => !it.aborted), signal];
  }
}

function countOf(work: readonly RunningWork[]): number {
  return work.reduce((sum, { count = 1 }) => sum + count, 0);
}
