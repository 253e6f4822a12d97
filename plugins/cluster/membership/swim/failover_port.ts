/**
 * Gossip failover for members that have several network addresses.
 *
 * The protocol knows one address per member. This port maps it to whichever of the member's
 * addresses works, so the wire format is unchanged. When a UDP probe times out, SWIM retries it over
 * TCP within the same probe interval. That dial tries the member's other addresses too, and the one
 * that connects also gets the member's packets for a while. A packet that arrives from another
 * address has the same effect, so that acks return over the network that their ping took.
 *
 * A node that is not a member yet has no tags to list its addresses. A join tries the addresses that
 * are known from the link to it instead.
 */
import { isIP } from "node:net";
import {
  type Connection,
  formatHostPort,
  type Host,
  isLoopback,
  parseHostPort,
  type Port,
} from "../../../../core/mod.ts";
import { firstOf } from "../../../shared/network/first_of.ts";
import type { LayerMember } from "./layer.ts";
import { readTags } from "./tags.ts";

/** How long packets go to another address before the advertised one is tried again, in ms. */
const detourMs = 60_000;
/** How long a dial waits for one address before it also tries the next, in ms. */
const staggerMs = 50;
/** The most addresses of one member that are tried besides the advertised one. */
const maxAlternatives = 3;
/** The most routes that are kept for nodes that were dialled but are not members yet. */
const maxJoinRoutes = 64;

/** The gossip addresses of one member. */
interface Route {
  readonly advertised: string;
  readonly alternatives: readonly string[];
  detour?: { readonly address: string; readonly untilMs: number } | undefined;
}

/** The part of a {@linkcode Port} that carries gossip. */
export type GossipPort = Pick<Port, "send" | "receive" | "dial" | "accept">;

/** A gossip port that fails over between the addresses of each member. */
export class FailoverPort implements GossipPort {
  readonly #host: Pick<Host, "now" | "after">;
  readonly #port: GossipPort;
  readonly #ownAddresses: () => readonly string[];
  readonly #linkedAddresses: (gossipAddress: string) => readonly string[];
  /** The routes of recent joins, by advertised address, oldest first. */
  readonly #joinRoutes = new Map<string, Route>();
  readonly #byName = new Map<string, Route>();
  readonly #byAdvertised = new Map<string, Route>();
  readonly #byAlternative = new Map<string, Route>();

  /**
   * @param ownAddresses this node's link addresses, `scheme://host:port`.
   * @param linkedAddresses the link addresses of the linked non-member with this gossip address.
   */
  constructor(
    host: Pick<Host, "now" | "after">,
    port: GossipPort,
    ownAddresses: () => readonly string[],
    linkedAddresses: (gossipAddress: string) => readonly string[] = () => [],
  ) {
    this.#host = host;
    this.#port = port;
    this.#ownAddresses = ownAddresses;
    this.#linkedAddresses = linkedAddresses;
  }

  /** Learns a member's other addresses from its tags: each link address, at the gossip port. */
  update({ name, address, tags }: Pick<LayerMember, "name" | "address" | "tags">): void {
    const alternatives = this.#alternatives(address, readTags(name, tags)?.linkAddresses ?? []);
    const known = this.#byName.get(name);
    if (known?.advertised === address && `${known.alternatives}` === `${alternatives}`) return;
    this.remove(name);
    if (alternatives.length === 0) return;
    const route: Route = { advertised: address, alternatives };
    // The first packets to a new member take the network over which the join succeeded.
    const detour = this.#joinRoutes.get(address)?.detour;
    this.#joinRoutes.delete(address);
    if (detour !== undefined && alternatives.includes(detour.address)) route.detour = detour;
    this.#byName.set(name, route);
    this.#byAdvertised.set(address, route);
    for (const it of alternatives) this.#byAlternative.set(it, route);
  }

  /** Forgets a member. */
  remove(name: string): void {
    const route = this.#byName.get(name);
    if (route === undefined) return;
    this.#byName.delete(name);
    if (this.#byAdvertised.get(route.advertised) === route) {
      this.#byAdvertised.delete(route.advertised);
    }
    for (const it of route.alternatives) {
      if (this.#byAlternative.get(it) === route) this.#byAlternative.delete(it);
    }
  }

  send(to: string, bytes: Uint8Array): boolean {
    const route = this.#byAdvertised.get(to);
    return this.#port.send(route === undefined ? to : this.#current(route), bytes);
  }

  receive(handler: (bytes: Uint8Array, from: string) => void): Disposable {
    return this.#port.receive((bytes, from) => {
      const route = this.#byAdvertised.has(from) ? undefined : this.#byAlternative.get(from);
      if (route !== undefined) this.#use(route, from);
      handler(bytes, route?.advertised ?? from);
    });
  }

  async dial(to: string, options: { signal: AbortSignal; timeoutMs: number }): Promise<Connection> {
    const route = this.#byAdvertised.get(to) ?? this.#joinRoute(to);
    if (route === undefined) return await this.#port.dial(to, options);
    const decided = new AbortController();
    const signal = AbortSignal.any([options.signal, decided.signal]);
    return await firstOf({
      host: this.#host,
      paths: [...new Set([this.#current(route), route.advertised, ...route.alternatives])],
      timeoutMs: options.timeoutMs,
      minTimeoutMs: 1,
      attemptDelayMs: staggerMs,
      try: async (address, timeoutMs) => {
        const connection = await this.#port.dial(address, { signal, timeoutMs });
        if (decided.signal.aborted) connection.destroy();
        else this.#use(route, address);
        decided.abort();
        return connection;
      },
      final: () => signal.aborted,
      worse: (first) => first,
    });
  }

  accept(handler: (connection: Connection) => void): Disposable {
    return this.#port.accept(handler);
  }

  /** Returns the other gossip addresses of a node: each link address, at the gossip port. */
  #alternatives(address: string, linkAddresses: readonly string[]): string[] {
    const { host, port } = parseHostPort(address);
    // Container bridges have the same address on every machine. Loopback aliases are shared.
    const own = hostsOf(this.#ownAddresses()).filter((it) => !isLoopback(it));
    const isLocal = isLoopback(host) || own.includes(host);
    return hostsOf(linkAddresses)
      .filter((it) => it !== host && (isLocal || !own.includes(it) && !isLoopback(it)))
      .slice(0, maxAlternatives).map((it) => formatHostPort(it, port));
  }

  /** Creates a route to a linked non-member. Returns undefined if it has no other address. */
  #joinRoute(advertised: string): Route | undefined {
    const linkAddresses = this.#linkedAddresses(advertised);
    if (linkAddresses.length === 0) return undefined;
    const route: Route = {
      advertised,
      alternatives: this.#alternatives(advertised, linkAddresses),
    };
    if (route.alternatives.length === 0) return undefined;
    const routes = this.#joinRoutes;
    routes.delete(advertised);
    routes.set(advertised, route);
    if (routes.size > maxJoinRoutes) routes.delete(routes.keys().next().value!);
    return route;
  }

  #current({ advertised, detour }: Route): string {
    return detour !== undefined && this.#host.now() < detour.untilMs ? detour.address : advertised;
  }

  #use(route: Route, address: string): void {
    const untilMs = this.#host.now() + detourMs;
    route.detour = address === route.advertised ? undefined : { address, untilMs };
  }
}

/** The distinct IP addresses in a list of link addresses. */
function hostsOf(addresses: readonly string[]): string[] {
  const hosts = addresses.flatMap((address) => {
    const [, bracketed, plain] = /:\/\/(?:\[(.+)\]|(.+)):\d+$/.exec(address) ?? [];
    return bracketed ?? plain ?? [];
  });
  return [...new Set(hosts.filter((it) => isIP(it) !== 0))];
}
