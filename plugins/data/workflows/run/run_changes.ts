/** Lets a long poll wait until its run changes, such as by replying to a signal or by ending. */
import { onAbort } from "../../../../core/mod.ts";

/** The waits of one shard. */
export class RunChanges {
  readonly #waits = new Map<string, Set<() => void>>();

  /** Resolves at the next change of a run, or when the signal aborts. */
  async next(id: string, signal: AbortSignal): Promise<void> {
    if (signal.aborted) return;
    const { promise, resolve } = Promise.withResolvers<void>();
    const waits = this.#waits.getOrInsertComputed(id, () => new Set()).add(resolve);
    using _abort = onAbort(signal, resolve);
    await promise;
    waits.delete(resolve);
    if (waits.size === 0) this.#waits.delete(id);
  }

  /** Ends the waits for a run. */
  changed(id: string): void {
    for (const resolve of this.#waits.get(id) ?? []) resolve();
  }

  /** Ends all waits. */
  close(): void {
    for (const id of this.#waits.keys()) this.changed(id);
  }
}
