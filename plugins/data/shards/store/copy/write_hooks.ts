/** Write hooks let features, such as indexes, add their own rows to each change of a primary. */
import type { PendingChange } from "../replication/change_batch.ts";

/**
 * Returns a change together with the rows that are derived from it, so that both commit in one
 * entry.
 *
 * It runs before the change is appended, so reads still return the old values. It may throw to
 * refuse the change. The log may refuse the change too, so side effects belong in `onCommit`.
 */
export type WriteHook<Cause> = (change: PendingChange, cause?: Cause) => PendingChange;

/** The hooks of one term. A writer may pass them the `Cause` of its change. */
export class WriteHooks<Cause = never> {
  /** Set while the shard has a backup's cut. It saves the old value of a row that will change. */
  saveForCut: ((key: string) => void) | undefined;
  readonly #hooks: WriteHook<Cause>[] = [];

  /** Adds a hook for the rest of the term. It sees the rows that earlier hooks have added. */
  add(hook: WriteHook<Cause>): void {
    this.#hooks.push(hook);
  }

  /** Returns the change to append. The cut comes last, so that it sees the derived rows too. */
  run(given: PendingChange, cause?: Cause): PendingChange {
    let change = given;
    for (const hook of this.#hooks) change = hook(change, cause);
    if (this.saveForCut !== undefined) {
      for (const { key } of change.rows) this.saveForCut(key);
    }
    return change;
  }
}
