/**
 * Callers that wait until a primary has committed its entries and confirmed that it still leads.
 *
 * A round is one exchange with all backups, which proves that no other primary has taken over. The
 * callers of one turn share a promise, a _batch_. A batch is open until the flush _seals_ it with
 * the last entry and the round that it must wait for.
 */

/** Beyond this many batches, waiters join the latest one. */
const maxBatches = 1024;

/** The waiters of one turn. */
interface Batch extends PromiseWithResolvers<void> {
  sequence: number;
  round: number;
}

/** Batches of waiters, which settle in order. */
export class RoundWaiters {
  readonly #batches: Batch[] = [];
  #open: Batch | undefined;

  /** The promise of the batch that has no round yet. */
  get unsealed(): Promise<void> | undefined {
    return this.#open?.promise;
  }

  get isEmpty(): boolean {
    return this.#open === undefined && this.#batches.length === 0;
  }

  /** Opens a batch, or at the limit reopens the latest one. There must be no unsealed batch. */
  open(): Promise<void> {
    this.#open = this.#batches.length < maxBatches ? newBatch() : this.#batches.pop()!;
    return this.#open.promise;
  }

  /**
   * Closes the open batch, if any. It resolves once this entry is applied and this round confirmed.
   */
  seal(sequence: number, round: number): void {
    const batch = this.#open;
    if (batch === undefined) return;
    this.#open = undefined;
    batch.sequence = sequence;
    batch.round = round;
    this.#batches.push(batch);
  }

  /** Resolves the batches whose entry is applied and whose round is confirmed. */
  settle(applied: number, confirmed: number): void {
    const batches = this.#batches;
    while (batches.length > 0 && batches[0].sequence <= applied && batches[0].round <= confirmed) {
      batches.shift()!.resolve();
    }
  }

  rejectAll(error: Error): void {
    this.seal(Infinity, Infinity);
    for (const batch of this.#batches.splice(0)) {
      batch.promise.catch(() => {});
      batch.reject(error);
    }
  }
}

function newBatch(): Batch {
  const { promise, resolve, reject } = Promise.withResolvers<void>();
  return { promise, resolve, reject, sequence: 0, round: 0 };
}
