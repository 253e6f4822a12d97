/** Repeats an operation that fails, with exponential backoff. */
import type { Host } from "../kernel/host.ts";
import { backOff, type BackoffConfig } from "./time.ts";

/** When {@linkcode retry} tries again. */
export interface RetryOptions {
  readonly host: Pick<Host, "sleep" | "random">;
  readonly backoff: BackoffConfig;
  /** Ends the wait between attempts. The first attempt is always made. */
  readonly signal?: AbortSignal;
  /** Decides after each failure, and so bounds the retries. @param attempts counts from 1. */
  shouldRetry(error: unknown, attempts: number): boolean;
}

/**
 * Calls `attempt` until it succeeds, and returns its result.
 * @throws the first error that is not to be retried, or the signal's reason.
 */
export async function retry<T>(
  { host, backoff, signal, shouldRetry }: RetryOptions,
  attempt: () => Promise<T>,
): Promise<T> {
  for (let failures = 0;; failures++) {
    try {
      return await attempt();
    } catch (error) {
      if (!shouldRetry(error, failures + 1)) throw error;
    }
    await backOff(host, backoff, failures, signal);
    signal?.throwIfAborted();
  }
}
