/** Hot spot detection: a server that gets too many of this node's calls, whatever the balancer. */

/** Calls a second, averaged over the window, above which a server is a hot spot. */
export const defaultHotSpotRate = 1000;

const windowMs = 60_000;
/** At most one sample is kept for this long, which bounds them to 13. */
const sampleEveryMs = 5000;
/**
 * A hot spot ends below this fraction of the threshold, so that a server near the threshold is
 * counted once.
 */
const coolsBelow = 0.8;

/** Counts the calls to one server over a rolling window of a minute. */
export class HotSpotDetector {
  /** Calls sent so far. The call path only increments it. */
  calls = 0;
  /** Whether the server was a hot spot at the last sample. */
  hot = false;
  readonly #samples: { readonly atMs: number; readonly calls: number }[] = [];

  /** Updates {@linkcode hot}. Returns true if the server has just become a hot spot. */
  sample(perSecond: number, nowMs: number): boolean {
    const samples = this.#samples;
    while (samples.length > 0 && nowMs - samples[0].atMs > windowMs) samples.shift();
    if (nowMs - (samples.at(-1)?.atMs ?? -Infinity) >= sampleEveryMs) {
      samples.push({ atMs: nowMs, calls: this.calls });
    }
    const rate = (this.calls - samples[0].calls) * 1000 / windowMs;
    const wasHot = this.hot;
    this.hot = rate > (wasHot ? coolsBelow : 1) * perSecond;
    return this.hot && !wasHot;
  }
}
