/**
 * The host's side of live queries, for one session type. See live_queries.ts for the caller's side.
 *
 * Reading a live query's page registers a watch. When a committed change touches the watch's range,
 * its node gets one notice, and reads the page again. The watches of each term, which is a queried
 * value, are in an interval tree by their ranges.
 *
 * Each node collects the notices of all its watches with one long poll, its _feed_. A feed that is
 * not polled is forgotten, and its node then reads its pages again.
 */
import { type Host, indexLimits, MycnetError, type Timer } from "../../../../core/mod.ts";
import { sortable } from "../../shards/rows/row_order.ts";
import { type Interval, IntervalTree } from "./intervals.ts";
import { type ChangesInput, type Notices, type PageInput, pollMs, termsOf } from "./requests.ts";
import { termWithin } from "./rows.ts";

const feedExpiryMs = 3 * pollMs;
/** A node reports the watchers that have ended only with its next poll. */
const maxFeedWatches = 2 * indexLimits.watchers;
/** Bounds the memory of watches that have many terms each. */
const maxFeedTerms = 4 * maxFeedWatches;

/** An entry of a session that has changed. */
export interface ChangedEntry {
  readonly signature: string;
  readonly term: string;
  readonly position: string;
}

/** One live query. Its bounds are positions, the sort keys of entries, in their `sortable` form. */
interface Watch extends Interval {
  readonly id: number;
  readonly feed: Feed;
  readonly signature: string;
  readonly terms: readonly string[];
  readonly isBackward: boolean;
  /** The number of its latest read. */
  read: number;
  /** How many requests this host has had for that read. */
  requests: number;
  /**
   * The last position of this host's page, if that was full. A change beyond it needs no notice.
   */
  last: string | undefined;
  /** True from its notice until its next read, so that it gets only one. */
  isNotified: boolean;
}

interface Feed {
  readonly name: string;
  /** Tells this feed from a later one of the same name. */
  readonly instance: string;
  readonly watches: Map<number, Watch>;
  /** The ids of the watches that were notified since the last poll. */
  readonly changed: number[];
  /** The shards that have moved since the last poll. */
  readonly moved: Set<number>;
  /** The number of terms of all its watches. */
  terms: number;
  expiry: Timer | undefined;
  /** Ends the wait of its poll. */
  wake: (() => void) | undefined;
}

/**
 * The watches of one term. Their tree is built again at the first change after the set has changed.
 */
interface TermWatches {
  readonly watches: Set<Watch>;
  tree: IntervalTree<Watch> | undefined;
}

/** A watch during one request for its page. */
export interface WatchedRead {
  readonly instance: string;
  /** Notes the last position of a full page. */
  narrow(last: string): void;
}

/** All watches of a type on this host. */
export class Watchers implements Disposable {
  readonly #host: Host;
  readonly #feeds = new Map<string, Feed>();
  /** By signature, and then by term. */
  readonly #terms = new Map<string, Map<string, TermWatches>>();

  constructor(host: Host) {
    this.#host = host;
  }

  get isEmpty(): boolean {
    return this.#terms.size === 0;
  }

  /** True if a term has a watch. */
  has(signature: string, term: string): boolean {
    return this.#terms.get(signature)?.has(term) ?? false;
  }

  /**
   * Has a watch notified of later changes. Call it before its page is read.
   * @throws `overloaded`.
   */
  register(node: string, input: PageInput): WatchedRead {
    const { id, read, feed: feedId } = input.watch!;
    const feedName = `${node} ${feedId}`;
    const feed = this.#feeds.get(feedName) ?? this.#addFeed(feedName);
    const watch = feed.watches.get(id) ?? this.#addWatch(feed, input);
    // The request of an earlier read may arrive late, and must not reset the watch.
    if (read >= watch.read) {
      watch.requests = read === watch.read ? watch.requests + 1 : 1;
      watch.read = read;
      watch.last = undefined;
      watch.isNotified = false;
    }
    const narrow = (last: string): void => {
      // A second request of this read covers other shards, whose page may reach further.
      if (watch.read === read && watch.requests === 1) watch.last = sortable(last);
    };
    return { instance: feed.instance, narrow };
  }

  /** Notifies the watches whose pages may include committed changes. */
  notify(entries: readonly ChangedEntry[]): void {
    for (const { signature, term, position } of entries) {
      const ofTerm = this.#terms.get(signature)?.get(term);
      if (ofTerm === undefined) continue;
      const point = sortable(position);
      ofTerm.tree ??= new IntervalTree(ofTerm.watches);
      ofTerm.tree.forEachAround(point, (watch) => {
        if (!isBeyondPage(watch, point)) notify(watch);
      });
    }
  }

  /** Tells each feed that this host is no longer a shard's primary. */
  notifyOfMove(shard: number): void {
    for (const feed of this.#feeds.values()) {
      feed.moved.add(shard);
      feed.wake?.();
    }
  }

  /** Notifies every watch, because a shard's entries no longer count. */
  notifyAll(): void {
    for (const feed of this.#feeds.values()) feed.watches.forEach(notify);
  }

  /**
   * Waits a while for notified watches, and returns their ids. Returns null for an unknown feed.
   */
  async poll(node: string, input: ChangesInput): Promise<number[] | Notices | null> {
    const feed = this.#feeds.get(`${node} ${input.feed}`);
    if (feed?.instance !== input.instance) return null;
    if (input.isLast) {
      this.#removeFeed(feed);
      return null;
    }
    this.#renew(feed);
    for (const id of input.ended) this.#removeWatch(feed.watches.get(id));
    feed.wake?.(); // This ends an earlier poll that is still waiting.
    if (feed.changed.length === 0 && feed.moved.size === 0) {
      const woken = Promise.withResolvers<void>();
      using _timer = this.#host.after(pollMs, woken.resolve);
      feed.wake = woken.resolve;
      await woken.promise;
    }
    if (this.#feeds.get(feed.name) !== feed) return null;
    const changed = feed.changed.splice(0);
    const moved = [...feed.moved];
    feed.moved.clear();
    // Without moves, the answer is only the list of ids.
    return moved.length === 0 ? changed : { changed, moved };
  }

  [Symbol.dispose](): void {
    for (const feed of this.#feeds.values()) this.#removeFeed(feed);
  }

  #addFeed(name: string): Feed {
    const feed: Feed = {
      name,
      instance: this.#host.id(),
      watches: new Map(),
      changed: [],
      moved: new Set(),
      terms: 0,
      expiry: undefined,
      wake: undefined,
    };
    this.#feeds.set(name, feed);
    this.#renew(feed);
    return feed;
  }

  #renew(feed: Feed): void {
    feed.expiry?.[Symbol.dispose]();
    feed.expiry = this.#host.after(feedExpiryMs, () => this.#removeFeed(feed));
  }

  #removeFeed(feed: Feed): void {
    feed.expiry?.[Symbol.dispose]();
    for (const watch of feed.watches.values()) this.#removeWatch(watch);
    this.#feeds.delete(feed.name);
    feed.wake?.();
  }

  #addWatch(feed: Feed, input: PageInput): Watch {
    if (feed.watches.size >= maxFeedWatches) {
      throw new MycnetError("overloaded", `that node has ${maxFeedWatches} live queries already`);
    }
    const { signature, range: [after, before], isBackward } = input;
    const terms = [...new Set(termsOf(input))].map((it) => termWithin(input.partition, it));
    if (feed.terms + terms.length > maxFeedTerms) {
      const message = `the live queries of that node would have more than ${maxFeedTerms} values`;
      throw new MycnetError("overloaded", message);
    }
    const watch: Watch = {
      id: input.watch!.id,
      feed,
      signature,
      terms,
      after: sortable(after),
      before: sortable(before),
      isBackward,
      read: 0,
      requests: 0,
      last: undefined,
      isNotified: false,
    };
    feed.watches.set(watch.id, watch);
    feed.terms += terms.length;
    for (const term of terms) {
      const ofTerm = this.#terms.getOrInsertComputed(signature, () => new Map())
        .getOrInsertComputed(term, () => ({ watches: new Set(), tree: undefined }));
      ofTerm.watches.add(watch);
      ofTerm.tree = undefined;
    }
    return watch;
  }

  #removeWatch(watch: Watch | undefined): void {
    if (watch === undefined) return;
    watch.feed.watches.delete(watch.id);
    watch.feed.terms -= watch.terms.length;
    for (const term of watch.terms) {
      const ofIndex = this.#terms.get(watch.signature)!;
      const ofTerm = ofIndex.get(term)!;
      ofTerm.watches.delete(watch);
      ofTerm.tree = undefined;
      if (ofTerm.watches.size === 0) ofIndex.delete(term);
      if (ofIndex.size === 0) this.#terms.delete(watch.signature);
    }
  }
}

/** True if a position follows a full page, which a change there cannot affect. */
function isBeyondPage({ last, isBackward }: Watch, point: string): boolean {
  if (last === undefined) return false;
  return isBackward ? point < last : point > last;
}

/** Queues a watch's notice, unless it has had one since its last read. */
function notify(watch: Watch): void {
  if (watch.isNotified) return;
  watch.isNotified = true;
  watch.feed.changed.push(watch.id);
  watch.feed.wake?.();
}
