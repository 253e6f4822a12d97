/** The publishing side: keeps a feed to each node that subscribes to one of this node's topics. */
import {
  Condition,
  inCleanContext,
  MycnetError,
  type PeerLink,
  raceTimeout,
  type TopicSubject,
} from "../../../core/mod.ts";
import { maxTopics } from "../../shared/calls/topic_record.ts";
import { Feed, type FeedDependencies } from "./feed.ts";
import { maxQueuedBytes } from "./send_queue.ts";
import { answerMs, type TopicDirectory } from "./topic_directory.ts";
import { topicHash } from "./wire.ts";

/** The largest encoded value, in bytes. */
const maxValueBytes = 1024 * 1024;
/** A caller that awaits `publish` in a loop pauses after so many bytes, so that sockets are served. */
const bytesPerTurn = 512 * 1024;
/** What a value counts for beyond its bytes, in the limits of this file. */
const overheadBytes = 128;

/** A topic that this node has published. */
interface PublishedTopic {
  readonly name: string;
  readonly hash: number;
  /** The feeds of the nodes whose records list the topic. */
  readonly feeds: Set<Feed>;
  /** Set until this node has looked for the topic's subscribers. */
  search: Search | undefined;
}

/** The first values of a topic, which wait until its subscribers are known. */
interface Search {
  readonly values: { readonly subject: TopicSubject; readonly value: Uint8Array }[];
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
  publish(subject: TopicSubject, value: Uint8Array): Promise<void> | undefined {
    if (value.length > maxValueBytes) throw tooLarge(subject[0]!, value.length);
    const topic = this.#topics.get(subject[0]!) ?? this.#addTopic(subject[0]!);
    if (topic.search !== undefined) return this.#hold(topic.search, subject, value);
    this.#send(topic, subject, value);
    this.#bytesInTurn += value.length + overheadBytes;
    if (this.#bytesInTurn < bytesPerTurn) return undefined;
    this.#pause ??= new Promise((resolve) => {
      this.#dependencies.host.after(1, () => {
        this.#bytesInTurn = 0;
        this.#pause = undefined;
        resolve();
      });
    });
    return this.#pause;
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
        const hasSentValues = topic.search === undefined;
        if (hasSentValues && !topic.feeds.has(feed)) feed.noteMissed(topic.hash);
        topic.feeds.add(feed);
      }
      feed.invalidate();
    }
    this.#recordsChanged.changed();
  }

  linkDown(link: PeerLink): void {
    this.#feeds.get(link.peer.id)?.linkDown(link);
  }

  reapplyPolicy(): void {
    for (const feed of this.#feeds.values()) feed.reapplyPolicy();
  }

  /**
   * Fetches a subscriber's filters, once its record lists the topics that it names.
   * @returns why the policy has refused one of them, if it has.
   */
  async refresh(node: string, topics: readonly number[]): Promise<string | undefined> {
    const isListed = () =>
      topics.every((it) => this.#directory.nodes.get(node)?.subscribes.has(it));
    const late = new AbortController();
    using _timer = this.#dependencies.host.after(answerMs, () => late.abort());
    await this.#recordsChanged.until(isListed, late.signal).catch(() => {});
    const feed = this.#feeds.get(node);
    if (feed === undefined) return undefined;
    await feed.refresh();
    const { refusal } = feed;
    feed.refusal = undefined;
    return refusal;
  }

  /** Sends what is queued, within a limit. */
  async close(): Promise<void> {
    if (this.#topics.size === 0) return;
    const { host } = this.#dependencies;
    const searches = Array.from(this.#topics.values(), (it) => it.search?.done);
    await raceTimeout<unknown>(host, answerMs, Promise.all(searches), () => {});
    const closed = Promise.allSettled(Array.from(this.#feeds.values(), (it) => it.close()));
    await raceTimeout<unknown>(host, answerMs, closed, () => {});
  }

  [Symbol.dispose](): void {
    this.#isDisposed = true;
    for (const feed of this.#feeds.values()) feed[Symbol.dispose]();
  }

  #send({ feeds }: PublishedTopic, subject: TopicSubject, value: Uint8Array): void {
    for (const feed of feeds) if (feed.wants(subject)) feed.push(subject, value);
  }

  #hold(search: Search, subject: TopicSubject, value: Uint8Array): Promise<void> | undefined {
    if (search.bytes > maxQueuedBytes) {
      throw new MycnetError("overloaded", `too many values of "${subject[0]}" are waiting`, {
        remedy: "Await node.publish.",
      });
    }
    search.values.push({ subject, value });
    search.bytes += value.length + overheadBytes;
    return search.bytes < bytesPerTurn ? undefined : search.done;
  }

  #addTopic(name: string): PublishedTopic {
    if (this.#topics.size >= maxTopics) {
      throw new MycnetError("overloaded", `this node has already published ${maxTopics} topics`, {
        remedy: 'Put the part of the name that varies in a parameter, as in "order.{id}".',
      });
    }
    const hash = topicHash(name);
    const topic: PublishedTopic = { name, hash, feeds: new Set(), search: undefined };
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
    for (const { subject, value } of topic.search!.values) this.#send(topic, subject, value);
    topic.search = undefined;
  }
}

function tooLarge(name: string, bytes: number): MycnetError {
  const message = `"${name}" was not published: ${bytes} bytes exceed the limit of 1 MiB`;
  return new MycnetError("too_large", message, {
    remedy: "Publish a reference to the data, and send the data with node.bulk.",
  });
}
