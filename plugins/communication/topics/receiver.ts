/**
 * The receiving end of feeds: passes values to subscriptions, and detects gaps.
 *
 * A publisher reports the values that it drops or cannot confirm. It cannot know of these other losses,
 * which this end infers:
 *
 * - Its filters lacked a subscription whose `subscribe` had already resolved. That subscription is
 *   _late_, and gets a gap when the publisher confirms the filters.
 * - It has crashed or is cut off. Its link or its record then ends, and it has not closed its feed.
 * - This node was cut off from all others. A publisher may have come and gone meanwhile, and its
 *   next process has replaced the record that said so. topic_node.ts reports that one.
 */
import { inCleanContext, type TopicFilter, type TopicSubject } from "../../../core/mod.ts";
import { ArrivedValue } from "./backlog.ts";
import { BatchReader } from "./batch.ts";
import type { Subscription } from "./subscription.ts";
import type { SubscriptionTable } from "./subscription_table.ts";
import { type FiltersRequest, type FiltersResponse, topicHash } from "./wire.ts";

/** The most publishers that are remembered. The one that was heard from longest ago is forgotten. */
const maxFeeds = 4096;

/** The sender of a request. */
export interface Sender {
  readonly id: string;
  readonly generation: number;
  /** False if the policy lets it publish no value that a filter or subject matches. */
  mayPublish(filter: TopicFilter): boolean;
}

/** The latest feed of one publisher. */
interface IncomingFeed {
  readonly id: string;
  readonly generation: number;
  /** `closed`: it has ended with all its values sent. `lapsed`: its publisher's record has ended. */
  state: "open" | "closed" | "lapsed";
  sequence: number;
  topics: ReadonlySet<number>;
  /** True if the policy has kept a filter from the publisher. */
  isRestricted: boolean;
  /** The ids of the first and the last late subscription. */
  late: { readonly first: number; readonly last: number } | undefined;
}

/** The feeds from other nodes. It outlives reloads, to report what was missed during one. */
export class Receiver {
  readonly #table: SubscriptionTable;
  readonly #feeds = new Map<string, IncomingFeed>();
  /** Counts the changes of the policy, which decides the filters that a publisher gets. */
  #policyVersion = 0;

  constructor(table: SubscriptionTable) {
    this.#table = table;
  }

  /** Lists the nodes that may have a copy of the filters. */
  publishers(): string[] {
    return [...this.#feeds.keys()].filter((it) => this.topicsOf(it) !== undefined);
  }

  /** Returns the topics of a node's open feed. */
  topicsOf(node: string): ReadonlySet<number> | undefined {
    const feed = this.#feeds.get(node);
    return feed?.state === "open" ? feed.topics : undefined;
  }

  /** True if a node's process has ever sent this one a request for filters. */
  hasHeardFrom(node: string, generation: number): boolean {
    return (this.#feeds.get(node)?.generation ?? -Infinity) >= generation;
  }

  /** Answers `filters`, with which every feed starts. */
  handleFilters(from: Sender, request: FiltersRequest): FiltersResponse {
    const topics = new Set(request.topics);
    const feed = this.#feedFor(from, request);
    feed.state = "open";
    feed.topics = topics;
    this.#feeds.delete(from.id);
    this.#feeds.set(from.id, feed);
    if (this.#feeds.size > maxFeeds) this.#feeds.delete(this.#feeds.keys().next().value!);
    this.#reportGaps(from.id, new Set(request.missed));
    const isShown = (filter: TopicFilter): boolean => {
      const isAllowed = from.mayPublish(filter);
      feed.isRestricted ||= !isAllowed;
      return isAllowed;
    };
    const name = `${this.#policyVersion}.${topicHash(request.topics.join())}`;
    return this.#table.changesSince(request, { name, topics, isShown });
  }

  /** Delivers a batch. @throws if it is malformed, or was overtaken on another link. */
  handleValues(from: Sender, body: Uint8Array): void {
    const batch = new BatchReader(body);
    const { feed: id, sequence, lost } = batch.header;
    const feed = this.#feeds.get(from.id);
    if (feed?.id !== id || sequence <= feed.sequence) throw new Error("the batch is out of date");
    feed.sequence = sequence;
    for (const name of lost.filter((it) => from.mayPublish([it]))) {
      for (const subscription of this.#table.ofTopic(name)) subscription.noteGap(from.id);
    }
    let subject: TopicSubject | undefined;
    let matching: readonly Subscription[] = [];
    inCleanContext(() =>
      batch.forEach((value) => {
        if (value.subject !== subject) {
          subject = value.subject;
          matching = this.#table.matching(subject);
          if (matching.length > 0 && !from.mayPublish(subject)) matching = [];
        }
        const arrived = new ArrivedValue(value, from.id);
        for (const it of matching) it.receive(arrived);
        this.#table.keepBudget();
      })
    );
  }

  /** Notes that a feed has ended with all its values sent. */
  handleClose(from: string, id: string): void {
    const feed = this.#feeds.get(from);
    if (feed?.id !== id) return;
    this.confirm(from, this.#table.version);
    feed.state = "closed";
  }

  /** Notes that `subscribe` has resolved before a publisher has confirmed the subscription. */
  noteLate(node: string, first: number, last: number = first): void {
    const feed = this.#feeds.get(node);
    // Without a feed, the publisher has no filters by which it could leave a value out.
    if (feed === undefined) return;
    const { late = { first, last } } = feed;
    feed.late = { first: Math.min(first, late.first), last: Math.max(last, late.last) };
  }

  /** Reports a gap to the late subscriptions, because a publisher now has a version of the filters. */
  confirm(node: string, version: number): void {
    const feed = this.#feeds.get(node);
    if (feed?.late === undefined) return;
    const { first, last } = feed.late;
    feed.late = last > version ? { first: Math.max(first, version + 1), last } : undefined;
    this.#reportGaps(node, feed.topics, first);
  }

  /** Returns the publishers that must fetch their filters again, because they may now get more. */
  handlePolicyChange(): string[] {
    this.#policyVersion++;
    const restricted = this.publishers().filter((it) => this.#feeds.get(it)!.isRestricted);
    for (const node of restricted) this.noteLate(node, 0, this.#table.version);
    return restricted;
  }

  /** Reports a gap because a node cannot be heard. @param topics default: those of its open feed. */
  reportBreak(node: string, topics: ReadonlySet<number> | undefined = this.topicsOf(node)): void {
    if (topics !== undefined) this.#reportGaps(node, topics);
  }

  /** Handles the end of a process's record, which listed these topics as published. */
  handleRecordEnd(node: string, generation: number, topics: ReadonlySet<number>): void {
    const feed = this.#feeds.get(node);
    if (feed === undefined || feed.generation < generation) return this.#reportGaps(node, topics);
    // The start of a later process's feed has settled this one.
    if (feed.generation > generation) return;
    if (feed.state === "closed") return void this.#feeds.delete(node);
    this.#reportGaps(node, topics.union(feed.topics));
    feed.state = "lapsed";
    // The publisher may only be cut off, and will not hear of new subscriptions.
    feed.late = { first: 0, last: 0 };
  }

  /**
   * Handles a record in which a node publishes nothing. If its feed has lapsed, it may have restarted
   * or reloaded in an outage that ends only now.
   * @param lost the topics of which it says that it has lost values.
   */
  handleIdleRecord(node: string, lost: readonly number[]): void {
    const feed = this.#feeds.get(node);
    const hasLapsed = feed?.state === "lapsed";
    if (hasLapsed) this.#feeds.delete(node);
    if (feed?.state === "closed") return;
    this.#reportGaps(node, new Set([...lost, ...hasLapsed ? feed.topics : []]));
  }

  /** Returns the state of the feed that a request names, and reports a gap if that is due. */
  #feedFor({ id: node, generation }: Sender, request: FiltersRequest): IncomingFeed {
    const before = this.#feeds.get(node);
    if (before?.id === request.feed) return before;
    // A feed that already has filters, but is unknown here, may have outdated ones.
    if (before === undefined && request.table !== "") {
      this.reportBreak(node, new Set(request.topics));
    } else if (before?.state === "open" || before?.state === "lapsed") {
      this.#reportGaps(node, before.topics);
    }
    return {
      id: request.feed,
      generation,
      state: "open",
      sequence: 0,
      topics: new Set(),
      isRestricted: false,
      late: undefined,
    };
  }

  /** @param firstId leaves out the subscriptions that are older. */
  #reportGaps(from: string, topics: ReadonlySet<number>, firstId = 0): void {
    for (const it of this.#table.ofTopics(topics)) {
      if (it.isEstablished && it.id >= firstId) it.noteGap(from);
    }
  }
}
