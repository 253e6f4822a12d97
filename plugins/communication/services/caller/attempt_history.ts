import type { AttemptFailure } from "./attempts.ts";
import { isIncompatibleNode } from "./failure_kinds.ts";

/** What the attempts of one call have shown so far. */
export class AttemptHistory {
  /** The attempts that have begun. */
  attempts = 0;
  /** True if a handler may have run for an attempt that has ended. */
  mayHaveRun = false;
  /** True if the latest attempt goes to a node that has reserved a place for it. */
  hasPlace = false;
  /** The failure that led to the latest retry. */
  lastFailure: AttemptFailure | undefined;
  /** True once an attempt has failed for a reason that may pass, unlike a node's version. */
  hasTransientFailure = false;

  /** Records a failure after which the call is retried. */
  addFailure(failure: AttemptFailure): void {
    this.lastFailure = failure;
    if (failure.mayHaveRun) this.mayHaveRun = true;
    if (!isIncompatibleNode(failure)) this.hasTransientFailure = true;
  }
}
