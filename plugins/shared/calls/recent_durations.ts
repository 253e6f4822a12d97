/**
 * Tells whether work that has waited for a busy key or queue can still finish.
 *
 * Under overload, a queue hands each call its turn just before the deadline. Its handler would have
 * its outside effects and then be given up, and so would every later one.
 */
import { CallError } from "../../../core/mod.ts";
import { LruCache } from "../collections/lru_cache.ts";

/** Work needs its usual time, and as much again up to this, in ms. */
const maxMarginMs = 250;
/** An estimate ends after this long without a sample, in ms. Refused work gives none. */
const expiryMs = 1000;
/** Beyond this many kinds, the least busy one loses its estimate. */
const maxKinds = 256;

interface Samples {
  readonly lastMs: number;
  /** The shorter of the last two, so that one slow call refuses nothing. */
  readonly usualMs: number;
  readonly endedAtMs: number;
}

/** Names the work of one method at one key. It may take far longer at another key. */
export function kindOfWork(method: string, key: string): string {
  return `${method} ${key}`;
}

/** The recent durations of some kinds of work, such as methods. Times are monotonic. */
export class RecentDurations {
  readonly #samples = new LruCache<Samples>(maxKinds);
  #refusedAtMs = -Infinity;

  record(kind: string, sinceMs: number, nowMs: number): void {
    const lastMs = nowMs - sinceMs;
    const previous = this.#recent(kind, sinceMs);
    // Calls that have waited together for one late commit count as one slow call.
    const sharedMs = previous === undefined ? 0 : previous.endedAtMs - sinceMs;
    if (sharedMs > lastMs / 2) return;
    const usualMs = Math.min(lastMs, previous?.lastMs ?? 0);
    this.#samples.set(kind, { lastMs, usualMs, endedAtMs: nowMs });
  }

  /**
   * Decides whether work has enough time left to start.
   * @param waitedMs how long it has waited, if that is known.
   */
  admit(kind: string, leftMs: number, nowMs: number, waitedMs?: number): boolean {
    const usualMs = this.#recent(kind, nowMs)?.usualMs ?? 0;
    if (waitedMs !== undefined && isOtherWork(usualMs, leftMs, waitedMs)) return true;
    // Under lasting overload all work starts with just the margin, which any pause would exceed.
    const isOverloaded = nowMs - this.#refusedAtMs < expiryMs;
    const pauseMs = isOverloaded ? (waitedMs ?? 0) / 3 : 0;
    const marginMs = Math.min(maxMarginMs, Math.max(usualMs, pauseMs));
    if (usualMs === 0 || leftMs >= usualMs + marginMs) return true;
    this.#refusedAtMs = nowMs;
    return false;
  }

  /** Like `admit`, but returns the error for a call to a busy key that may not start. */
  refusal(kind: string, leftMs: number, nowMs: number, waitedMs?: number): CallError | undefined {
    if (this.admit(kind, leftMs, nowMs, waitedMs)) return undefined;
    const { usualMs } = this.#recent(kind, nowMs)!;
    const message =
      `the key was busy, and ${Math.round(leftMs)} ms were left for work that takes ` +
      `${Math.round(usualMs)} ms, so the handler did not run`;
    const remedy = "Make fewer concurrent calls to this key, or make its handlers faster.";
    return new CallError("overloaded", message, { remedy });
  }

  #recent(kind: string, nowMs: number): Samples | undefined {
    const samples = this.#samples.get(kind);
    return samples !== undefined && nowMs - samples.endedAtMs < expiryMs ? samples : undefined;
  }
}

/**
 * True if the estimate exceeds the whole timeout, so that it stems from slower inputs than the caller
 * expects. Such work may wait for half of its time, like any call.
 */
function isOtherWork(usualMs: number, leftMs: number, waitedMs: number): boolean {
  // A very short timeout is more likely the rest of one that was spent in another queue.
  return usualMs > waitedMs + leftMs && leftMs > Math.max(waitedMs, maxMarginMs);
}
