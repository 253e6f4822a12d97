/**
 * Holds the answer of a call back until the outbox has delivered the call's messages.
 *
 * Otherwise the caller's next request could overtake them: a signal would find no run, or
 * a job would start before an earlier one of its key. But a receiver's outage must not fail the
 * senders' calls. So once a delivery fails or stalls, no answer waits until delivery works again.
 */
import type { Deadline, Deadlines } from "../../../../core/mod.ts";

/** How long a batch may take before answers stop waiting for it, in ms. It outlasts a failover. */
const stallMs = 2000;

interface Wait {
  readonly row: string;
  readonly end: () => void;
}

/** The answers that wait for the rows of one destination. */
export class DeliveryWaits {
  readonly #deadlines: Deadlines;
  readonly #waits = new Set<Wait>();
  #stall: Deadline | undefined;
  #isStalled = false;

  constructor(deadlines: Deadlines) {
    this.#deadlines = deadlines;
  }

  /** Resolves when a row is delivered, the delivery stalls, or `limitMs` have passed. */
  until(row: string, limitMs: number): Promise<void> | undefined {
    if (this.#isStalled) return undefined;
    const { promise, resolve } = Promise.withResolvers<void>();
    const end = (): void => {
      this.#waits.delete(wait);
      deadline?.cancel();
      resolve();
    };
    const wait = { row, end };
    const deadline = limitMs === Infinity ? undefined : this.#deadlines.add(limitMs, end);
    this.#waits.add(wait);
    return promise;
  }

  /**
   * Call this before a batch is sent. @param first its oldest row. All earlier rows are delivered.
   */
  sending(first: string): void {
    for (const { row, end } of this.#waits) if (row < first) end();
    this.#stall = this.#deadlines.add(stallMs, () => this.giveUp());
  }

  /** Call this when the batch has arrived. */
  delivered(): void {
    this.#stall?.cancel();
    this.#isStalled = false;
  }

  /** Ends all waits, and allows no others until a batch has arrived. */
  giveUp(): void {
    this.#stall?.cancel();
    this.#isStalled = true;
    for (const { end } of this.#waits) end();
  }
}
