/**
 * Decides for which subscribers `publish` waits.
 *
 * A publisher that never waits overruns even a healthy link. One that always waits lets a dead or
 * slow node hold up all others. So it waits for a full queue only while that moves, and is not
 * several times slower than another of the topic. A feed that it gives up on _lags_: it drops its
 * oldest values, and reports a gap.
 *
 * Publishers wait in groups, each only for the values before its own. If they waited for the whole
 * queue, none would resume as long as new ones, such as the handlers of requests, kept it full.
 */
import type { Host } from "../../../core/mod.ts";
import type { Feed } from "./feed.ts";

/** A subscriber is not waited for if another is so many times faster. */
const maxSlowdown = 4;
/** A subscriber's rate is judged only after values have waited for so long, in ms. */
const judgedAfterMs = 500;
/** It is compared with those that were sent values of the topic so recently before a wait, in ms. */
const recentMs = 1000;
/** How often a wait checks whether a feed has begun to lag, in ms. */
export const checkMs = 100;
/** A wait ends at this fill, so that the next values come in a burst that shows each link's rate. */
const resumeFill = 0.75;

/** The wait of one topic's publishers. */
export class Backpressure {
  readonly #clock: Pick<Host, "now">;
  readonly #topic: string;
  readonly #feeds: ReadonlySet<Feed>;
  /** The publishers that have begun to wait since the current group did. */
  #nextGroup: PromiseWithResolvers<void> | undefined;
  #isWaiting = false;
  #waitingSinceMs = 0;

  /** @param feeds the feeds that carry the topic. The set may change. */
  constructor(clock: Pick<Host, "now">, topic: string, feeds: ReadonlySet<Feed>) {
    this.#clock = clock;
    this.#topic = topic;
    this.#feeds = feeds;
  }

  /** Call this when a value has gone into a full queue. Returns what its publisher should await. */
  waitFor(feed: Feed): Promise<void> | undefined {
    if (feed.laggingTopics.has(this.#topic)) return undefined;
    if (!this.#isWaiting) {
      this.#waitingSinceMs = this.#clock.now();
      if (!this.#isAwaited(feed)) return undefined;
    }
    this.#nextGroup ??= Promise.withResolvers();
    const { promise } = this.#nextGroup;
    if (!this.#isWaiting) void this.#releaseGroups();
    return promise;
  }

  async #releaseGroups(): Promise<void> {
    this.#isWaiting = true;
    while (this.#nextGroup !== undefined) {
      const group = this.#nextGroup;
      this.#nextGroup = undefined;
      await this.#waitForQueued();
      group.resolve();
    }
    this.#isWaiting = false;
  }

  /** Waits until the values that are queued now would no longer fill a queue. */
  async #waitForQueued(): Promise<void> {
    const marks = Array.from(this.#feeds, (feed) => ({ feed, end: feed.queue.endOf(this.#topic) }));
    for (const { feed, end } of marks) {
      const hasRoom = () => feed.queue.fillOf(this.#topic, end) < resumeFill;
      while (this.#feeds.has(feed) && !hasRoom() && this.#isAwaited(feed)) {
        await feed.waitFor(hasRoom, checkMs);
      }
    }
  }

  #hasRoom({ queue }: Feed): boolean {
    return queue.fillOf(this.#topic) < resumeFill;
  }

  /** Returns true if a feed is full, and worth waiting for. If it is not worth that, it lags. */
  #isAwaited(feed: Feed): boolean {
    if (this.#hasRoom(feed) || feed.laggingTopics.has(this.#topic)) return false;
    const isLagging = feed.isStalled || this.#isOutpaced(feed);
    if (isLagging) feed.laggingTopics.add(this.#topic);
    return !isLagging;
  }

  #isOutpaced({ pace: { rate }, backloggedSinceMs = Infinity }: Feed): boolean {
    if (rate === 0 || this.#clock.now() - backloggedSinceMs < judgedAfterMs) return false;
    return this.#feeds.values().some((it) =>
      it.pace.rate > maxSlowdown * rate && this.#isActive(it)
    );
  }

  /** True if a wait would hold up values for a feed. */
  #isActive({ laggingTopics, sentAtMs }: Feed): boolean {
    const lastMs = sentAtMs.get(this.#topic) ?? -Infinity;
    return lastMs >= this.#waitingSinceMs - recentMs && !laggingTopics.has(this.#topic);
  }
}
