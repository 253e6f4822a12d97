/**
 * Tells whether work that has waited for a busy key can still finish.
 *
 * Under overload, a queue hands each call its turn just before the deadline. Its handler would have
 * its outside effects and then be given up, and so would every later one.
 */
import { CallError } from "../../../core/kit/failure.ts";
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

  record(kind: string, sinceMs: number, nowMs: number): void {
    const lastMs = nowMs - sinceMs;
    const previous = this.#recent(kind, sinceMs);
    // Calls that have waited together for one late commit count as one slow call.
    const sharedMs = previous === undefined ? 0 : previous.endedAtMs - sinceMs;
    if (sharedMs > lastMs / 2) return;
    const usualMs = Math.min(lastMs, previous?.lastMs ?? 0);
    this.#samples.set(kind, { lastMs, usualMs, endedAtMs: nowMs });
  }

  /** Returns the error for work that has too little time left, or undefined if it may start. */
  refusal(kind: string, leftMs: number, nowMs: number): CallError | undefined {
    const usualMs = this.#recent(kind, nowMs)?.usualMs ?? 0;
    if (usualMs === 0 || leftMs >= usualMs + Math.min(usualMs, maxMarginMs)) return undefined;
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
