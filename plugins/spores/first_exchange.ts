/** Lets reads wait for a starting node's first exchange, so that they do not miss existing values. */
import {
  type Host,
  type PeerLink,
  raceTimeout,
  sporeChanged,
  type Topic,
  topic,
} from "../../core/mod.ts";

/** The longest wait for a link, in ms. */
const linkMs = 2000;
/** The length of one wait for exchanges that have begun, in ms. A node this old expects no first link. */
const exchangeMs = 5000;
/** The most such waits in a row. */
const maxWaits = 12;

/** Emitted when the first comparison on a new link has begun. */
export const exchangeBegan: Topic<PeerLink> = topic("spores.exchange_began");

/** Emitted when a comparison with a peer has ended, or its link is lost. */
export const exchangeEnded: Topic<{ readonly link: PeerLink; readonly isComplete: boolean }> =
  topic("spores.exchange_ended");

/** Follows the first comparisons with full nodes and workers. */
export class FirstExchange implements Disposable {
  readonly #host: Host;
  readonly #stop = new DisposableStack();
  readonly #done = Promise.withResolvers<void>();
  /** All of them count, because the fastest peer may be new too. */
  readonly #running = new Set<PeerLink | Promise<boolean>>();
  #expectsLink = true;
  #hasCompleted = false;
  /** The number of changes to the table so far. */
  #changes = 0;
  #waiting: Promise<void> | undefined;

  constructor(host: Host) {
    this.#host = host;
    // Two timers, because a program that blocks as it starts leaves the node no time to dial.
    this.#stop.use(host.after(exchangeMs - linkMs, () => {
      this.#stop.use(host.after(linkMs, () => this.#expectsLink = false));
    }));
    this.#stop.use(host.on(exchangeBegan, (link) => {
      if (link.peer.type !== "hyphae") this.#running.add(link);
    }));
    this.#stop.use(host.on(sporeChanged, () => void this.#changes++));
    this.#stop.use(host.on(exchangeEnded, ({ link, isComplete }) => {
      this.#ended(link, isComplete && link.peer.type !== "hyphae");
    }));
  }

  /** Waits for another exchange than the gossip, which resolves to whether it can end the wait. */
  follow(session: Promise<boolean>): void {
    this.#running.add(session);
    void session.then((isComplete) => this.#ended(session, isComplete));
  }

  /** See `Spores.catchingUp`. All callers share one wait. */
  wait(): Promise<void> | undefined {
    if (this.#stop.disposed) return undefined;
    return this.#waiting ??= this.#wait();
  }

  [Symbol.dispose](): void {
    this.#stop.dispose();
    this.#running.clear();
    this.#done.resolve();
  }

  #ended(exchange: PeerLink | Promise<boolean>, isComplete: boolean): void {
    this.#running.delete(exchange);
    this.#hasCompleted ||= isComplete;
    if (this.#hasCompleted && this.#running.size === 0) this[Symbol.dispose]();
  }

  async #wait(): Promise<void> {
    const atMost = (ms: number) => raceTimeout(this.#host, ms, this.#done.promise, () => {});
    if (this.#expectsLink) await atMost(linkMs);
    for (let waits = 0; waits < maxWaits && this.#running.size > 0; waits++) {
      const before = this.#changes;
      await atMost(exchangeMs);
      // One stalled peer must not hold up a node that has another's values.
      if (this.#hasCompleted && this.#changes === before) break;
    }
    this[Symbol.dispose]();
  }
}
