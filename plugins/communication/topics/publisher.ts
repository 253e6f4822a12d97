/** The publishing side: keeps a feed to each node that subscribes to one of this node's topics. */
import { Condition, inCleanContext, MycnetError, raceTimeout } from "../../../core/mod.ts";
import { maxTopics } from "../../shared/calls/topic_record.ts";
import { Backpressure, checkMs } from "./backpressure.ts";
import type { TopicValue } from "./batch.ts";
import { Feed, type FeedDependencies } from "./feed.ts";
import { answerMs, type TopicDirectory } from "./topic_directory.ts";
import { topicHash } from "./wire.ts";

/** The largest encoded value, in bytes. */
export const maxValueBytes = 1024 * 1024;
/** A caller that awaits `publish` in a loop pauses after so many bytes, so that sockets are served. */
const bytesPerTurn = 512 * 1024;
/** So many first values of a topic may wait even if the node's budget is exceeded, in bytes. */
const minSearchBytes = 8 * 1024 * 1024;
/** What a value counts for beyond its bytes, in the limits of this file. */
const overheadBytes = 128;

/** A topic that this node has published. */
interface PublishedTopic {
  readonly name: string;
  readonly hash: number;
  /** The feeds of the nodes whose records list the topic. */
  readonly feeds: Set<Feed>;
  readonly backpressure: Backpressure;
  /** Set until this node has looked for the topic's subscribers. */
  search: Search | undefined;
  /** True if values of it were lost in a reload. */
  hasLostValues: boolean;
}

/** The first values of a topic, which wait until its subscribers are known. */
interface Search {
  readonly values: TopicValue[];
  bytes: number;
  readonly done: Promise<void>;
}

/** Sends published values to other nodes. */
export class Publisher implements Disposable {
  readonly #dependencies: FeedDependencies;
  readonly #directory: TopicDirectory;
  readonly #topics = new Map<string, PublishedTopic>();
  readonly #feeds = new Map<string, Feed>();
  readonly #recordsChanged = new Condition();
  #isDisposed = false;
  #bytesInTurn = 0;
  #pause: Promise<void> | undefined;

  constructor(directory: TopicDirectory, dependencies: FeedDependencies) {
    this.#directory = directory;
    this.#dependencies = dependencies;
  }

  /** See `Topics.publish`. @throws `too_large`, `overloaded`. */
  publish(value: TopicValue): Promise<void> | undefined {
    const name = value.subject[0]!;
    const { length } = value.bytes;
    if (length > maxValueBytes) throw tooLarge(name, length);
    const topic = this.#topics.get(name) ?? this.#addTopic(name);
    if (topic.search !== undefined) return this.#hold(topic.search, value);
    const room = this.#send(topic, value);
    this.#bytesInTurn += length + overheadBytes;
    if (room !== undefined || this.#bytesInTurn < bytesPerTurn) return room;
    this.#pause ??= new Promise((resolve) => {
      this.#dependencies.host.after(1, () => {
        this.#bytesInTurn = 0;
        this.#pause = undefined;
        resolve();
      });
    });
    return this.#pause;
  }

  /** The topics of which a subscriber may lack values, without knowing it. */
  get unflushedTopics(): string[] {
    const isUnflushed = ({ search, feeds }: PublishedTopic): boolean =>
      search !== undefined || feeds.values().some((it) => !it.isFlushed);
    return [...this.#topics.values()].filter(isUnflushed).map((it) => it.name);
  }

  /** Returns a promise while this node looks for a topic's subscribers. */
  searchOf(name: string): Promise<void> | undefined {
    return this.#topics.get(name)?.search?.done;
  }

  /** Reports a gap to the subscribers of a topic that the previous instance has left unflushed. */
  resume(name: string): void {
    this.#addTopic(name).hasLostValues = true;
  }

  /** Opens, updates or ends the feed to a node, according to its record. */
  review(node: string): void {
    if (this.#isDisposed) return;
    const record = this.#directory.nodes.get(node);
    const shared = [...this.#topics.values()].filter((it) => record?.subscribes.has(it.hash));
    let feed = this.#feeds.get(node);
    if (feed !== undefined) {
      const isOver = shared.length === 0 || feed.generation !== record?.generation;
      for (const topic of this.#topics.values()) {
        if (isOver || !shared.includes(topic)) topic.feeds.delete(feed);
      }
      if (isOver) {
        feed[Symbol.dispose]();
        this.#feeds.delete(node);
        feed = undefined;
      }
    }
    if (record !== undefined && shared.length > 0) {
      feed ??= new Feed(record.actor, record.generation, this.#dependencies);
      feed.subscriber = record.actor;
      this.#feeds.set(node, feed);
      for (const topic of shared) {
        const hasMissed = topic.search === undefined || topic.hasLostValues;
        if (!topic.feeds.has(feed)) feed.addTopic(topic.name, hasMissed);
        topic.feeds.add(feed);
      }
    }
    this.#recordsChanged.changed();
  }

  reapplyPolicy(): void {
    for (const feed of this.#feeds.values()) feed.reapplyPolicy();
  }

  /**
   * Fetches a subscriber's filters, once its record lists the topics that it names.
   * @returns why the policy has refused one of them, if it has.
   * @throws if this node may still leave out values that they match.
   */
  async refresh(node: string, topics: readonly number[]): Promise<string | undefined> {
    const published = [...this.#topics.values()].filter((it) => topics.includes(it.hash));
    const isListed = () =>
      published.every((it) => this.#directory.nodes.get(node)?.subscribes.has(it.hash));
    const late = new AbortController();
    using _timer = this.#dependencies.host.after(answerMs, () => late.abort());
    await this.#recordsChanged.until(isListed, late.signal).catch(() => {});
    if (!isListed()) throw new Error("the subscriber's record has not arrived");
    const feed = this.#feeds.get(node);
    if (feed === undefined) return undefined;
    if (!await feed.refresh()) throw new Error("the filters could not be fetched");
    const { refusal } = feed;
    feed.refusal = undefined;
    return refusal;
  }

  /** Waits while values are on their way and their queues move, for at most `limitMs`. */
  async flush(limitMs: number): Promise<void> {
    if (this.#topics.size === 0) return;
    const { host } = this.#dependencies;
    const untilMs = host.now() + limitMs;
    const searches = Array.from(this.#topics.values(), (it) => it.search?.done);
    await raceTimeout<unknown>(host, limitMs, Promise.all(searches), () => {});
    for (const feed of this.#feeds.values()) {
      while (!feed.isFlushed && !feed.isStalled && host.now() < untilMs) {
        await feed.waitFor(() => feed.isFlushed, checkMs);
      }
    }
  }

  /** Sends what is still queued, and tells the subscribers that have missed nothing. */
  async close(): Promise<void> {
    if (this.#topics.size === 0) return;
    await this.flush(answerMs);
    const closed = Promise.allSettled(Array.from(this.#feeds.values(), (it) => it.close()));
    await raceTimeout<unknown>(this.#dependencies.host, answerMs, closed, () => {});
  }

  [Symbol.dispose](): void {
    this.#isDisposed = true;
    for (const feed of this.#feeds.values()) feed[Symbol.dispose]();
  }

  /** Returns a promise if the value has gone into a full queue that is worth waiting for. */
  #send({ feeds, backpressure }: PublishedTopic, value: TopicValue): Promise<void> | undefined {
    let room: Promise<void> | undefined;
    for (const feed of feeds) {
      const isFull = feed.wants(value.subject) && feed.push(value);
      if (isFull) room = backpressure.waitFor(feed) ?? room;
    }
    return room;
  }

  #hold(search: Search, value: TopicValue): Promise<void> | undefined {
    const { budget } = this.#dependencies;
    if (budget.isExceeded && search.bytes > minSearchBytes) {
      throw new MycnetError("overloaded", `too many values of "${value.subject[0]}" are waiting`, {
        remedy: "Await node.publish.",
      });
    }
    const bytes = value.bytes.length + overheadBytes;
    search.values.push(value);
    search.bytes += bytes;
    budget.usedBytes += bytes;
    return search.bytes < bytesPerTurn ? undefined : search.done;
  }

  #addTopic(name: string): PublishedTopic {
    if (this.#topics.size >= maxTopics) {
      throw new MycnetError("overloaded", `this node has already published ${maxTopics} topics`, {
        remedy: 'Put the part of the name that varies in a parameter, as in "order.{id}".',
      });
    }
    const hash = topicHash(name);
    const feeds = new Set<Feed>();
    const backpressure = new Backpressure(this.#dependencies.host, name, feeds);
    const topic: PublishedTopic = {
      name,
      hash,
      feeds,
      backpressure,
      search: undefined,
      hasLostValues: false,
    };
    this.#topics.set(name, topic);
    topic.search = { values: [], bytes: 0, done: inCleanContext(() => this.#search(topic)) };
    return topic;
  }

  async #search(topic: PublishedTopic): Promise<void> {
    const directory = this.#directory;
    directory.advertise({ publishes: Array.from(this.#topics.values(), (it) => it.hash) });
    await directory.synchronize();
    for (const [node, { subscribes }] of directory.nodes) {
      if (subscribes.has(topic.hash)) this.review(node);
    }
    const { values, bytes } = topic.search!;
    this.#dependencies.budget.usedBytes -= bytes;
    for (const value of values) this.#send(topic, value);
    topic.search = undefined;
  }
}

function tooLarge(name: string, bytes: number): MycnetError {
  const message =
    `"${name}" was not published: the value has ${bytes} bytes; the limit is ${maxValueBytes}`;
  return new MycnetError("too_large", message, {
    remedy: "Publish a reference to the data, and send the data with node.bulk.",
  });
}
