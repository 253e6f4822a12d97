/**
 * A quota that many holders share fairly, without dividing it in advance.
 *
 * Each holder may have as much as is still free (Choudhury and Hahne, "Dynamic queue length
 * thresholds for shared-memory packet switches", 1998). A lone holder gets half of the limit. Each
 * of n busy holders gets 1/(n+1), and that much stays free for a new one.
 *
 * A holder is a node id once it is authenticated, and the remote address before that.
 */

/** The minimum number of holders before idle ones are swept. */
const minSweepSize = 64;

/** Returns how much of `limit` one holder may have while the others hold `others` in total. */
export function fairShare(limit: number, others: number): number {
  return Math.max(0, (limit - others) / 2);
}

/** A limit with a dynamic threshold for each holder. */
export class FairShareQuota {
  readonly #limit: () => number;
  // Idle holders stay until a sweep. A lone caller acquires and releases for each request, and a
  // Map is rebuilt often when the same key is deleted and added repeatedly.
  readonly #held = new Map<string, { amount: number }>();
  #sweepAt = minSweepSize;
  #total = 0;

  /** @param limit the total limit, or a function if it can change. One holder gets at most half. */
  constructor(limit: number | (() => number)) {
    this.#limit = typeof limit === "number" ? () => limit : limit;
  }

  /** The amount that all holders have. */
  get total(): number {
    return this.#total;
  }

  /** Returns the amount that a holder has. */
  of(holder: string): number {
    return this.#held.get(holder)?.amount ?? 0;
  }

  /** The holder with the largest amount, or undefined if nothing is held. It scans all holders. */
  get greatest(): string | undefined {
    let greatest: string | undefined;
    let most = 0;
    for (const [holder, { amount }] of this.#held) {
      if (amount > most) [greatest, most] = [holder, amount];
    }
    return greatest;
  }

  /** True if `take` would succeed. A holder that has nothing may take all that is free. */
  fits(holder: string, amount = 1): boolean {
    const limit = this.#limit();
    const free = limit - this.#total - amount;
    if (free < 0) return false;
    // It fits even if this holder has the whole total.
    if (this.#total + amount <= free) return true;
    const held = this.of(holder);
    return held === 0 || held + amount <= fairShare(limit, this.#total - held);
  }

  /** Takes an amount if that leaves the others their share. */
  take(holder: string, amount = 1): boolean {
    if (!this.fits(holder, amount)) return false;
    this.hold(holder, amount);
    return true;
  }

  /** Records an amount even beyond the limit, such as one restored after a restart. */
  hold(holder: string, amount = 1): void {
    const held = this.#held.get(holder);
    if (held === undefined) this.#held.set(holder, { amount });
    else held.amount += amount;
    this.#total += amount;
  }

  /** Releases an amount. */
  give(holder: string, amount = 1): void {
    const held = this.#held.get(holder);
    if (held !== undefined) held.amount = Math.max(0, held.amount - amount);
    this.#total -= amount;
    if (this.#held.size > this.#sweepAt) this.#sweep();
  }

  /** Removes idle holders. */
  #sweep(): void {
    for (const [holder, { amount }] of this.#held) if (amount === 0) this.#held.delete(holder);
    this.#sweepAt = Math.max(minSweepSize, 2 * this.#held.size);
  }
}
