/**
 * Tells whether work that has waited for a busy key can still finish.
 *
 * Under overload, a queue hands each call its turn just before the deadline. Its handler would have
 * its outside effects and then be given up, and so would every later one.
 */
import { CallError } from "../../../core/kit/failure.ts";

/** Work needs its usual time, and as much again up to this, in ms. */
const maxMarginMs = 250;
/** An estimate ends after this long without a sample, in ms. Refused work gives none. */
const expiryMs = 1000;

interface Samples {
  readonly lastMs: number;
  /** The shorter of the last two, so that one slow call refuses nothing. */
  readonly usualMs: number;
  readonly endedAtMs: number;
}

/** The recent durations of some kinds of work, such as methods. Times are monotonic. */
export class RecentDurations {
  readonly #samples = new Map<string, Samples>();

  record(kind: string, sinceMs: number, nowMs: number): void {
    const lastMs = nowMs - sinceMs;
    const usualMs = Math.min(lastMs, this.#recent(kind, sinceMs)?.lastMs ?? 0);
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
