/**
 * A feed: all that this node publishes to one other node.
 *
 * It sends batches as requests, and never sends one twice. It changes links only while no request
 * is open, so a link that is replaced in good order loses and reorders nothing.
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
  type TopicSubject,
} from "../../../core/mod.ts";
import { checkTopic, mayReceive } from "./access.ts";
import type { TopicCounters } from "./counters.ts";
import { RemoteFilters } from "./remote_filters.ts";
import { SendQueue } from "./send_queue.ts";
import {
  type FiltersResponse,
  readFiltersResponse,
  readRefusal,
  sendRequest,
  topicHash,
} from "./wire.ts";

/** The most bytes and batches that are sent and not yet confirmed. */
const window = { bytes: 1024 * 1024, batches: 64 } as const;
/** How long values wait for a node that cannot be reached, in ms. */
const holdMs = 5000;
export const redialBackoff: BackoffConfig = { initial: 100, cap: 5000, least: 0.5 };

/** What all feeds of a node share. */
export interface FeedDependencies {
  readonly host: Host;
  readonly peers: Peers;
  readonly policy: Policy;
  readonly log: RateLimitedLogger;
  readonly counters: TopicCounters;
  /** Returns the hashes of the topics that this node publishes. */
  readonly published: () => readonly number[];
}

/** The values for one incarnation of a subscribing node. */
export class Feed implements Disposable {
  readonly generation: number;
  /** The subscriber, as its latest record proves it. */
  subscriber: Actor;
  /** Why the policy has refused one of the filters, until the subscriber is told. */
  refusal: string | undefined;
  readonly #node: string;
  readonly #id: string;
  readonly #dependencies: FeedDependencies;
  readonly #queue: SendQueue;
  readonly #filters = new RemoteFilters();
  readonly #missed = new Set<number>();
  readonly #ended = new AbortController();
  readonly #progress = new Condition();
  /** The link on which the filters were fetched. The subscriber reports changes while it is up. */
  #link: PeerLink | undefined;
  /** How many fetches of the filters were asked for, and how many of those are answered. */
  #refreshesWanted = 0;
  #refreshesDone = 0;
  #trustedFromRefresh = 0;
  #isRunning = false;
  #sequence = 0;
  #openBatches = 0;
  #openBytes = 0;
  #failures = 0;

  constructor(subscriber: Actor, generation: number, dependencies: FeedDependencies) {
    this.subscriber = subscriber;
    this.#node = subscriber.id;
    this.generation = generation;
    this.#id = dependencies.host.id();
    this.#dependencies = dependencies;
    this.#queue = new SendQueue(dependencies.counters);
  }

  /** While the filters may be out of date, every value is sent, and the subscriber matches it. */
  wants(subject: TopicSubject): boolean {
    const isOutdated = this.#link === undefined || this.#refreshesDone < this.#trustedFromRefresh;
    if (!isOutdated && !this.#filters.matches(subject)) return false;
    return mayReceive(this.#dependencies.policy, this.subscriber, subject);
  }

  /** Drops the values that were queued for a confined node under the previous policy. */
  reapplyPolicy(): void {
    if (this.#dependencies.policy.isConfined(this.subscriber)) this.#queue.loseAll();
  }

  push(subject: TopicSubject, value: Uint8Array): void {
    this.#queue.push(subject, value);
    this.#start();
  }

  /** Notes that values of a topic were published before this feed got it. See `FiltersRequest`. */
  noteMissed(topic: number): void {
    this.#missed.add(topic);
  }

  linkDown(link: PeerLink): void {
    if (link === this.#link) this.#link = undefined;
  }

  /** Stops trusting the filters, and fetches them again. */
  invalidate(): void {
    void this.refresh();
    this.#trustedFromRefresh = this.#refreshesWanted;
  }

  /** Fetches the filters. Resolves when that is done or has failed, or when the feed ends. */
  async refresh(): Promise<void> {
    const wanted = ++this.#refreshesWanted;
    this.#progress.changed();
    this.#start();
    await this.#until(() => this.#refreshesDone >= wanted).catch(() => {});
  }

  /** Sends what is queued, and tells the subscriber that it has missed nothing. */
  async close(): Promise<void> {
    const isSent = () => !this.#isRunning && this.#openBatches === 0;
    await this.#until(() => isSent() || this.#failures > 0);
    const link = this.#dependencies.peers.link(this.#node);
    if (link === undefined || !isSent()) return;
    await sendRequest(link, "close", encode({ feed: this.#id }));
  }

  [Symbol.dispose](): void {
    this.#ended.abort();
    if (this.#queue.hasValues) {
      const remedy = "If neither node has a port that the other can reach, add a relay.";
      const fields = { node: this.#node, remedy };
      this.#dependencies.log.say("warn", "Dropped values for a subscriber.", fields, "dropped");
    }
    this.#queue.loseAll();
  }

  #until(holds: () => boolean): Promise<void> {
    return this.#progress.until(holds, this.#ended.signal);
  }

  #start(): void {
    if (this.#isRunning) return;
    this.#isRunning = true;
    void inCleanContext(() => this.#run());
  }

  get #needsRefresh(): boolean {
    return this.#refreshesDone < this.#refreshesWanted;
  }

  async #run(): Promise<void> {
    const { host } = this.#dependencies;
    const { signal } = this.#ended;
    await host.barrier(); // The values of this turn go in one batch.
    let workedAtMs = host.now();
    while (!signal.aborted && (this.#needsRefresh || !this.#queue.isEmpty)) {
      try {
        await this.#step();
        workedAtMs = host.now();
      } catch (error) {
        if (signal.aborted) break;
        this.#fail(error);
        if (host.now() - workedAtMs >= holdMs) this.#queue.loseAll();
      }
      if (this.#failures > 0 && !signal.aborted) await this.#pause();
    }
    this.#isRunning = false;
    this.#progress.changed();
  }

  /** Backs off after a failure, unless the subscriber gets in touch. */
  async #pause(): Promise<void> {
    const { host } = this.#dependencies;
    const waitMs = backoffMs(redialBackoff, this.#failures - 1, host.random());
    let isOver = false;
    using _timer = host.after(waitMs, () => {
      isOver = true;
      this.#progress.changed();
    });
    await this.#until(() => isOver || this.#needsRefresh).catch(() => {});
  }

  /** Fetches the filters if that is due, and otherwise sends one batch. */
  async #step(): Promise<void> {
    const link = this.#link;
    if (link === undefined || !link.usable || this.#needsRefresh) return await this.#fetchFilters();
    if (this.#isWindowFull()) return await this.#until(() => !this.#isWindowFull());
    if (link.full) return await link.writable(this.#ended.signal);
    void this.#sendBatch(link);
  }

  #isWindowFull(): boolean {
    return this.#openBytes >= window.bytes || this.#openBatches >= window.batches;
  }

  async #fetchFilters(): Promise<void> {
    const { peers, published } = this.#dependencies;
    let link = this.#link;
    if (link === undefined || !link.usable) {
      await this.#until(() => this.#openBatches === 0);
      link = await peers.connect(this.#node, { signal: this.#ended.signal });
    }
    const wanted = this.#refreshesWanted;
    const { table, version } = this.#filters;
    const missed = [...this.#missed];
    const request = encode({ feed: this.#id, topics: published(), missed, table, version });
    const response = readFiltersResponse(await sendRequest(link, "filters", request));
    for (const topic of missed) this.#missed.delete(topic);
    this.#filters.apply(response);
    this.#checkFilters(response);
    this.#link = link.usable ? link : undefined;
    this.#refreshesDone = wanted;
    this.#failures = 0;
    this.#progress.changed();
  }

  /** Reports the new filters of this node's topics that can match no allowed value. */
  #checkFilters({ changes }: FiltersResponse): void {
    const { policy, published } = this.#dependencies;
    if (!policy.isConfined(this.subscriber)) return;
    const topics = new Set(published());
    for (const [, filter] of changes) {
      if (filter === null || !topics.has(topicHash(filter[0] ?? ""))) continue;
      this.refusal = checkTopic(policy, this.subscriber, "subscribe", filter) ?? this.refusal;
    }
  }

  async #sendBatch(link: PeerLink): Promise<void> {
    const { batch, lost } = this.#queue.take();
    const body = batch.toBody({ feed: this.#id, sequence: ++this.#sequence, lost });
    this.#dependencies.counters.sent += batch.count;
    this.#openBatches++;
    this.#openBytes += batch.bytes;
    try {
      const reason = readRefusal(await sendRequest(link, "values", body));
      if (reason !== undefined) {
        const fields = { node: this.#node, reason };
        this.#dependencies.log.say("warn", "A subscriber refused values.", fields, "refused");
      }
    } catch (error) {
      this.#queue.lose(batch, lost);
      this.#fail(error);
      this.#start();
    }
    this.#openBatches--;
    this.#openBytes -= batch.bytes;
    this.#progress.changed();
  }

  #fail(error: unknown): void {
    this.#link = undefined;
    this.#refreshesDone = this.#refreshesWanted;
    this.#failures++;
    this.#progress.changed();
    if (this.#queue.isEmpty || this.#ended.signal.aborted) return;
    const fields = { node: this.#node, error: textOf(error) };
    this.#dependencies.log.say("warn", "Failed to send to a subscriber.", fields, this.#node);
  }
}
