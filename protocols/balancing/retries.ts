/**
 * A retry budget per service, which applies on top of each call's own retry policy.
 *
 * Retries add load to a server exactly when it is overloaded. So a client retries at most a fifth
 * as many calls as were answered, plus a burst. After that, failures reach the callers at once.
 * Modelled on Finagle's retry budgets and gRPC's retry throttling (proposal A6).
 *
 * Retries after a lost link do not use the budget: a restarting server is not overloaded.
 */

/** A per-service retry budget, which limits retries to a fraction of responses plus a burst. */
export class RetryAllowance {
  /** The remaining budget, counted in responses. Services with a full budget have no entry. */
  readonly #left = new Map<string, number>();
  readonly #answersPerRetry: number;
  readonly #burst: number;

  /**
   * Creates a full budget.
   * @param answersPerRetry responses that earn one retry. Default 5.
   * @param burst the maximum and initial number of retries. Default 100.
   */
  constructor(answersPerRetry = 5, burst = 100) {
    this.#answersPerRetry = answersPerRetry;
    this.#burst = burst * answersPerRetry;
  }

  /** Spends one retry. Returns false if the budget is exhausted. */
  spend(service: string): boolean {
    const left = this.#left.get(service) ?? this.#burst;
    if (left < this.#answersPerRetry) return false;
    this.#left.set(service, left - this.#answersPerRetry);
    return true;
  }

  /** Records a response, which refills the budget. */
  answered(service: string): void {
    if (this.#left.size === 0) return;
    const left = this.#left.get(service);
    if (left === undefined) return;
    if (left + 1 < this.#burst) this.#left.set(service, left + 1);
    else this.#left.delete(service);
  }
}
