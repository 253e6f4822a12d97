/** How the directory's records travel: by the built-in gossip, or by any exchange of the latent tier. */
import {
  type Host,
  type LatentExchange,
  orAborted,
  type PeerLink,
  type SporeExchange,
  withTimeout,
} from "../../../../core/mod.ts";

/** The exchanges of the latent tier, as the directory uses them. */
export class DirectoryExchange {
  readonly #host: Host;
  readonly #gossip: LatentExchange | undefined;
  readonly #exchanges: Iterable<SporeExchange>;

  /** @param exchanges the running exchanges of all tiers. */
  constructor(host: Host, gossip: LatentExchange | undefined, exchanges: Iterable<SporeExchange>) {
    this.#host = host;
    this.#gossip = gossip;
    this.#exchanges = exchanges;
  }

  /** True if a record can be fetched over a link. Otherwise it comes with the next session. */
  get usesLinks(): boolean {
    return this.#gossip !== undefined;
  }

  /** Why no record can travel, with the remedy. */
  get problem(): string | undefined {
    if (this.usesLinks || this.#ofLatentTier().length > 0) return undefined;
    return "no spore exchange of the latent tier runs, so this node and others cannot find each " +
      'other\'s services; set "latent": {} in mycnet.plugins, or add an exchange of that tier';
  }

  /** Asks the other end of a link for one spore, by its key. */
  ask(link: PeerLink, key: string): void {
    this.#gossip?.ask(link, key);
  }

  /**
   * Resolves when this node's record has been sent, or after `limitMs`. Only the gossip confirms its
   * arrival. A caller that still has the old record is refused, and tries another server.
   */
  async spread(limitMs: number): Promise<void> {
    if (this.#gossip !== undefined) return await this.#gossip.heard(limitMs);
    if (limitMs <= 0) return;
    const { signal } = new AbortController();
    const limit = { host: this.#host, ms: limitMs, what: "a spore exchange", signal };
    await Promise.allSettled(
      this.#ofLatentTier().map((it) =>
        withTimeout(limit, (late) => orAborted(it.exchange(late), late))
      ),
    );
  }

  #ofLatentTier(): SporeExchange[] {
    return [...this.#exchanges].filter((it) => it.tier === "latent");
  }
}
