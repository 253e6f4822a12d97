/**
 * Tells publishers that this node's subscriptions have changed.
 *
 * It also dials a publisher whose link is lost, because a client or a node behind NAT cannot be
 * dialled. It tries for as long as that node publishes a topic that this node subscribes to.
 */
import { encode } from "@mycnet/protocols/codec";
import {
  backOff,
  Condition,
  type Host,
  inCleanContext,
  type Peers,
  type RateLimitedLogger,
  textOf,
} from "../../../core/mod.ts";
import { redialBackoff, unreachableRemedy } from "./feed.ts";
import type { Receiver } from "./receiver.ts";
import type { SubscriptionTable } from "./subscription_table.ts";
import { answerMs, type TopicDirectory } from "./topic_directory.ts";
import { readRefusal, sendRequest } from "./wire.ts";

/** How long a publisher that was never reached may stay so, before that is reported, in ms. */
const reportAfterMs = 1000;

/** A publisher that has yet to confirm a change. */
interface Notice {
  /** The number of the latest change, and of the latest that the publisher has confirmed. */
  wanted: number;
  confirmed: number;
  /** False once it has let a `subscribe` wait in vain, or has stopped publishing. */
  isAwaited: boolean;
  /** True once it has been reported as never reached. */
  isReported: boolean;
  /** Ends the wait before the next attempt. */
  backoff: AbortController | undefined;
}

/** The dependencies of {@linkcode Notifier}. */
export interface NotifierDependencies {
  readonly host: Host;
  readonly log: RateLimitedLogger;
  readonly peers: Peers;
  readonly directory: TopicDirectory;
  readonly table: SubscriptionTable;
  readonly receiver: Receiver;
}

/** Sends `refresh` requests, one at a time for each publisher. */
export class Notifier implements Disposable {
  readonly #dependencies: NotifierDependencies;
  readonly #notices = new Map<string, Notice>();
  readonly #progress = new Condition();
  readonly #ended = new AbortController();

  constructor(dependencies: NotifierDependencies) {
    this.#dependencies = dependencies;
  }

  /** The publishers that seem to run, but have never had a link to this node. */
  get unreached(): string[] {
    const reported = [...this.#notices].filter(([, it]) => it.isReported).map(([node]) => node);
    return reported.filter((it) => this.#isUnreached(it));
  }

  /**
   * Notifies the publishers of some topics, and waits for the reachable ones.
   * @returns the publishers that have not confirmed.
   */
  async notifyAll(topics: ReadonlySet<number>): Promise<string[]> {
    const { host, peers, directory, receiver } = this.#dependencies;
    const asked: { node: string; notice: Notice; wanted: number }[] = [];
    for (const node of new Set([...directory.nodes.keys(), ...receiver.publishers()])) {
      const isConcerned = this.#sharedTopics(node).some((it) => topics.has(it));
      const notice = isConcerned ? this.notify(node) : undefined;
      if (notice !== undefined) asked.push({ node, notice, wanted: notice.wanted });
    }
    const pending = () => asked.filter(({ notice, wanted }) => notice.confirmed < wanted);
    const isSettled = () =>
      pending().every(({ node, notice }) => !notice.isAwaited || peers.get(node)?.state === "dead");
    const late = new AbortController();
    using _timer = host.after(answerMs, () => late.abort());
    await this.#progress.until(isSettled, late.signal).catch(() => {});
    for (const { notice } of pending()) notice.isAwaited = false;
    return pending().map(({ node }) => node);
  }

  /** Notifies a node, if it publishes a topic that this node subscribes to. */
  notify(node: string): Notice | undefined {
    if (this.#sharedTopics(node).length === 0) return undefined;
    const running = this.#notices.get(node);
    if (running !== undefined) {
      running.wanted++;
      return running;
    }
    const notice: Notice = {
      wanted: 1,
      confirmed: 0,
      isAwaited: true,
      isReported: false,
      backoff: undefined,
    };
    this.#notices.set(node, notice);
    void inCleanContext(() => this.#deliver(node, notice));
    return notice;
  }

  /** Tries again at once, because the node has a link. */
  linked(node: string): void {
    const notice = this.#notices.get(node);
    if (notice === undefined) return;
    notice.isAwaited = true;
    notice.backoff?.abort();
  }

  [Symbol.dispose](): void {
    this.#ended.abort();
    for (const { backoff } of this.#notices.values()) backoff?.abort();
  }

  /** A feed can arrive before its publisher's record, so both count. */
  #sharedTopics(node: string): number[] {
    const { directory, receiver } = this.#dependencies;
    const recorded = directory.nodes.get(node)?.publishes;
    const fed = receiver.topicsOf(node);
    if (recorded === undefined && fed === undefined) return [];
    return directory.own.subscribes.filter((it) => recorded?.has(it) || fed?.has(it));
  }

  async #deliver(node: string, notice: Notice): Promise<void> {
    const { host } = this.#dependencies;
    const { signal } = this.#ended;
    const sinceMs = host.now();
    let failures = 0;
    while (!signal.aborted && notice.confirmed < notice.wanted) {
      if (this.#sharedTopics(node).length === 0) break;
      try {
        await this.#refresh(node, notice);
        failures = 0;
      } catch (error) {
        if (signal.aborted) break;
        if (host.now() - sinceMs >= reportAfterMs) this.#reportUnreached(node, notice, error);
        notice.backoff = new AbortController();
        await backOff(host, redialBackoff, failures++, notice.backoff.signal);
      }
    }
    notice.isAwaited = false;
    this.#notices.delete(node);
    this.#progress.changed();
  }

  async #refresh(node: string, notice: Notice): Promise<void> {
    const { peers, table, receiver, log } = this.#dependencies;
    const link = await peers.connect(node, { signal: this.#ended.signal });
    const { wanted } = notice;
    const { version } = table;
    const request = encode({ topics: this.#sharedTopics(node) });
    const reason = readRefusal(await sendRequest(link, "refresh", request));
    if (reason !== undefined) {
      log.say("warn", "A publisher refused a subscription.", { node, reason }, "refused");
    }
    receiver.confirm(node, version);
    notice.confirmed = wanted;
    notice.isAwaited = true;
    this.#progress.changed();
  }

  #isUnreached(node: string): boolean {
    const state = this.#dependencies.peers.get(node)?.state;
    return this.#isUnheard(node) && state !== "dead" && state !== "left";
  }

  #isUnheard(node: string): boolean {
    const { directory, receiver } = this.#dependencies;
    const record = directory.nodes.get(node);
    return record !== undefined && !receiver.hasHeardFrom(node, record.generation);
  }

  /** The loss of a publisher that was reached before is a broken link, which has its own reports. */
  #reportUnreached(node: string, notice: Notice, error: unknown): void {
    if (notice.isReported || !this.#isUnheard(node)) return;
    const { log, receiver } = this.#dependencies;
    notice.isReported = true;
    receiver.reportBreak(node, new Set(this.#sharedTopics(node)));
    if (!this.#isUnreached(node)) return;
    const fields = { node, error: textOf(error), remedy: unreachableRemedy };
    log.say("warn", "Cannot reach a publisher, so its values do not arrive.", fields, node);
  }
}
