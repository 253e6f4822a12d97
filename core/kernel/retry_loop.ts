/** Repeats the start of the plugins that are declared but do not run. */
import { MycnetError } from "./errors.ts";
import type { Host } from "./host.ts";

/** The first and the longest wait before an attempt, in ms. Each is shortened by up to a half. */
const firstWaitMs = 1000;
const longestWaitMs = 30_000;

/** Makes attempts with exponential backoff, until one succeeds or the loop is interrupted. */
export class RetryLoop {
  readonly #host: Host;
  readonly #attempt: (signal: AbortSignal) => Promise<boolean>;
  #current: AbortController | undefined;

  /** @param attempt resolves with true if no further one is needed. */
  constructor(host: Host, attempt: (signal: AbortSignal) => Promise<boolean>) {
    this.#host = host;
    this.#attempt = attempt;
  }

  /** Starts from the first wait, in place of any earlier loop. */
  start(): void {
    void this.#run(this.takeOver());
  }

  /** Ends the loop, and returns the signal for an attempt that the caller makes itself. */
  takeOver(): AbortSignal {
    this.interrupt();
    this.#current = new AbortController();
    return this.#current.signal;
  }

  /** Ends the loop, and aborts the signal of a running attempt. */
  interrupt(): void {
    this.#current?.abort(new MycnetError("aborted", "A reload or a stop has ended the retry"));
    this.#current = undefined;
  }

  async #run(signal: AbortSignal): Promise<void> {
    const host = this.#host;
    for (let waitMs = firstWaitMs; !signal.aborted; waitMs = Math.min(2 * waitMs, longestWaitMs)) {
      // All nodes lose a database together, and should not return to it together.
      const jitteredMs = waitMs * (1 - host.random() / 2);
      const attempt = host.sleep(jitteredMs, signal).then(() => this.#attempt(signal));
      if (await attempt.catch(() => false)) return;
    }
  }
}
