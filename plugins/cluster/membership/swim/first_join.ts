/**
 * Holds back a starting node's events and queries until it has joined.
 *
 * Before that it knows neither the members nor their Lamport clocks, so they would discard what it
 * sends as old or as a duplicate. The wait is bounded, because the node may be the first one.
 */
import { type Host, MycnetError, peerUp } from "../../../../core/mod.ts";

/** How long after its first link a node waits to join, in ms. The peer may not gossip at all. */
const afterLinkMs = 5000;
/** Joining has no single event: it ends with a push/pull, or with a linked member's report. */
const pollIntervalMs = 10;
const maxHeld = 1024;

interface FirstJoinDependencies {
  readonly host: Host;
  /** How long to wait while no other node has linked, in ms. */
  readonly aloneMs: number;
  hasJoined(): boolean;
}

/** The wait for a node's first join. */
export class FirstJoin implements Disposable {
  readonly #dependencies: FirstJoinDependencies;
  readonly #linking: Disposable;
  #untilMs: number;
  #isOver = false;
  #held: (() => void)[] = [];
  #poll: Disposable | undefined;
  #ended: PromiseWithResolvers<void> | undefined;

  constructor(dependencies: FirstJoinDependencies) {
    const { host, aloneMs } = dependencies;
    this.#dependencies = dependencies;
    this.#untilMs = host.now() + aloneMs;
    this.#linking = host.on(peerUp, ({ type }) => {
      if (type === "hyphae") return;
      this.#untilMs = host.now() + afterLinkMs;
      this.#linking[Symbol.dispose]();
    });
  }

  /** True while something waits to be sent. */
  get isHolding(): boolean {
    return this.#held.length > 0;
  }

  /** Returns a promise while this node is joining. */
  wait(): Promise<void> | undefined {
    if (this.#ended !== undefined) return this.#ended.promise;
    if (!this.#isJoining()) return undefined;
    this.#poll = this.#dependencies.host.every(pollIntervalMs, () => {
      if (!this.#isJoining()) this.#release();
    });
    this.#ended = Promise.withResolvers();
    return this.#ended.promise;
  }

  /**
   * Calls `send`, which must not throw, when the promise of `wait` resolves.
   * @throws `overloaded`.
   */
  hold(send: () => void): void {
    if (this.#held.length >= maxHeld) {
      const message = `${maxHeld} events and queries are already waiting for this node to join`;
      throw new MycnetError("overloaded", message);
    }
    this.#held.push(send);
  }

  [Symbol.dispose](): void {
    this.#isOver = true;
    this.#linking[Symbol.dispose]();
    this.#release();
  }

  #isJoining(): boolean {
    const { host, hasJoined } = this.#dependencies;
    this.#isOver ||= hasJoined();
    return !this.#isOver && host.now() < this.#untilMs;
  }

  #release(): void {
    this.#poll?.[Symbol.dispose]();
    this.#ended?.resolve();
    this.#ended = undefined;
    for (const send of this.#held.splice(0)) send();
  }
}
