/**
 * Keeps a client node (hyphae) linked to several nodes, and other nodes while their seeds are down.
 *
 * A client does not gossip, so it learns about the cluster only over its links. Seeds are always
 * kept. If they are fewer than `count` or down, other nodes from the service directory fill the gap.
 */
import {
  type Host,
  MycnetError,
  peerDown,
  type Peers,
  peerUp,
  raceTimeout,
  type Timer,
} from "../../../core/mod.ts";

/** The time between two attempts to add a link, in ms. */
const intervalMs = 2000;
/** The longest pause after attempts that failed, in intervals. */
const maxSkips = 15;

/** How long all seeds must be unreachable before other nodes stand in, in ms. */
const fallbackDelayMs = 10_000;
/** The source of the hints that keep the added links open. */
export const uplinkSource = "uplinks";

type UplinkPeers = Pick<Peers, "links" | "list" | "connect" | "learn">;

/** Adds links until there are `count()` linked nodes, and keeps them open. */
export class Uplinks implements Disposable {
  readonly #host: Host;
  readonly #peers: UplinkPeers;
  readonly #count: () => number;
  /** The hints that keep the added links from closing when idle, by node id. */
  readonly #kept = new Map<string, Disposable>();
  readonly #owned = new DisposableStack();
  #isDialling = false;
  #failures = 0;
  #skips = 0;

  constructor(host: Host, peers: UplinkPeers, count: () => number) {
    this.#host = host;
    this.#peers = peers;
    this.#count = count;
    this.#owned.use(host.every(intervalMs, () => void this.#addOne()));
    this.#owned.use(host.on(peerDown, ({ peer }) => this.#release(peer.id)));
  }

  [Symbol.dispose](): void {
    this.#owned.dispose();
    for (const id of [...this.#kept.keys()]) this.#release(id);
  }

  #release(id: string): void {
    this.#kept.get(id)?.[Symbol.dispose]();
    this.#kept.delete(id);
  }

  async #addOne(): Promise<void> {
    const linked = new Set(this.#peers.links().map(({ peer }) => peer.id));
    if (linked.size > this.#count()) this.#release(this.#kept.keys().next().value ?? "");
    if (this.#isDialling || linked.size >= this.#count() || this.#skips-- > 0) return;
    const all = this.#peers.list().filter(({ id, type, state, addresses }) =>
      !linked.has(id) && type !== "hyphae" && state !== "left" && addresses.length > 0
    );
    // A dial to a machine without power takes the whole connection timeout.
    const live = all.filter(({ state }) => state !== "dead" && state !== "suspect");
    const candidates = live.length > 0 ? live : all;
    // At random, so that many clients spread over the cluster.
    const chosen = candidates[Math.floor(this.#host.random() * candidates.length)];
    if (chosen === undefined) return;
    const { id, addresses } = chosen;
    this.#isDialling = true;
    try {
      await this.#peers.connect(id);
      if (this.#owned.disposed) return;
      this.#release(id);
      this.#kept.set(id, this.#peers.learn({ id, addresses, source: uplinkSource, keep: true }));
      this.#failures = 0;
    } catch {
      // Calls report an unreachable node. A spare link is simply tried again.
      this.#skips = Math.min(this.#failures++, maxSkips);
    } finally {
      this.#isDialling = false;
    }
  }
}

interface SeedFallbackDependencies {
  readonly host: Host;
  readonly peers: UplinkPeers;
  count(): number;
  /** True if this node has seeds, and no usable link to any of them. */
  isUnlinked(): boolean;
  /** True if a dial or gossip has shown them to be down. Otherwise they may only be overloaded. */
  areSeedsDown(): boolean;
}

/** Runs {@linkcode Uplinks} while all seeds are unreachable, because spores travel only over links. */
export class SeedFallback implements Disposable {
  readonly #deps: SeedFallbackDependencies;
  #unlinkedSinceMs: number | undefined;
  #reviewing: Timer | undefined;
  #uplinks: Uplinks | undefined;

  constructor(deps: SeedFallbackDependencies) {
    this.#deps = deps;
  }

  /** Call when a seed was reached or lost, and when a dial to one has failed. */
  review(): void {
    const { host, peers, count, isUnlinked, areSeedsDown } = this.#deps;
    if (!isUnlinked()) return this[Symbol.dispose]();
    this.#unlinkedSinceMs ??= host.now();
    this.#reviewing ??= host.every(intervalMs, () => this.review());
    if (host.now() - this.#unlinkedSinceMs < fallbackDelayMs || !areSeedsDown()) return;
    this.#uplinks ??= new Uplinks(host, peers, count);
  }

  [Symbol.dispose](): void {
    this.#reviewing?.[Symbol.dispose]();
    this.#uplinks?.[Symbol.dispose]();
    this.#uplinks = this.#reviewing = this.#unlinkedSinceMs = undefined;
  }
}

/**
 * Waits for the first link to any node.
 * @param troubles says why the seeds cannot be reached, if that is known.
 * @throws {MycnetError} `no_connections_established` after `timeoutMs`.
 */
export async function firstLink(
  host: Host,
  peers: UplinkPeers,
  timeoutMs: number,
  troubles: () => string | undefined,
): Promise<void> {
  if (peers.links().length > 0) return;
  const linked = Promise.withResolvers<void>();
  using _listening = host.on(peerUp, () => linked.resolve());
  await raceTimeout(host, timeoutMs, linked.promise, () => {
    const why = troubles() ?? "no seed has responded, or none is configured";
    throw new MycnetError(
      "no_connections_established",
      `no node could be reached within ${timeoutMs} ms: ${why}`,
    );
  });
}
