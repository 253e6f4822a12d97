/** Reports the work that a restart waits for, and the work that a stop cuts off. */
import { ChurnMap } from "@mycnet/protocols/churn-map";
import {
  type Host,
  type RestartWait,
  type RunningWork,
  type Topic,
  topic,
} from "../../../core/mod.ts";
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

/** The waits of a plugin's node, as one. A leave and a rolling restart may overlap. */
export class QuiesceState implements RestartWait {
  readonly #waits = new Set<RestartWait>();

  /** True while a restart or leave waits. */
  get isActive(): boolean {
    return this.#waits.size > 0;
  }

  get isClosing(): boolean {
    return this.isActive && this.#waits.values().some((it) => it.isClosing);
  }

  mayStart(limitMs: number): boolean {
    return !this.isActive || this.#waits.values().every((it) => it.mayStart(limitMs));
  }

  /** Follows a wait until the signal aborts. It takes the arguments of `Holder.quiesce`. */
  add(signal: AbortSignal, wait: RestartWait): void {
    if (signal.aborted) return;
    this.#waits.add(wait);
    signal.addEventListener("abort", () => this.#waits.delete(wait), { once: true });
  }
}

/** Counts the waits of this node's code for results, by a name such as that of a queue. */
export class AwaitedResults {
  readonly #counts = new ChurnMap<string, number>();

  get isEmpty(): boolean {
    return this.#counts.size === 0;
  }

  has(name: string): boolean {
    return this.#counts.has(name);
  }

  /** Counts a wait until the result is disposed of. */
  add(name: string): Disposable {
    this.#change(name, 1);
    return { [Symbol.dispose]: () => this.#change(name, -1) };
  }

  #change(name: string, by: number): void {
    const count = (this.#counts.get(name) ?? 0) + by;
    if (count === 0) this.#counts.delete(name);
    else this.#counts.set(name, count);
  }
}

function countOf(work: readonly RunningWork[]): number {
  return work.reduce((sum, { count = 1 }) => sum + count, 0);
}
