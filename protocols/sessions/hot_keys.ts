/** Finds the most called keys in bounded memory, with the Misra-Gries frequent items algorithm. */

/** A frequently called key. */
export interface HotKey {
  /** The session's key. */
  readonly key: string;
  /** A lower bound of its recent call rate. */
  readonly callsPerSecond: number;
}

const counters = 64;
const windowMs = 10_000;

/** The call rates of the last 10 to 20 s. It finds each key that gets over 1/64 of the calls. */
export class HotKeys {
  #current = new Map<string, number>();
  #previous = new Map<string, number>();
  #windowStart = -Infinity;
  #previousMs = 0;

  /** Counts a call. */
  count(key: string, now: number): void {
    this.#advance(now);
    const current = this.#current;
    const count = current.get(key);
    if (count !== undefined || current.size < counters) {
      current.set(key, (count ?? 0) + 1);
      return;
    }
    // All counters are taken: decrement each, and drop those that reach zero.
    this.#current = new Map();
    for (const [other, calls] of current) if (calls > 1) this.#current.set(other, calls - 1);
  }

  /** Returns the most called keys, highest rate first. */
  top(limit: number, now: number): HotKey[] {
    this.#advance(now);
    const seconds = Math.max(1000, this.#previousMs + now - this.#windowStart) / 1000;
    const calls = new Map(this.#previous);
    for (const [key, count] of this.#current) calls.set(key, count + (calls.get(key) ?? 0));
    return [...calls].sort((a, b) => b[1] - a[1]).slice(0, limit)
      .map(([key, count]) => ({ key, callsPerSecond: count / seconds }));
  }

  /** Starts a new window if the current one is over, or if the clock has gone back. */
  #advance(now: number): void {
    const age = now - this.#windowStart;
    if (age >= 0 && age < windowMs) return;
    const isRecent = age >= 0 && age < 2 * windowMs;
    this.#previous = isRecent ? this.#current : new Map();
    this.#previousMs = isRecent ? age : 0;
    this.#current = new Map();
    this.#windowStart = now;
  }
}
