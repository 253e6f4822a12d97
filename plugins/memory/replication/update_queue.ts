/**
 * Runs the updates that are requested together as one batch.
 *
 * No other code runs within a batch, so one search for earlier writes serves all its updates. They
 * also tend to write the same pages, such as a module's stack, which then need not fault each time.
 */
import { currentContext, inContext } from "../../../core/mod.ts";

/** A function that waits for its turn, and what becomes of its writes. */
export interface Change {
  readonly call: () => unknown;
  /**
   * - `update`: they are undone if it throws.
   * - `run`: they are kept if it throws.
   * - `reserve`: the same, and they may reach into the heap's reserve.
   * - `discard`: they are never kept.
   */
  readonly kind: "update" | "run" | "reserve" | "discard";
}

/** Runs functions synchronously, and resolves with their outcomes once those may be revealed. */
type RunBatch = (changes: readonly Change[]) => Promise<PromiseSettledResult<unknown>[]>;

interface Batch {
  readonly changes: Change[];
  readonly outcomes: PromiseWithResolvers<PromiseSettledResult<unknown>[]>;
}

/** The updates of one region that have not run yet. They wait for one microtask. */
export class UpdateQueue {
  readonly #runBatch: RunBatch;
  #batch: Batch | undefined;

  constructor(runBatch: RunBatch) {
    this.#runBatch = runBatch;
  }

  async add<T>(kind: Change["kind"], call: () => T): Promise<T> {
    if (this.#batch === undefined) {
      this.#batch = { changes: [], outcomes: Promise.withResolvers() };
      queueMicrotask(() => this.flush());
    }
    const { changes, outcomes } = this.#batch;
    const position = changes.length;
    const context = currentContext();
    changes.push({ kind, call: () => inContext(context, call) });
    const outcome = (await outcomes.promise)[position];
    if (outcome.status === "rejected") throw outcome.reason;
    return outcome.value as T;
  }

  /** Runs the waiting updates now. */
  flush(): void {
    const batch = this.#batch;
    this.#batch = undefined;
    batch?.outcomes.resolve(this.#runBatch(batch.changes));
  }
}
