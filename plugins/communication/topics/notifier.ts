/**
 * Tells publishers that this node's subscriptions have changed.
 *
 * It also dials a publisher whose link is lost, because a client or a node behind NAT cannot be
 * dialled. It tries for as long as that node's record lists a topic that this node subscribes to.
 */
import { encode } from "@mycnet/protocols/codec";
import {
  backOff,
  Condition,
  type Host,
  inCleanContext,
  type Peers,
  RateLimitedLogger,
} from "../../../core/mod.ts";
import { redialBackoff } from "./feed.ts";
import { answerMs, type TopicDirectory } from "./topic_directory.ts";
import { readRefusal, sendRequest } from "./wire.ts";

/** A publisher that has yet to confirm a change. */
interface Notice {
  /** The number of the latest change, and of the latest that the publisher has confirmed. */
  wanted: number;
  confirmed: number;
  /** True if it has let a `subscribe` wait in vain. Later ones do not wait for it. */
  isUnreachable: boolean;
  /** Ends the wait before the next attempt. */
  backoff: AbortController | undefined;
}

/** Sends `refresh` requests, one at a time for each publisher. */
export class Notifier implements Disposable {
  readonly #host: Host;
  readonly #log: RateLimitedLogger;
  readonly #peers: Peers;
  readonly #directory: TopicDirectory;
  readonly #notices = new Map<string, Notice>();
  readonly #progress = new Condition();
  readonly #ended = new AbortController();

  constructor(host: Host, peers: Peers, directory: TopicDirectory) {
    this.#host = host;
    this.#log = new RateLimitedLogger(host);
    this.#peers = peers;
    this.#directory = directory;
  }

  /** Notifies the publishers of some topics. Resolves when the reachable ones have confirmed. */
  async notifyAll(topics: ReadonlySet<number>): Promise<void> {
    const awaited = new Map<Notice, number>();
    for (const [node, { publishes }] of this.#directory.nodes) {
      const notice = publishes.isDisjointFrom(topics) ? undefined : this.notify(node);
      if (notice === undefined || notice.isUnreachable) continue;
      if (this.#peers.get(node)?.state !== "dead") awaited.set(notice, notice.wanted);
    }
    const pending = () => [...awaited].filter(([notice, wanted]) => notice.confirmed < wanted);
    const late = new AbortController();
    using _timer = this.#host.after(answerMs, () => late.abort());
    await this.#progress.until(() => pending().length === 0, late.signal).catch(() => {});
    for (const [notice] of pending()) notice.isUnreachable = true;
  }

  /** Notifies a node, if it publishes a topic that this node subscribes to. */
  notify(node: string): Notice | undefined {
    if (this.#sharedTopics(node).length === 0) return undefined;
    const running = this.#notices.get(node);
    if (running !== undefined) {
      running.wanted++;
      return running;
    }
    const notice: Notice = { wanted: 1, confirmed: 0, isUnreachable: false, backoff: undefined };
    this.#notices.set(node, notice);
    void inCleanContext(() => this.#deliver(node, notice));
    return notice;
  }

  /** Tries again at once, because the node has a link. */
  linked(node: string): void {
    const notice = this.#notices.get(node);
    if (notice === undefined) return;
    notice.isUnreachable = false;
    notice.backoff?.abort();
  }

  [Symbol.dispose](): void {
    this.#ended.abort();
    for (const { backoff } of this.#notices.values()) backoff?.abort();
  }

  #sharedTopics(node: string): number[] {
    const publishes = this.#directory.nodes.get(node)?.publishes;
    if (publishes === undefined || this.#ended.signal.aborted) return [];
    return this.#directory.own.subscribes.filter((it) => publishes.has(it));
  }

  async #deliver(node: string, notice: Notice): Promise<void> {
    const { signal } = this.#ended;
    let failures = 0;
    while (notice.confirmed < notice.wanted && this.#sharedTopics(node).length > 0) {
      try {
        const link = await this.#peers.connect(node, { signal });
        const { wanted } = notice;
        const request = encode({ topics: this.#sharedTopics(node) });
        const reason = readRefusal(await sendRequest(link, "refresh", request));
        if (reason !== undefined) {
          this.#log.say("warn", "A publisher refused a subscription.", { node, reason }, "refused");
        }
        notice.confirmed = wanted;
        notice.isUnreachable = false;
        failures = 0;
        this.#progress.changed();
      } catch {
        if (signal.aborted) break;
        notice.backoff = new AbortController();
        await backOff(this.#host, redialBackoff, failures++, notice.backoff.signal);
      }
    }
    notice.confirmed = Infinity;
    this.#notices.delete(node);
    this.#progress.changed();
  }
}
