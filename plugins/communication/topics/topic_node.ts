/** Connects the publishing and the subscribing side of a node to its links and its directory. */
import { isDeepStrictEqual } from "node:util";
import { encode } from "@mycnet/protocols/codec";
import {
  type HealthReport,
  healthSources,
  type Holder,
  holders,
  inCleanContext,
  type IncomingExchange,
  memberEvent,
  MycnetError,
  peerDown,
  peerUp,
  policyChanged,
  raceTimeout,
  RateLimitedLogger,
  textOf,
  type TopicFilter,
  type TopicSubject,
  type TopicSubscriber,
} from "../../../core/mod.ts";
import { reportAborted } from "../../shared/node/running_work.ts";
import { hungAfterMs } from "../../shared/calls/hung_handlers.ts";
import { listCulprits } from "../../shared/calls/suspects.ts";
import { actorOf } from "../../shared/node/actors.ts";
import { Tracing } from "../../shared/calls/tracing.ts";
import { checkTopic, mayPublish } from "./access.ts";
import { ArrivedValue } from "./backlog.ts";
import { MemoryBudget } from "./memory_budget.ts";
import type { TopicCounters } from "./counters.ts";
import type { TopicsScope } from "./needs.ts";
import { Notifier } from "./notifier.ts";
import { Publisher } from "./publisher.ts";
import { Receiver } from "./receiver.ts";
import { SubscriptionTable } from "./subscription_table.ts";
import { type NodeTopics, TopicDirectory } from "./topic_directory.ts";
import {
  type FiltersResponse,
  frameType,
  noBytes,
  readClose,
  readFiltersRequest,
  readRefresh,
  topicHash,
  writeRefusal,
} from "./wire.ts";
import { type ReloadGate, ReloadGates } from "../../shared/node/reload_gate.ts";
import type { Subscription } from "./subscription.ts";

/** How long a topic stays in the record after its last subscription, in ms. Another may follow. */
const lingerMs = 30_000;

/** What outlives a reload. */
interface LastingState {
  readonly table: SubscriptionTable;
  readonly receiver: Receiver;
  readonly tracing: Tracing;
  /** The subscriptions that were disposed of while a plugin restarts. They still collect values. */
  readonly orphans: Set<Subscription>;
  /** See `Publisher.unflushedTopics`. It is set when an instance stops. */
  unflushedTopics?: readonly string[];
  /** Set while this node is cut off from all full nodes and workers: the last one that it lost. */
  lastLost?: string | undefined;
  /** The instance that is running. */
  current?: TopicNode | undefined;
}

/** The topics of one node, from the start of the plugin to its stop. */
export class TopicNode implements AsyncDisposable {
  readonly #scope: TopicsScope;
  readonly #self: string;
  readonly #counters: TopicCounters;
  readonly #state: LastingState;
  readonly #directory: TopicDirectory;
  readonly #publisher: Publisher;
  readonly #notifier: Notifier;
  readonly #owned = new DisposableStack();
  /** The topics whose subscriptions have changed in this turn, and the announcement of that. */
  #changes: { readonly topics: Set<number>; readonly announced: Promise<string[]> } | undefined;
  /** Resolves when the linked nodes have the latest topic in this node's record. */
  #advertised: Promise<void> | undefined;
  #linger: Disposable | undefined;

  constructor(scope: TopicsScope, counters: TopicCounters) {
    const { host, needs: { peers, identity, policy, services, settings, spores, latent } } = scope;
    const log = new RateLimitedLogger(host);
    const self = identity.self.id;
    this.#scope = scope;
    this.#self = self;
    this.#counters = counters;
    this.#state = scope.lasting("subscriptions", (): LastingState => {
      const budget = new MemoryBudget(settings.memoryLimitBytes);
      const tracing = new Tracing();
      const gates = new ReloadGates(host, "requests");
      const table = new SubscriptionTable(host.id(), {
        host,
        log,
        counters,
        budget,
        tracing,
        gates,
      });
      return { table, receiver: new Receiver(table), tracing, orphans: new Set() };
    });
    this.#state.current = this;
    scope.own(this.#state.tracing.follow(scope.needs.tracers));
    const changed = (node: string, before?: NodeTopics) => this.#recordChanged(node, before);
    const budget = new MemoryBudget(settings.memoryLimitBytes);
    const idle = (node: string, lost: readonly number[]) => {
      if (node !== self) this.#state.receiver.handleIdleRecord(node, lost);
    };
    const directory = new TopicDirectory({ host, self, services, spores, latent, changed, idle });
    const published = () => directory.own.publishes;
    const owned = this.#owned;
    this.#directory = owned.use(directory);
    this.#publisher = owned.use(
      new Publisher(directory, { host, peers, policy, log, counters, budget, published }),
    );
    this.#notifier = owned.use(new Notifier({ ...this.#state, host, log, peers, directory }));
    owned.use(peers.handle(frameType, {
      request: (exchange, { route }, body) => {
        void this.#answer(exchange, route, body);
        return { item() {}, end() {}, writable() {}, closed() {} };
      },
    }));
    this.#followNodes();
    scope.contribute(healthSources, () => this.#handlerHealth());
    scope.contribute(healthSources, () => this.#publisherHealth());
    scope.contribute(holders, this.#subscriptionHolder());
    scope.contribute(holders, this.#queueHolder());
    for (const name of this.#state.table.topics()) void this.#announce(name);
    for (const name of this.#state.unflushedTopics ?? []) this.#publisher.resume(name);
  }

  #followNodes(): void {
    const { host } = this.#scope;
    const { receiver } = this.#state;
    const owned = this.#owned;
    owned.use(host.on(policyChanged, () => {
      this.#publisher.reapplyPolicy();
      for (const node of receiver.handlePolicyChange()) this.#notifier.notify(node);
    }));
    owned.use(host.on(peerUp, ({ id, type }) => {
      this.#notifier.linked(id);
      if (type !== "hyphae") void this.#endIsolation();
    }));
    owned.use(host.on(peerDown, ({ peer, left, stillRuns }) => {
      if (left) return this.#directory.forget(peer.id, peer.generation);
      if (!stillRuns) receiver.reportBreak(peer.id);
      if (!stillRuns && peer.type !== "hyphae") this.#noteLoss(peer.id);
      this.#notifier.notify(peer.id);
    }));
    // A publisher whose link was closed for being idle can fail too.
    owned.use(host.on(memberEvent, ({ type, member }) => {
      if (type !== "failed") return;
      receiver.reportBreak(member.id);
      this.#noteLoss(member.id);
    }));
  }

  /** Notes an isolation if no full node or worker is left to pass on the publishers' records. */
  #noteLoss(node: string): void {
    const isLinked = this.#scope.needs.peers.links().some((it) => it.peer.type !== "hyphae");
    if (!isLinked) this.#state.lastLost = node;
  }

  /** Reports a gap to each subscription that gets none from the publishers that still run. */
  async #endIsolation(): Promise<void> {
    const { lastLost, table } = this.#state;
    this.#state.lastLost = undefined;
    if (lastLost === undefined || table.topics().length === 0) return;
    const topics = new Set(table.topics().map(topicHash));
    const established = [...table.ofTopics(topics)].filter((it) => it.isEstablished);
    const gapsBefore = new Map(established.map((it) => [it, it.linkGaps]));
    await this.#directory.synchronize();
    if (this.#state.current === this) await this.#notifier.notifyAll(topics);
    for (const [subscription, gaps] of gapsBefore) {
      if (subscription.linkGaps === gaps) subscription.noteGap(lastLost);
    }
  }

  /** A stop sends the values that handlers and the program have published. */
  #queueHolder(): Holder {
    return {
      stage: "output",
      holdings: () => [],
      handOver: async ({ operation, timeoutMs }) => {
        if (operation !== "leave") await this.#publisher.flush(timeoutMs);
      },
    };
  }

  /** Subscriptions last through a drain. A stop lets them finish the values that have arrived. */
  #subscriptionHolder(): Holder {
    const { table } = this.#state;
    return {
      stage: "last",
      holdings: () => [],
      isBusy: () => table.isBusy,
      handOver: async ({ operation, timeoutMs }) => {
        if (operation !== "stop") return;
        const { host } = this.#scope;
        const giveUp = (): void =>
          reportAborted(host, [{ kind: "topic handler", count: table.busyCount }]);
        await raceTimeout(host, timeoutMs, table.finish(), giveUp);
      },
    };
  }

  /** Names the topics whose handlers hang. */
  #handlerHealth(): HealthReport {
    const topics = this.#state.table.hungTopics().map((name) => `"${name}"`);
    if (topics.length === 0) return { status: "healthy" };
    const reason = `a handler of ${listCulprits(topics)} has not returned for ${
      hungAfterMs / 1000
    } s`;
    return { status: "degraded", reason, allowsDeploy: true };
  }

  /** A node with a port does not report this, since the publisher can still dial it. */
  #publisherHealth(): HealthReport {
    const nodes = this.#notifier.unreached.map((it) => `"${it}"`);
    const hasPort = this.#scope.needs.peers.addresses.length > 0;
    if (nodes.length === 0 || hasPort) return { status: "healthy" };
    const reason = `it cannot reach the publisher ${
      listCulprits(nodes)
    }; unless that has just crashed, add a relay`;
    return { status: "degraded", reason, allowsDeploy: true };
  }

  /**
   * Sends an encoded value to the matching subscriptions.
   * @returns a promise, which never rejects, if the caller should pause so that the node can send.
   */
  publish(subject: TopicSubject, bytes: Uint8Array): Promise<void> | undefined {
    this.#checkRunning();
    this.#checkOwn("publish", subject);
    const { table, tracing } = this.#state;
    const value = { subject, bytes, trace: tracing.outgoing() };
    const pause = this.#publisher.publish(value) ?? this.#untilAnnounced(subject);
    this.#counters.published++;
    const matching = table.matching(subject);
    if (matching.length === 0) return pause;
    const arrived = new ArrivedValue(value, this.#self);
    for (const it of matching) it.enqueue(arrived);
    table.keepBudget();
    // One turn lets a quick handler catch up.
    return pause ?? (matching.some((it) => it.isHalfFull) ? this.#scope.host.barrier() : undefined);
  }

  /** A script may exit right after `publish`. Subscribers then have its record, and report a gap. */
  #untilAnnounced([name]: TopicSubject): Promise<void> | undefined {
    const isClient = this.#scope.needs.identity.self.type === "hyphae";
    return isClient ? this.#publisher.searchOf(name!) : undefined;
  }

  /** Adds a subscription, which outlives reloads. Resolves when the publishers know of it. */
  async subscribe(
    subscriber: TopicSubscriber,
  ): Promise<Disposable & { readonly gate: ReloadGate }> {
    this.#checkRunning();
    this.#checkOwn("subscribe", subscriber.filter);
    const state = this.#state;
    const { name } = subscriber.definition;
    const subscription = takeOrphan(state, subscriber) ?? state.table.add(subscriber);
    for (const node of await this.#announce(name)) state.receiver.noteLate(node, subscription.id);
    subscription.isEstablished = true;
    const end = (): void => {
      state.table.delete(subscription);
      if (state.current !== undefined) state.current.#withdraw(name);
    };
    return {
      gate: subscription.gate,
      [Symbol.dispose]: () => endAfterReload(state, subscription, end),
    };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#state.current = undefined;
    this.#linger?.[Symbol.dispose]();
    if (this.#scope.closing.aborted) this.#state.table.clear();
    await this.#publisher.close();
    const { unflushedTopics } = this.#publisher;
    this.#state.unflushedTopics = unflushedTopics;
    this.#owned.dispose();
    const { subscribes, publishes } = this.#directory.own;
    if (subscribes.length + publishes.length === 0) return;
    const tellsLoss = this.#scope.closing.aborted && unflushedTopics.length > 0;
    const lost = tellsLoss ? { lost: unflushedTopics.map(topicHash) } : {};
    this.#directory.advertise({ subscribes: [], publishes: [], ...lost });
  }

  #checkRunning(): void {
    if (this.#state.current === this) return;
    throw new MycnetError("closed", "this node is stopping or reloading");
  }

  /** Fails at once what other nodes with this node's policy would refuse. */
  #checkOwn(act: "publish" | "subscribe", filter: TopicFilter): void {
    const { policy, identity } = this.#scope.needs;
    const reason = checkTopic(policy, identity.self, act, filter);
    if (reason !== undefined) throw new MycnetError("permission_denied", reason);
  }

  /** Delivers a batch. Returns why the policy has refused some of its values, if it has. */
  #receive({ link }: IncomingExchange, body: Uint8Array): string | undefined {
    const { policy } = this.#scope.needs;
    const publisher = actorOf(link);
    let refusal: string | undefined;
    const isAllowed = (subject: TopicFilter): boolean => {
      const reason = checkTopic(policy, publisher, "publish", subject);
      refusal ??= reason;
      return reason === undefined;
    };
    const { id, generation } = link.peer;
    this.#state.receiver.handleValues({ id, generation, mayPublish: isAllowed }, body);
    return refusal;
  }

  #filtersFor({ link }: IncomingExchange, body: Uint8Array): FiltersResponse {
    const publisher = actorOf(link);
    const isAllowed = (it: TopicFilter) => mayPublish(this.#scope.needs.policy, publisher, it);
    const { id, generation } = link.peer;
    const sender = { id, generation, mayPublish: isAllowed };
    return this.#state.receiver.handleFilters(sender, readFiltersRequest(body));
  }

  #recordChanged(node: string, before: NodeTopics | undefined): void {
    const record = this.#directory.nodes.get(node);
    const goesOn = record?.generation === before?.generation && record?.publishes.size !== 0;
    if (before !== undefined && before.publishes.size > 0 && !goesOn) {
      this.#state.receiver.handleRecordEnd(node, before.generation, before.publishes);
    }
    this.#publisher.review(node);
    this.#notifier.notify(node);
  }

  /**
   * Tells the publishers of a topic of the changes of this turn.
   * @returns the publishers that have not confirmed them.
   */
  #announce(name: string): Promise<string[]> {
    if (this.#changes === undefined) {
      const topics = new Set<number>();
      this.#changes = { topics, announced: inCleanContext(() => this.#announceAll(topics)) };
    }
    this.#changes.topics.add(topicHash(name));
    return this.#changes.announced;
  }

  async #announceAll(topics: ReadonlySet<number>): Promise<string[]> {
    await this.#scope.host.barrier();
    this.#changes = undefined;
    if (this.#state.current !== this) return this.#state.receiver.publishers();
    if (!topics.isSubsetOf(new Set(this.#directory.own.subscribes))) {
      this.#advertiseSubscriptions();
      this.#advertised = this.#directory.synchronize();
    }
    await this.#advertised;
    return await this.#notifier.notifyAll(topics);
  }

  #withdraw(name: string): void {
    void this.#announce(name);
    this.#linger ??= this.#scope.host.after(lingerMs, () => {
      this.#linger = undefined;
      const isOutdated = this.#state.table.topics().length < this.#directory.own.subscribes.length;
      if (isOutdated && this.#changes === undefined) this.#advertiseSubscriptions();
    });
  }

  #advertiseSubscriptions(): void {
    this.#directory.advertise({ subscribes: this.#state.table.topics().map(topicHash) });
  }

  /** The body is read before the first wait, because it is only borrowed. */
  async #answer(
    exchange: IncomingExchange,
    route: string | undefined,
    body: Uint8Array,
  ): Promise<void> {
    const { receiver } = this.#state;
    const from = exchange.link.peer.id;
    try {
      let response = noBytes;
      if (route === "values") response = writeRefusal(this.#receive(exchange, body));
      else if (route === "close") receiver.handleClose(from, readClose(body).feed);
      else if (route === "refresh") {
        response = writeRefusal(await this.#publisher.refresh(from, readRefresh(body).topics));
      } else if (route === "filters") {
        response = encode(this.#filtersFor(exchange, body));
      } else return exchange.reset("unhandled", "the request about topics is unknown");
      exchange.respond(response);
    } catch (error) {
      exchange.reset("protocol", textOf(error));
    }
  }
}

/**
 * Ends a subscription. During the restart of a plugin, which is likely to subscribe again, it
 * collects values until that is over.
 */
function endAfterReload(
  { orphans }: LastingState,
  subscription: Subscription,
  end: () => void,
): void {
  subscription.subscriber = { ...subscription.subscriber, handler() {}, onGap() {} };
  orphans.add(subscription);
  subscription.gate.vacate(() => {
    if (orphans.delete(subscription)) end();
  });
}

/** Gives a subscriber the subscription with its filter that was disposed of during this reload. */
function takeOrphan(
  { orphans }: LastingState,
  subscriber: TopicSubscriber,
): Subscription | undefined {
  const orphan = orphans.values().find((it) =>
    isDeepStrictEqual(it.subscriber.filter, subscriber.filter)
  );
  if (orphan === undefined) return undefined;
  orphans.delete(orphan);
  orphan.subscriber = subscriber;
  orphan.gate.isVacant = false;
  return orphan;
}
