/**
 * Decides for which subscribers `publish` waits.
 *
 * A publisher that never waits overruns even a healthy link. One that always waits lets a dead or
 * slow node hold up all others. So it waits for a full queue only while that moves, and is not
 * several times slower than another of the topic. A feed that it gives up on _lags_: it drops its
 * oldest values, and reports a gap.
 */
import type { Host } from "../../../core/mod.ts";
import type { Feed } from "./feed.ts";

/** A subscriber is not waited for if another is so many times faster. */
const maxSlowdown = 4;
/** A subscriber's rate is judged only after values have waited for so long, in ms. */
const judgedAfterMs = 500;
/** How often a wait checks whether a feed has begun to lag, in ms. */
export const checkMs = 100;
/** A wait ends at this fill, so that the next values come in a burst that shows each link's rate. */
const resumeFill = 0.75;

/** The wait of one topic's publishers. */
export class Backpressure {
  readonly #clock: Pick<Host, "now">;
  readonly #topic: string;
  readonly #feeds: ReadonlySet<Feed>;
  #waiting: Promise<void> | undefined;

  /** @param feeds the feeds that carry the topic. The set may change. */
  constructor(clock: Pick<Host, "now">, topic: string, feeds: ReadonlySet<Feed>) {
    this.#clock = clock;
    this.#topic = topic;
    this.#feeds = feeds;
  }

  /** Call this when a value has gone into a full queue. Returns what its publisher should await. */
  waitFor(feed: Feed): Promise<void> | undefined {
    if (feed.isLagging) return undefined;
    if (this.#waiting === undefined && this.#holdsUp(feed)) this.#waiting = this.#wait();
    return this.#waiting;
  }

  async #wait(): Promise<void> {
    let awaited = this.#awaitedFeeds();
    do {
      const [feed] = awaited;
      await feed!.waitFor(() => this.#hasRoom(feed!), checkMs);
      awaited = this.#awaitedFeeds();
    } while (awaited.length > 0);
    this.#waiting = undefined;
  }

  #awaitedFeeds(): Feed[] {
    return [...this.#feeds].filter((it) => !this.#hasRoom(it) && this.#holdsUp(it));
  }

  #hasRoom({ queue }: Feed): boolean {
    return queue.fillOf(this.#topic) < resumeFill;
  }

  /** Returns true if a full feed is worth waiting for. Otherwise marks it as lagging. */
  #holdsUp(feed: Feed): boolean {
    feed.isLagging ||= feed.isStalled || this.#isOutpaced(feed);
    return !feed.isLagging;
  }

  #isOutpaced({ pace: { rate }, backloggedSinceMs = Infinity }: Feed): boolean {
    if (rate === 0 || this.#clock.now() - backloggedSinceMs < judgedAfterMs) return false;
    return this.#feeds.values().some((it) => !it.isLagging && it.pace.rate > maxSlowdown * rate);
  }
}
