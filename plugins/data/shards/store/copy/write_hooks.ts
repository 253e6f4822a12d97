/** The one place where rows are derived from the changes of a shard's primary. */
import type { PendingChange } from "../replication/change_batch.ts";

/**
 * Returns a change together with the rows that follow from it, so that both commit in one entry.
 *
 * It runs before the change is appended, so reads still give the old values. It may throw to refuse
 * the change. The log may refuse it too, so an effect that needs the change belongs in `onCommit`.
 */
export type WriteHook<Cause> = (change: PendingChange, cause?: Cause) => PendingChange;

/** The hooks of one term of a primary. A writer may tell them a change's `Cause`. */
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
