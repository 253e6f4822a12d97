/** A node's subscriptions, with a log of their latest changes for publishers to catch up from. */
import {
  MycnetError,
  type TopicFilter,
  type TopicSubject,
  type TopicSubscriber,
} from "../../../core/mod.ts";
import { maxTopics } from "../../shared/calls/topic_record.ts";
import { FilterTree } from "./filter_tree.ts";
import { Subscription, type SubscriptionDependencies } from "./subscription.ts";
import {
  type FilterChange,
  type FiltersRequest,
  type FiltersResponse,
  maxSubscriptions,
  topicHash,
} from "./wire.ts";

/** A publisher that is further behind gets all filters. */
const keptChanges = 1024;
/** The most characters in all filters, so that they fit in one response. */
export const maxCharacters = 4_000_000;

/** A subscription that has started or ended. */
interface Change {
  readonly id: number;
  readonly topic: number;
  readonly filter: TopicFilter;
  readonly hasEnded: boolean;
}

/** The part of the table that one publisher may see. */
export interface TableView {
  /** Changes whenever the rules of the view do. */
  readonly name: string;
  /** The hashes of its topics. */
  readonly topics: ReadonlySet<number>;
  isShown(filter: TopicFilter): boolean;
}

/** The subscriptions of one node. It outlives reloads. */
export class SubscriptionTable {
  /** The number of changes so far. A subscription's id is the version that added it. */
  version = 0;
  readonly #id: string;
  readonly #dependencies: SubscriptionDependencies;
  readonly #tree = new FilterTree<Subscription>();
  readonly #byTopic = new Map<string, Set<Subscription>>();
  readonly #changes: Change[] = [];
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

  /** Lists the subscriptions of the topics with these hashes. */
  ofTopics(hashes: ReadonlySet<number>): Subscription[] {
    if (hashes.size === 0) return [];
    const names = this.topics().filter((it) => hashes.has(topicHash(it)));
    return names.flatMap((it) => [...this.ofTopic(it)]);
  }

  /** Shortens the longest backlogs if the node's budget is exceeded. Call it after each value. */
  keepBudget(): void {
    const { budget } = this.#dependencies;
    if (!budget.isExceeded) return;
    const waiting = this.#all().filter((it) => it.weight > 0);
    let weight = waiting.reduce((most, it) => Math.max(most, it.weight), 0);
    // With room to spare, so that not every value causes such a pass.
    while (weight > 0 && budget.usedBytes > 0.75 * budget.limitBytes) {
      weight = Math.floor(0.75 * weight);
      for (const it of waiting) it.shrinkTo(weight);
    }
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
    this.#record({ id: subscription.id, topic: topicHash(name), filter, hasEnded: false });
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
    this.#record({ id: subscription.id, topic: topicHash(name), filter, hasEnded: true });
  }

  /** True while any subscription is busy. */
  get isBusy(): boolean {
    return this.#all().some((it) => it.isBusy);
  }

  /** The number of subscriptions that are busy. */
  get busyCount(): number {
    return this.#all().reduce((count, it) => count + Number(it.isBusy), 0);
  }

  /** See `Subscription.finish`. */
  async finish(): Promise<void> {
    await Promise.all(this.#all().map((it) => it.finish()));
  }

  clear(): void {
    for (const subscription of this.#all()) this.delete(subscription);
  }

  /** Returns what brings a publisher's copy of its view up to date. */
  changesSince(copy: Pick<FiltersRequest, "table" | "version">, view: TableView): FiltersResponse {
    const table = `${this.#id}.${view.name}`;
    const behind = this.version - copy.version;
    const isSnapshot = copy.table !== table || behind < 0 || behind > this.#changes.length;
    const changes = isSnapshot ? this.#snapshot(view) : this.#latestChanges(behind, view);
    return { table, version: this.version, isSnapshot, changes };
  }

  #snapshot({ topics, isShown }: TableView): FilterChange[] {
    const shown = this.ofTopics(topics).filter((it) => isShown(it.subscriber.filter));
    return shown.map((it) => [it.id, it.subscriber.filter]);
  }

  #latestChanges(count: number, { topics, isShown }: TableView): FilterChange[] {
    const latest = this.#changes.slice(this.#changes.length - count);
    const shown = latest.filter((it) => topics.has(it.topic) && isShown(it.filter));
    return shown.map((it) => [it.id, it.hasEnded ? null : it.filter]);
  }

  #all(): Subscription[] {
    return [...this.#byTopic.values()].flatMap((it) => [...it]);
  }

  #record(change: Change): void {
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
