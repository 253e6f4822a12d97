/** Measures how long a link has been quiet, without reading the clock for each message. */

/** Notices activity only when it is polled, so it may report less than the true time. */
export class IdleTimer {
  #count: number | undefined;
  #sinceMs: number;

  /** @param count the count at `sinceMs`. Without it, the first poll starts the time. */
  constructor(sinceMs: number, count?: number) {
    this.#sinceMs = sinceMs;
    this.#count = count;
  }

  /** Returns the time since the last poll that found the count changed, or the link busy. */
  poll(count: number, isBusy: boolean, nowMs: number): number {
    if (isBusy || count !== this.#count) {
      this.#count = count;
      this.#sinceMs = nowMs;
    }
    return nowMs - this.#sinceMs;
  }
}
