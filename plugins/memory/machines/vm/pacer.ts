/**
 * Decides when a guest's next checkpoint is due.
 *
 * Every pause costs the guest CPU time and clock time. So without a fixed interval, a checkpoint is
 * taken when something waits for it, and otherwise about once a second. A token bucket answers a lone
 * request at once, and pauses a busy guest only once per interval on average.
 */

/** The least time that a guest runs between two checkpoints, in ms. */
const leastGapMs = 2;
/** How many checkpoints may come early. A request often takes several: a handshake, and a reply. */
const burst = 4;
/** The time between an idle guest's checkpoints, in ms. */
const idleMs = 1000;
/** Long pauses, as of a large guest, stretch that so that they take this share of its time. */
const idlePauseShare = 0.01;
const maxIdleMs = 3000;
/** A silent guest is checkpointed after about so many dirty pages. Its next reply waits for them. */
const idlePages = 1024;
/** The time until the first checkpoint, in ms. Clients have already waited through a takeover. */
const firstMs = 4;
/** The factor by which that time grows. */
const growth = 1.5;

interface Pace {
  /** The fixed interval, or the least average one, in ms. */
  readonly interval: number;
  readonly onDemand: boolean;
}

/** The schedule of one QEMU process. Times are monotonic ms. */
export class Pacer {
  readonly #pace: Pace;
  #resumedAtMs: number;
  /** How long the guest runs if nothing waits. */
  #runMs: number;
  /** When the bucket will be full again. */
  #refilledAtMs = -Infinity;

  constructor(pace: Pace, nowMs: number) {
    this.#pace = pace;
    this.#resumedAtMs = nowMs;
    this.#runMs = Math.min(firstMs, pace.interval);
  }

  /** When the next checkpoint is due if nothing waits for it. */
  get latestMs(): number {
    return this.#resumedAtMs + this.#runMs;
  }

  /** When it is due if something does. */
  get earliestMs(): number {
    const { interval, onDemand } = this.#pace;
    if (!onDemand) return this.latestMs;
    const allowedMs = Math.max(
      this.#resumedAtMs + leastGapMs,
      this.#refilledAtMs - burst * interval,
    );
    return Math.min(allowedMs, this.latestMs);
  }

  /** Records a checkpoint of so many pages, for which the guest was paused between two times. */
  taken(pages: number, pausedAtMs: number, resumedAtMs: number): void {
    const { interval, onDemand } = this.#pace;
    const ranMs = pausedAtMs - this.#resumedAtMs;
    const limitMs = onDemand ? this.#silentMs(pages, ranMs, resumedAtMs - pausedAtMs) : interval;
    this.#runMs = Math.min(growth * this.#runMs, limitMs);
    const owedMs = Math.min(Math.max(0, this.#refilledAtMs - pausedAtMs), burst * interval);
    this.#refilledAtMs = resumedAtMs + owedMs + interval;
    this.#resumedAtMs = resumedAtMs;
  }

  /** Returns how long a guest without output may run, judged by its last checkpoint. */
  #silentMs(pages: number, ranMs: number, pauseMs: number): number {
    if (pages > idlePages) return Math.max(this.#pace.interval, ranMs * idlePages / pages);
    return Math.min(Math.max(idleMs, pauseMs / idlePauseShare), maxIdleMs);
  }
}
