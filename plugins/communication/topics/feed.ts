/**
 * A feed: all that this node publishes to one other node.
 *
 * It sends batches as requests, and never sends one twice. It changes links only while no request
 * is open, so a link that is replaced in good order loses and reorders nothing. On each link it first
 * fetches the subscriber's filters, and it keeps the last ones while it has no link.
 */
import { encode } from "@mycnet/protocols/codec";
import type { Actor } from "@mycnet/protocols/policy";
import {
  type BackoffConfig,
  backoffMs,
  Condition,
  type Host,
  inCleanContext,
  type PeerLink,
  type Peers,
  type Policy,
  type RateLimitedLogger,
  textOf,
  type TopicFilter,
  type TopicSubject,
} from "../../../core/mod.ts";
import { checkTopic, mayReceive } from "./access.ts";
import type { TopicValue } from "./batch.ts";
import type { TopicCounters } from "./counters.ts";
import type { MemoryBudget } from "./memory_budget.ts";
import { Pace } from "./pace.ts";
import { RemoteFilters } from "./remote_filters.ts";
import { SendQueue } from "./send_queue.ts";
import { readFiltersResponse, readRefusal, sendRequest, topicHash } from "./wire.ts";

/** The most bytes that wait for a subscriber that lags. */
const maxLaggingBytes = 8 * 1024 * 1024;
/** So many bytes may wait for any subscriber while the node's budget is exceeded: two values. */
const overBudgetBytes = 2.5 * 1024 * 1024;
/** How long a feed waits for a link before it counts as stalled, in ms. A client has to dial in. */
const connectMs = 3000;
/** How long values wait for a node that cannot be reached, in ms. */
const holdMs = 5000;
export const redialBackoff: BackoffConfig = { initial: 100, cap: 5000, least: 0.5 };
export const unreachableRemedy =
  "If that node runs, and neither has a port that the other can reach, add a relay.";

/** What all feeds of a node share. */
export interface FeedDependencies {
  readonly host: Host;
  readonly peers: Peers;
  readonly policy: Policy;
  readonly log: RateLimitedLogger;
  readonly counters: TopicCounters;
  readonly budget: MemoryBudget;
  /** Returns the hashes of the topics that this node publishes. */
  readonly published: () => readonly number[];
}

/** The values for one incarnation of a subscribing node. */
export class Feed implements Disposable {
  readonly generation: number;
  readonly pace: Pace = new Pace();
  readonly queue: SendQueue;
  /** The subscriber, as its latest record proves it. */
  subscriber: Actor;
  /** Why the policy has refused one of the filters, until the subscriber is told. */
  refusal: string | undefined;
  /** The topics whose `publish` has stopped waiting for it. Its next confirmation clears that. */
  readonly laggingTopics: Set<string> = new Set();
  /** When values of each topic were last sent, in monotonic ms. */
  readonly sentAtMs: Map<string, number> = new Map();
  /** Since when values have waited without a pause, in monotonic ms. */
  backloggedSinceMs: number | undefined;
  readonly #id: string;
  readonly #dependencies: FeedDependencies;
  readonly #filters = new RemoteFilters();
  /** The topics whose filters have yet to be fetched. All their values are queued until then. */
  readonly #unfiltered = new Set<string>();
  /** See `FiltersRequest.missed`. */
  readonly #missed = new Set<number>();
  readonly #ended = new AbortController();
  readonly #progress = new Condition();
  /** The link on which the filters were fetched. */
  #link: PeerLink | undefined;
  /** Since when it has been unable to send, for lack of such a link or of filters, in monotonic ms. */
  #blockedSinceMs: number | undefined;
  /** How many fetches were asked for, and how many of those have ended, and have succeeded. */
  readonly #fetches = { wanted: 0, ended: 0, succeeded: 0 };
  #isFetching = false;
  #isSendDue = false;
  #sequence = 0;
  #failures = 0;

  constructor(subscriber: Actor, generation: number, dependencies: FeedDependencies) {
    this.subscriber = subscriber;
    this.generation = generation;
    this.#id = dependencies.host.id();
    this.#dependencies = dependencies;
    this.queue = new SendQueue(dependencies.counters, dependencies.budget);
  }

  /** True if the subscriber has confirmed all values, and knows of all losses. */
  get isFlushed(): boolean {
    return this.queue.isEmpty && this.pace.isIdle && this.#missed.size === 0;
  }

  /**
   * True if the subscriber is silent, or has had no link for too long. A link's health counts every
   * byte, so it tells a slow link that carries a large value from a dead one.
   */
  get isStalled(): boolean {
    const { host, peers } = this.#dependencies;
    if (this.#ended.signal.aborted) return true;
    const { state, health } = peers.get(this.subscriber.id) ?? {};
    if (state === "dead" || (health === "unhealthy" && !this.pace.isIdle)) return true;
    return host.now() - (this.#blockedSinceMs ?? Infinity) >= connectMs;
  }

  /**
   * Starts to carry a topic.
   * @param hasMissed true if values of it were published before.
   */
  addTopic(name: string, hasMissed: boolean): void {
    if (hasMissed) this.#missed.add(topicHash(name));
    this.#unfiltered.add(name);
    void this.refresh();
  }

  readonly wants = (subject: TopicSubject): boolean => {
    const isUnfiltered = this.#unfiltered.size > 0 && this.#unfiltered.has(subject[0]!);
    if (!isUnfiltered && !this.#filters.matches(subject)) return false;
    return mayReceive(this.#dependencies.policy, this.subscriber, subject);
  };

  /** Removes the values that were queued for a confined node under the previous policy. */
  reapplyPolicy(): void {
    if (this.#dependencies.policy.isConfined(this.subscriber)) this.queue.retain(this.wants);
  }

  /** Queues a value. Returns true if the queue of its topic is full. */
  push(value: TopicValue): boolean {
    const { queue, laggingTopics } = this;
    const { budget } = this.#dependencies;
    const isFull = queue.push(value);
    if (isFull && laggingTopics.has(value.subject[0]!)) queue.shrinkTo(maxLaggingBytes);
    if (budget.isExceeded) {
      queue.shrinkTo(Math.max(overBudgetBytes, queue.bytes - budget.excessBytes));
    }
    if (!this.#isSendDue) this.#sendAfter(this.#dependencies.host.barrier());
    return isFull;
  }

  /** Fetches the filters. Resolves with false if that fails, or if the feed ends. */
  async refresh(): Promise<boolean> {
    const wanted = ++this.#fetches.wanted;
    this.#progress.changed();
    this.#startFetching();
    await this.#until(() => this.#fetches.ended >= wanted);
    return this.#fetches.succeeded >= wanted;
  }

  /** Resolves when `holds` is true after a confirmation or a fetch, or after a time. */
  async waitFor(holds: () => boolean, limitMs: number): Promise<void> {
    let isOver = false;
    using _timer = this.#dependencies.host.after(limitMs, () => {
      isOver = true;
      this.#progress.changed();
    });
    await this.#until(() => isOver || holds());
  }

  /** Tells the subscriber that it has missed nothing, if that is so. */
  async close(): Promise<void> {
    const link = this.#dependencies.peers.link(this.subscriber.id);
    if (link === undefined || !this.isFlushed) return;
    await sendRequest(link, "close", encode({ feed: this.#id }));
  }

  [Symbol.dispose](): void {
    this.#ended.abort();
    if (this.queue.hasValues) {
      const fields = { node: this.subscriber.id, remedy: unreachableRemedy };
      this.#dependencies.log.say("warn", "Dropped values for a subscriber.", fields, "dropped");
    }
    this.queue.shrinkTo(0);
  }

  /** Also resolves when the feed ends. */
  #until(holds: () => boolean): Promise<void> {
    return this.#progress.until(holds, this.#ended.signal).catch(() => {});
  }

  /** Sends once a wait is over, so that the values until then share batches. */
  #sendAfter(wait: Promise<unknown>): void {
    this.#isSendDue = true;
    const send = (): void => {
      this.#isSendDue = false;
      this.#send();
    };
    void inCleanContext(() => wait.then(send, send));
  }

  /** Sends as many batches as the window allows. */
  #send(): void {
    const { host } = this.#dependencies;
    const link = this.#link;
    if (this.#ended.signal.aborted || this.queue.isEmpty) return;
    this.backloggedSinceMs ??= host.now();
    if (link === undefined || !link.usable || this.#unfiltered.size > 0) {
      return this.#startFetching();
    }
    while (!this.queue.isEmpty && this.pace.hasRoom(link) && !link.full) void this.#sendBatch(link);
    if (this.queue.isEmpty) this.backloggedSinceMs = undefined;
    else if (link.full && !this.#isSendDue) this.#sendAfter(link.writable(this.#ended.signal));
  }

  async #sendBatch(link: PeerLink): Promise<void> {
    const { host, counters, log } = this.#dependencies;
    const { batch, lost } = this.queue.take();
    const body = batch.toBody({ feed: this.#id, sequence: ++this.#sequence, lost });
    const open = this.pace.open(batch, host.now());
    for (const topic of batch.topics) this.sentAtMs.set(topic, open.sentMs);
    counters.sent += batch.count;
    try {
      const reason = readRefusal(await sendRequest(link, "values", body));
      this.pace.confirm(open, host.now());
      if (this.laggingTopics.size > 0) this.laggingTopics.clear();
      if (reason !== undefined) {
        log.say("warn", "A subscriber refused values.", { node: link.peer.id, reason }, "refused");
      }
    } catch (error) {
      this.queue.lose(batch, lost);
      this.#fail(error);
    }
    this.pace.close(open);
    this.#send();
    this.#progress.changed();
  }

  #startFetching(): void {
    if (this.#isFetching) return;
    this.#isFetching = true;
    void inCleanContext(() => this.#fetchWhileNeeded());
  }

  get #isFetchWanted(): boolean {
    return this.#fetches.ended < this.#fetches.wanted;
  }

  get #needsFetch(): boolean {
    const canSend = this.#link?.usable === true && this.#unfiltered.size === 0;
    return this.#isFetchWanted || (!canSend && !this.isFlushed);
  }

  async #fetchWhileNeeded(): Promise<void> {
    const { host } = this.#dependencies;
    await host.barrier(); // The topics and changes of this turn share a request.
    while (!this.#ended.signal.aborted && this.#needsFetch) {
      if (this.#failures > 0) {
        const waitMs = backoffMs(redialBackoff, this.#failures - 1, host.random());
        await this.waitFor(() => this.#isFetchWanted, waitMs);
      }
      await this.#fetchFilters().catch((error) => this.#failFetch(error));
      this.#send();
      this.#progress.changed();
    }
    this.#isFetching = false;
  }

  async #fetchFilters(): Promise<void> {
    const { host, published } = this.#dependencies;
    const link = this.#link?.usable ? this.#link : await this.#connect();
    if (this.#unfiltered.size > 0) this.#blockedSinceMs ??= host.now();
    const { wanted } = this.#fetches;
    const { table, version } = this.#filters;
    const missed = [...this.#missed];
    const unfiltered = [...this.#unfiltered];
    const request = encode({ feed: this.#id, topics: published(), missed, table, version });
    const response = readFiltersResponse(await sendRequest(link, "filters", request));
    this.#filters.apply(response);
    const added = response.changes.flatMap(([, filter]) => filter ? [filter] : []);
    this.#checkFilters(added);
    for (const topic of missed) this.#missed.delete(topic);
    for (const topic of unfiltered) this.#unfiltered.delete(topic);
    if (unfiltered.length > 0) this.queue.retain(this.wants);
    this.#link = link;
    this.#blockedSinceMs = undefined;
    this.#fetches.ended = wanted;
    this.#fetches.succeeded = wanted;
    this.#failures = 0;
  }

  async #connect(): Promise<PeerLink> {
    const { host, peers } = this.#dependencies;
    this.#link = undefined;
    await this.#until(() => this.pace.isIdle);
    this.#blockedSinceMs ??= host.now();
    return await peers.connect(this.subscriber.id, { signal: this.#ended.signal });
  }

  /** Notes a new filter that can match no allowed value. */
  #checkFilters(filters: readonly TopicFilter[]): void {
    const { policy, published } = this.#dependencies;
    if (!policy.isConfined(this.subscriber)) return;
    const topics = new Set(published());
    for (const filter of filters.filter(([name]) => topics.has(topicHash(name ?? "")))) {
      this.refusal = checkTopic(policy, this.subscriber, "subscribe", filter) ?? this.refusal;
    }
  }

  #failFetch(error: unknown): void {
    const nowMs = this.#dependencies.host.now();
    this.#fail(error);
    this.#fetches.ended = this.#fetches.wanted;
    this.#blockedSinceMs ??= nowMs;
    if (nowMs - this.#blockedSinceMs >= holdMs) this.queue.shrinkTo(0);
  }

  #fail(error: unknown): void {
    this.#link = undefined;
    this.#failures++;
    if (this.queue.isEmpty || this.#ended.signal.aborted) return;
    const { id: node } = this.subscriber;
    const fields = { node, error: textOf(error) };
    this.#dependencies.log.say("warn", "Failed to send to a subscriber.", fields, node);
  }
}
