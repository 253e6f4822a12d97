/**
 * Call links: further streams of a QUIC connection, which reduce head-of-line blocking.
 *
 * A lost packet delays all later bytes of its stream. So when calls arrive in bursts, in either
 * direction, the node that dialled adds links, and both ends spread their calls over them.
 *
 * They are in the peer table, so limits, drains, removals and the idle sweep apply. They drain as
 * soon as no other link is usable (table.ts). A caller opts in with `spreadCall`, so messages and
 * session calls, which rely on the order of a link, never use them.
 */
import type { Refusal } from "@mycnet/protocols/link";
import type { Hello } from "@mycnet/protocols/negotiation";
import { type Connection, textOf } from "../../../core/mod.ts";
import type { NodePeersSetup } from "./config.ts";
import type { Link } from "./links/link.ts";
import { privateSlot } from "./links/receiver.ts";
import type { Peer } from "./peer.ts";

/** Call links take the slots just below that of private links. */
const maxCallLinks = 7;
const firstSlot = privateSlot - maxCallLinks;
/** How many calls must have arrived in bursts before the handshakes are worth their cost. */
const minBurstCalls = 256;
/** The shortest time between two attempts to open a link's call links, in ms. */
const retryDelayMs = 10_000;

interface CallLinksDependencies {
  peer(id: string): Peer | undefined;
  /** Returns false while the node is close to its total limit on links. */
  room(): boolean;
  dial(address: string, id: string, slot: number): Promise<Link>;
}

/** Negotiates and opens call links. */
export class CallLinks {
  readonly #setup: NodePeersSetup;
  readonly #deps: CallLinksDependencies;
  /** For each link that this node may add call links to: how many the peer allows. */
  readonly #offers = new WeakMap<Link, { readonly count: number; retryAtMs: number }>();

  constructor(setup: NodePeersSetup, deps: CallLinksDependencies) {
    this.#setup = setup;
    this.#deps = deps;
  }

  /** Returns the hello extension that offers call links: a version, then their number. */
  extensions(connection: Connection): Readonly<Record<string, string>> | undefined {
    return this.isQuic(connection) ? { spread: `1 ${this.#allowed()}` } : undefined;
  }

  /** Sets a new link's role. Call it before the link enters the peer table. */
  up(link: Link, hello: Hello): void {
    const offer = /^1 (\d)$/.exec(hello.extensions?.spread ?? "");
    if (offer === null || !this.isQuic(link.connection)) return;
    const { id } = link.peer;
    link.spread = () => this.#deps.peer(id)?.pickForCall();
    link.isCallLink = link.slot >= firstSlot;
    if (link.isCallLink || link.direction !== "dialled") return;
    this.#offers.set(link, { count: Number(offer[1]), retryAtMs: -Infinity });
  }

  /** Refuses a call link that would take the room of a node without any link. */
  refusal(hello: Hello): Refusal | undefined {
    const isCallLink = hello.extensions?.spread !== undefined && hello.slot >= firstSlot &&
      hello.slot !== privateSlot;
    if (!isCallLink || this.#deps.room()) return undefined;
    return { code: "full", message: "no call links are added near node.maxConnections" };
  }

  /** Opens missing call links at a link's health check, so that no extra timer is needed. */
  checked(link: Link): void {
    const offer = this.#offers.get(link);
    if (offer === undefined || link.burstCalls < minBurstCalls) return;
    link.burstCalls = 0;
    const { host } = this.#setup;
    if (host.now() < offer.retryAtMs) return;
    offer.retryAtMs = Infinity;
    this.#open(link, Math.min(offer.count, this.#allowed())).catch((error) => {
      host.log.debug("Failed to open a call link.", { node: link.peer.id, error: textOf(error) });
    }).finally(() => offer.retryAtMs = host.now() + retryDelayMs);
  }

  async #open(link: Link, count: number): Promise<void> {
    const { peer: { id }, connection } = link;
    for (let slot = firstSlot; slot < firstSlot + count; slot++) {
      const peer = this.#deps.peer(id);
      if (peer === undefined || !link.usable || !this.isQuic(connection)) return;
      if (peer.up.length >= this.#setup.config.linksPerPeer || !this.#deps.room()) return;
      if (peer.up.some((it) => it.slot === slot)) continue;
      await this.#deps.dial(`quic://${connection.remoteAddress}`, id, slot);
    }
  }

  /**
   * Leaves one link for messages, and one for a byte stream or a replacement. The other path
   * strategies assign calls to links themselves.
   */
  #allowed(): number {
    const { linksPerPeer, paths } = this.#setup.config;
    if (paths.strategy !== "latency") return 0;
    return Math.max(0, Math.min(linksPerPeer - 2, maxCallLinks));
  }

  isQuic({ transport }: Connection): boolean {
    return [...this.#setup.transports()].some((it) => it.id === transport && it.scheme === "quic");
  }
}
