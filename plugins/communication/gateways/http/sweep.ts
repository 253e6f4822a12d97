/** Runs many periodic tasks on a few timers. */
import { type Host, inCleanContext, type Timer } from "../../../../core/mod.ts";

/** The most tasks on one timer, which bounds how long they hold the event loop. */
const maxBatchSize = 512;

interface Batch {
  readonly tasks: Set<() => void>;
  readonly timer: Timer;
}

/** Runs each of its tasks once in every period. It has no timer without a task. */
export class Sweep {
  readonly #host: Host;
  readonly #periodMs: number;
  readonly #batches = new Set<Batch>();

  constructor(host: Host, periodMs: number) {
    this.#host = host;
    this.#periodMs = periodMs;
  }

  /** Runs a task until the result is disposed. The task must not throw. */
  add(task: () => void): Disposable {
    const batch = this.#batches.values().find((it) => it.tasks.size < maxBatchSize) ??
      this.#addBatch();
    batch.tasks.add(task);
    return { [Symbol.dispose]: () => this.#remove(batch, task) };
  }

  #addBatch(): Batch {
    const tasks = new Set<() => void>();
    const run = (): void => tasks.forEach((task) => task());
    const batch = { tasks, timer: inCleanContext(() => this.#host.every(this.#periodMs, run)) };
    this.#batches.add(batch);
    return batch;
  }

  #remove(batch: Batch, task: () => void): void {
    batch.tasks.delete(task);
    if (batch.tasks.size > 0) return;
    batch.timer[Symbol.dispose]();
    this.#batches.delete(batch);
  }
}
