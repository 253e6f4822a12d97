/** The receiving end of feeds: passes values to subscriptions, and detects gaps. */
import { inCleanContext, type TopicFilter, type TopicSubject } from "../../../core/mod.ts";
import type { Subscription } from "./subscription.ts";
import type { SubscriptionTable } from "./subscription_table.ts";
import { BatchReader, type FiltersRequest, type FiltersResponse, topicHash } from "./wire.ts";

/** The most publishers that are remembered. The one that was heard from longest ago is forgotten. */
const maxFeeds = 4096;

/** A feed that its publisher has not closed. */
interface IncomingFeed {
  readonly id: string;
  sequence: number;
  /** The version of the table that the publisher has fetched. */
  version: number;
  topics: readonly number[];
}

/** The feeds from other nodes. It outlives reloads, to report what was missed during one. */
export class Receiver {
  readonly #table: SubscriptionTable;
  readonly #feeds = new Map<string, IncomingFeed>();

  constructor(table: SubscriptionTable) {
    this.#table = table;
  }

  /** Answers `filters`, with which every feed starts. */
  handleFilters(from: string, request: FiltersRequest): FiltersResponse {
    const before = this.#feeds.get(from);
    if (before?.id !== request.feed) this.reportBreak(from);
    this.#reportMissed(from, request.missed);
    const sequence = before?.id === request.feed ? before.sequence : 0;
    const { version } = this.#table;
    this.#feeds.delete(from);
    this.#feeds.set(from, { id: request.feed, sequence, version, topics: request.topics });
    if (this.#feeds.size > maxFeeds) this.#feeds.delete(this.#feeds.keys().next().value!);
    return this.#table.changesSince(request.table, request.version);
  }

  /**
   * Delivers a batch. @throws if it is malformed, or was overtaken on another link.
   * @param mayPublish false for a subject whose values are to be dropped.
   */
  handleValues(from: string, body: Uint8Array, mayPublish: (it: TopicFilter) => boolean): void {
    const batch = new BatchReader(body);
    const { feed: id, sequence, lost } = batch.header;
    const feed = this.#feeds.get(from);
    if (feed?.id !== id || sequence <= feed.sequence) throw new Error("the batch is out of date");
    feed.sequence = sequence;
    for (const name of lost) {
      if (!mayPublish([name])) continue;
      for (const subscription of this.#table.ofTopic(name)) subscription.noteGap(from);
    }
    inCleanContext(() => {
      let subject: TopicSubject = [];
      let matching: readonly Subscription[] = [];
      while (batch.hasMore) {
        const next = batch.readSubject();
        if (next !== undefined) {
          subject = next;
          matching = this.#table.matching(subject);
          if (matching.length > 0 && !mayPublish(subject)) matching = [];
        }
        const value = batch.readPart();
        for (const it of matching) it.receive(subject, value, from);
      }
    });
  }

  /** Forgets a feed that has ended with all its values sent. */
  handleClose(from: string, id: string): void {
    if (this.#feeds.get(from)?.id === id) this.#feeds.delete(from);
  }

  /** Reports a gap to the subscriptions that a node's feed served, unless that was closed. */
  reportBreak(from: string): void {
    const feed = this.#feeds.get(from);
    if (feed === undefined) return;
    for (const name of this.#table.topics()) {
      if (!feed.topics.includes(topicHash(name))) continue;
      for (const it of this.#table.ofTopic(name)) if (it.id <= feed.version) it.noteGap(from);
    }
  }

  /** A publisher has only now learnt of this node, as after a start behind a partition. */
  #reportMissed(from: string, topics: readonly number[]): void {
    if (topics.length === 0) return;
    for (const name of this.#table.topics()) {
      if (!topics.includes(topicHash(name))) continue;
      for (const it of this.#table.ofTopic(name)) if (it.isEstablished) it.noteGap(from);
    }
  }
}
