/**
 * Measures the latency of this node's outgoing requests.
 *
 * A request's latency runs from the event loop turn in which it was queued until its response's
 * bytes were read. The link already reads the clock once at each of those points, so every request
 * is measured without sampling or extra clock reads, and recording costs an increment.
 *
 * There are two outputs: a histogram per message type since the node started, and recent
 * percentiles across all types. The percentiles use two rotating windows of 30 s, and so cover the
 * last 30 to 60 s.
 */
import { typeSlot, typeSlotName, typeSlots } from "@mycnet/protocols/link";
import type { HistogramValue } from "../../../core/mod.ts";

/** How long a window is, in ms. */
export const windowMs = 30_000;

/** The reported bucket bounds, in microseconds: 64 µs to 8.4 s. */
const boundsUs: readonly number[] = Array.from({ length: 18 }, (_, i) => 2 ** (6 + i));
const boundsSeconds: readonly number[] = boundsUs.map((us) => us / 1e6);

/** Converts a histogram to a metric value, in seconds. */
export function histogramValue(histogram: Histogram): HistogramValue {
  return {
    bounds: boundsSeconds,
    cumulative: histogram.cumulative(boundsUs),
    count: histogram.count,
    sum: histogram.sumMs / 1000,
  };
}

/** Durations of requests. */
export class LatencyMeter {
  readonly #byType: (Histogram | undefined)[] = new Array(typeSlots).fill(undefined);
  readonly #recent = new RecentDurations();

  /**
   * Records that `times` requests of a type were answered after `ms`, at the monotonic time
   * `nowMs`.
   */
  record(type: number, ms: number, nowMs: number, times = 1): void {
    (this.#byType[typeSlot(type)] ??= new Histogram()).record(ms, times);
    this.#recent.record(ms, nowMs, times);
  }

  /** Percentiles across all types: see {@linkcode RecentDurations.percentilesMs}. */
  percentilesMs(shares: readonly number[], nowMs: number): (number | undefined)[] {
    return this.#recent.percentilesMs(shares, nowMs);
  }

  /** Durations in seconds by type since the node started; types without any are left out. */
  byType(): [name: string, value: HistogramValue][] {
    return this.#byType.flatMap((histogram, slot) =>
      histogram === undefined ? [] : [[typeSlotName(slot), histogramValue(histogram)]]
    );
  }
}

/** Durations of the last 30 to 60 s. */
export class RecentDurations {
  #recent = new Histogram();
  #before = new Histogram();
  #windowEndMs = -Infinity;

  /** Records a duration `times` times, at the monotonic time `nowMs`. */
  record(ms: number, nowMs: number, times: number): void {
    if (nowMs >= this.#windowEndMs) this.#rotate(nowMs);
    this.#recent.record(ms, times);
  }

  /**
   * Returns recent percentiles in milliseconds. They are undefined if nothing was recorded
   * recently.
   */
  percentilesMs(shares: readonly number[], nowMs: number): (number | undefined)[] {
    if (nowMs >= this.#windowEndMs) this.#rotate(nowMs);
    const both = new Histogram();
    both.add(this.#before);
    both.add(this.#recent);
    return shares.map((share) => both.quantileMs(share));
  }

  /** Rotates the windows. */
  #rotate(nowMs: number): void {
    const oldest = this.#before;
    this.#before = this.#recent;
    this.#recent = oldest;
    oldest.clear();
    // After more than a window without activity, the previous window is stale too.
    if (nowMs >= this.#windowEndMs + windowMs) this.#before.clear();
    this.#windowEndMs = nowMs + windowMs;
  }
}

// The code below is a log-linear histogram of durations in whole microseconds.
//
// Each power of two is divided into eight equal buckets, so 200 fixed buckets cover 1 µs to 134 s
// with an error of at most an eighth. Recording is a bit count, a shift and an increment, and never
// allocates. This is the layout of HdrHistogram (Gil Tene) with three significant bits. Upper
// bounds are inclusive, as in Prometheus, so a power of two is an exact bound.

/** The base-2 logarithm of the number of buckets per power of two. */
const subBits = 3;
const sub = 1 << subBits;
/** The longest distinguishable duration, in microseconds. Longer durations are clamped to it. */
const maxUs = 2 ** 27;

/** How many buckets there are. */
export const bucketCount: number = bucketOf(maxUs) + 1;

/** The bucket of a duration in whole microseconds, at least 1. */
function bucketOf(us: number): number {
  const below = us - 1; // So that upper bounds are inclusive.
  if (below < sub) return below;
  const shift = 31 - Math.clz32(below) - subBits;
  return (shift << subBits) + (below >>> shift);
}

/** The largest duration that falls into a bucket, in microseconds. */
export function upperUs(bucket: number): number {
  if (bucket < sub) return bucket + 1;
  const shift = (bucket >> subBits) - 1;
  return (sub + (bucket & (sub - 1)) + 1) * 2 ** shift;
}

/** Counts of durations. */
export class Histogram {
  readonly #counts: Float64Array = new Float64Array(bucketCount);
  #count = 0;
  #sumMs = 0;

  /** How many durations were recorded. */
  get count(): number {
    return this.#count;
  }

  /** Their sum in milliseconds, exact. */
  get sumMs(): number {
    return this.#sumMs;
  }

  /**
   * Records a duration in milliseconds, `times` times. Negative and non-finite values are ignored.
   */
  record(ms: number, times = 1): void {
    if (!(ms >= 0 && ms < Infinity)) return;
    const us = ms * 1000;
    this.#counts[us >= maxUs ? bucketCount - 1 : bucketOf(us <= 1 ? 1 : Math.ceil(us))]! += times;
    this.#count += times;
    this.#sumMs += ms * times;
  }

  /** Adds the counts of another histogram. */
  add(other: Histogram): void {
    for (let bucket = 0; bucket < bucketCount; bucket++) {
      this.#counts[bucket]! += other.#counts[bucket]!;
    }
    this.#count += other.#count;
    this.#sumMs += other.#sumMs;
  }

  /** Forgets everything. */
  clear(): void {
    this.#counts.fill(0);
    this.#count = 0;
    this.#sumMs = 0;
  }

  /**
   * Returns a quantile in milliseconds, overestimated by at most an eighth.
   * @param share 0 to 1.
   * @returns undefined when nothing was recorded.
   */
  quantileMs(share: number): number | undefined {
    if (this.#count === 0) return undefined;
    const rank = Math.max(1, Math.ceil(share * this.#count));
    let seen = 0;
    for (let bucket = 0; bucket < bucketCount; bucket++) {
      seen += this.#counts[bucket]!;
      if (seen >= rank) return upperUs(bucket) / 1000;
    }
    return upperUs(bucketCount - 1) / 1000;
  }

  /**
   * Returns, for each bound, the number of durations that do not exceed it.
   * @param boundsUs ascending powers of two in microseconds, below the longest duration. Other
   * bounds would fall inside a bucket.
   */
  cumulative(boundsUs: readonly number[]): number[] {
    const found: number[] = [];
    let bucket = 0;
    let seen = 0;
    for (const bound of boundsUs) {
      for (; bucket < bucketCount && upperUs(bucket) <= bound; bucket++) {
        seen += this.#counts[bucket]!;
      }
      found.push(seen);
    }
    return found;
  }
}
