/** A node's subscriptions, with a log of their latest changes for publishers to catch up from. */
import { MycnetError, type TopicSubject, type TopicSubscriber } from "../../../core/mod.ts";
import { maxTopics } from "../../shared/calls/topic_record.ts";
import { FilterTree } from "./filter_tree.ts";
import { Subscription, type SubscriptionDependencies } from "./subscription.ts";
import { type FilterChange, type FiltersResponse, maxSubscriptions } from "./wire.ts";

/** A publisher that is further behind gets all filters. */
const keptChanges = 1024;
/** The most characters in all filters, so that they fit in one response. */
const maxCharacters = 4_000_000;

/** The subscriptions of one node. It outlives reloads. */
export class SubscriptionTable {
  /** The number of changes so far. A subscription's id is the version that added it. */
  version = 0;
  readonly #id: string;
  readonly #dependencies: SubscriptionDependencies;
  readonly #tree = new FilterTree<Subscription>();
  readonly #byTopic = new Map<string, Set<Subscription>>();
  readonly #changes: FilterChange[] = [];
  #size = 0;
  #characters = 0;

  constructor(id: string, dependencies: SubscriptionDependencies) {
    this.#id = id;
    this.#dependencies = dependencies;
  }

  /** The names of the topics that have a subscription. */
  topics(): string[] {
    return [...this.#byTopic.keys()];
  }

  /** The names of the topics that have a subscription whose handler hangs. */
  hungTopics(): string[] {
    return this.topics().filter((name) =>
      this.#byTopic.get(name)!.values().some((it) => it.isHung)
    );
  }

  ofTopic(name: string): Iterable<Subscription> {
    return this.#byTopic.get(name) ?? [];
  }

  matching(subject: TopicSubject): Subscription[] {
    return this.#tree.collect(subject);
  }

  /** @throws `overloaded` at a limit. */
  add(subscriber: TopicSubscriber): Subscription {
    const { filter, definition: { name } } = subscriber;
    const characters = filter.join("").length;
    if (this.#size >= maxSubscriptions) throw overloaded(`${maxSubscriptions} subscriptions`);
    if (this.#characters + characters > maxCharacters) {
      throw overloaded(`${maxCharacters} characters in its subscriptions' names and parameters`);
    }
    if (!this.#byTopic.has(name) && this.#byTopic.size >= maxTopics) {
      throw overloaded(`${maxTopics} topics with subscriptions`);
    }
    const subscription = new Subscription(this.version + 1, subscriber, this.#dependencies);
    this.#byTopic.set(name, (this.#byTopic.get(name) ?? new Set<Subscription>()).add(subscription));
    this.#tree.add(filter, subscription);
    this.#size++;
    this.#characters += characters;
    this.#record([subscription.id, filter]);
    return subscription;
  }

  /** Ends a subscription, unless it has ended. */
  delete(subscription: Subscription): void {
    const { filter, definition: { name } } = subscription.subscriber;
    const ofTopic = this.#byTopic.get(name);
    if (!ofTopic?.delete(subscription)) return;
    if (ofTopic.size === 0) this.#byTopic.delete(name);
    subscription.end();
    this.#tree.delete(filter, subscription);
    this.#size--;
    this.#characters -= filter.join("").length;
    this.#record([subscription.id, null]);
  }

  /** True while any subscription is busy. */
  get isBusy(): boolean {
    return this.#all().some((it) => it.isBusy);
  }

  /** See `Subscription.finish`. */
  async finish(): Promise<void> {
    await Promise.all(this.#all().map((it) => it.finish()));
  }

  clear(): void {
    for (const subscription of this.#all()) this.delete(subscription);
  }

  /** Returns what brings a copy of the filters up to date. */
  changesSince(table: string, version: number): FiltersResponse {
    const behind = this.version - version;
    const isSnapshot = table !== this.#id || behind < 0 || behind > this.#changes.length;
    const changes = isSnapshot
      ? this.#all().map((it): FilterChange => [it.id, it.subscriber.filter])
      : this.#changes.slice(this.#changes.length - behind);
    return { table: this.#id, version: this.version, isSnapshot, changes };
  }

  #all(): Subscription[] {
    return [...this.#byTopic.values()].flatMap((it) => [...it]);
  }

  #record(change: FilterChange): void {
    this.version++;
    this.#changes.push(change);
    if (this.#changes.length > keptChanges) this.#changes.shift();
    this.#dependencies.counters.subscriptions = this.#size;
  }
}

function overloaded(limit: string): MycnetError {
  return new MycnetError("overloaded", `this node has reached its limit of ${limit}`, {
    remedy: "Dispose of subscriptions that are done, or leave a parameter out and share one.",
  });
}
