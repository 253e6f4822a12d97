/**
 * The `relay` transport: reaches a node through another, at `relay://node@relay`.
 *
 * The dialer opens a tunnel on its link to the relay. The relay opens a second tunnel on its link
 * to the target, and forwards bytes between them (the hop and stop of libp2p's circuit relay). The
 * two ends run mutual TLS inside, so a relay can delay or drop data but not read or forge it. The
 * dialer's id as reported by the relay is unauthenticated.
 *
 * Tunnels use only direct links, so there is one hop and no loop. A relay buffers at most one
 * window beyond the other side's credit, and each peer has a quota of tunnels. It dials members by
 * id, never an address supplied by a peer.
 */
import { messageTypes } from "@mycnet/protocols/frame";
import { isNodeId, type NodeDescription } from "@mycnet/protocols/identity";
import { z } from "zod";
import {
  type Connection,
  definePlugin,
  FairShareQuota,
  holders,
  type Host,
  identity,
  type IncomingExchange,
  linkUp,
  live,
  type MessageHandler,
  metricsSources,
  MycnetError,
  orAborted,
  parseRelayed,
  type PeerLink,
  type Peers,
  peers,
  type Plugin,
  relayAddress,
  reloadGuards,
  settings,
  textOf,
  type Transport,
  transport,
  withTimeout,
} from "../../core/mod.ts";
import { attempt } from "../shared/network/dialling.ts";
import { AcceptQueue } from "../shared/network/listening.ts";
import { insecureTransports } from "../shared/network/insecure_transports.ts";
import type { RelayTransport } from "../shared/network/reachability.ts";
import { RelayHolder } from "./relay/holder.ts";
import { isDirect, RelayRoutes } from "./relay/routes.ts";
import { Tunnel, type TunnelOptions } from "./relay/tunnel.ts";

/** Only so many tunnels of a peer get `windowBytes`, which bounds the memory that it can hold. */
const maxWideTunnels = 32;

const config = z.strictObject({
  forward: z.boolean().optional()
    .describe(
      "Whether this node relays connections for other nodes. Default: true, except for hyphae.",
    ),
  maxTunnels: z.int().min(1).max(4096).default(1024)
    .describe(
      "Maximum concurrent tunnels per peer, of which half may go to one target node. The total " +
        "for all peers is twice this.",
    ),
  windowBytes: z.int().min(1024).max(2 ** 28).default(2 * 2 ** 20).describe(
    "Flow control window for data from the dialling side, in bytes, in addition to " +
      "peers.link.streamWindowBytes. Set it to bandwidth times round-trip time. This much is " +
      "buffered per connection if its reader stalls. It applies to 32 tunnels per peer.",
  ),
});

/** The relay transport plugin. */
const plugin: Plugin<Transport> = definePlugin({
  name: "relay",
  summary: "Reaches a node through a relay node, with end-to-end mutual TLS.",
  provides: transport,
  needs: { settings, identity, peers, transports: live(transport) },
  config: config.meta({ "x-remote": ["forward", "maxTunnels", "windowBytes"] }),
  setup({ id, config, needs: { settings, identity, peers, transports }, host, own, contribute }) {
    const { self } = identity;
    const relay = own(
      new Relay(id, {
        host,
        config,
        self,
        peers,
        transports,
        get timeoutMs() {
          return settings.connectionTimeoutMs;
        },
      }),
    );
    // A tunnel stays unprotected only inside a plaintext link, which the configuration has allowed.
    contribute(insecureTransports, { id, allowed: () => true });
    own(peers.handle(messageTypes["relay.dial"], relay.dials));
    own(peers.handle(messageTypes["relay.arrive"], relay.arrivals));
    contribute(holders, relay.holder);
    contribute(reloadGuards, {
      holds: () => relay.metrics().relay_tunnels > 0 ? "tunnels" : undefined,
    });
    contribute(metricsSources, {
      category: "communication",
      gauges: ["relay_tunnels", "relay_bytes_held"],
      read: () => relay.metrics(),
    });
    return relay;
  },
});
export default plugin;

interface RelaySetup {
  readonly host: Host;
  readonly config: z.output<typeof config>;
  readonly self: NodeDescription;
  readonly peers: Peers;
  readonly transports: Iterable<Transport>;
  /** The timeout for setting up a tunnel that a peer requests. */
  readonly timeoutMs: number;
}

/** A tunnel that a peer has opened, and the node that its request names. */
interface Offer {
  readonly exchange: IncomingExchange;
  readonly tunnel: Tunnel;
  readonly node: string;
  /** Aborts when the tunnel closes or its setup times out. */
  readonly signal: AbortSignal;
}

/** A tunnel that a limit has refused. The dialler reports a refusal before any address's silence. */
class TunnelLimitError extends MycnetError {
  readonly refusal = "full";

  constructor(message: string) {
    super("unreachable", message);
  }
}

class Relay implements RelayTransport, Disposable {
  readonly id: string;
  readonly scheme = "relay";
  readonly addresses = [];
  readonly dials = this.#handler((offer) => this.#forward(offer));
  readonly arrivals = this.#handler((offer) => this.#arrive(offer));
  readonly holder: RelayHolder;
  readonly #setup: RelaySetup;
  readonly #routes: RelayRoutes;
  readonly #wideShares = new FairShareQuota(2 * maxWideTunnels);
  readonly #queue: AcceptQueue;
  readonly #shares: FairShareQuota;
  /**
   * Tunnel quotas by target node, since a target limits the tunnels from this relay regardless of
   * the dialer.
   */
  readonly #onward = new Map<string, FairShareQuota>();
  readonly #tunnels = new Set<Tunnel>();
  readonly #stopping = new AbortController();
  #forwardedBytes = 0;

  constructor(id: string, setup: RelaySetup) {
    this.id = id;
    this.#setup = setup;
    this.#queue = new AcceptQueue(setup.host);
    this.#shares = new FairShareQuota(2 * setup.config.maxTunnels);
    const { host, self, peers } = setup;
    this.holder = new RelayHolder({
      host,
      hasOtherRelay: (id) => this.hasRelayTo(id),
      changed: () => this.#routes.forwardingChanged(),
    });
    const forwards = (): boolean => this.#whyNotForwarding() === undefined;
    this.#routes = new RelayRoutes({ host, self: self.id, peers, forwards });
  }

  detours(id: string): string[] {
    return this.#routes.choose(id).map((via) => relayAddress(id, via));
  }

  hasRelayTo(id: string): boolean {
    return this.#routes.reaching(id).length > 0;
  }

  dial(target: string, options: { signal: AbortSignal; timeoutMs: number }): Promise<Connection> {
    const { host } = this.#setup;
    const signal = AbortSignal.any([options.signal, this.#stopping.signal]);
    return attempt({ ...options, host, signal, address: `relay://${target}` }, (attempt) => {
      this.#dial(target, attempt.signal)
        .then((connection) => attempt.succeed(connection) || connection.destroy(), attempt.fail);
    });
  }

  accept(handler: (connection: Connection) => void): Disposable {
    return this.#queue.accept(handler);
  }

  metrics(): Record<string, number> {
    return {
      relay_tunnels: this.#tunnels.size,
      relay_bytes_held: [...this.#tunnels].reduce((sum, it) => sum + it.heldBytes, 0),
      relay_bytes_forwarded: this.#forwardedBytes,
    };
  }

  [Symbol.dispose](): void {
    this.#stopping.abort();
    this.#routes[Symbol.dispose]();
    this.#queue[Symbol.dispose]();
    for (const it of this.#tunnels) {
      it.fail("shutting_down", `"${this.#setup.self.id}" is stopping`);
    }
  }

  async #dial(target: string, signal: AbortSignal): Promise<Connection> {
    const { node, via } = parseRelayed(target);
    const link = await this.#directLinkTo(via, signal);
    const tunnel = await this.#open(link, "relay.dial", node, signal);
    const connection = await this.#secure(tunnel, link, "dialer", signal);
    const { authentication: who } = connection;
    if (who.kind !== "verified" || who.principal.id === node) return connection;
    connection.destroy();
    throw new Error(`relay "${via}" connected to the wrong node, "${who.principal.id}"`);
  }

  #whyNotForwarding(): string | undefined {
    const { self, config: { forward = self.type !== "hyphae" } } = this.#setup;
    if (!forward) return `relaying is disabled on "${self.id}" (relay.forward)`;
    return this.holder.isHandingOver ? `"${self.id}" is draining` : undefined;
  }

  #describeLimit(which: string): string {
    const { self, config: { maxTunnels } } = this.#setup;
    return `"${self.id}" has reached its limit of tunnels ${which}; raise ` +
      `plugins.relay.maxTunnels (${maxTunnels}) on that node`;
  }

  async #forward({ exchange, tunnel, node, signal }: Offer): Promise<void> {
    const reason = this.#whyNotForwarding();
    if (reason !== undefined) throw new Error(reason);
    const { id } = exchange.link.peer;
    const shares = this.#onward.get(node) ?? new FairShareQuota(this.#setup.config.maxTunnels);
    if (!shares.take(id)) {
      throw new TunnelLimitError(this.#describeLimit(`from "${id}" to "${node}"`));
    }
    this.#onward.set(node, shares);
    void tunnel.over.then(() => {
      shares.give(id);
      if (shares.total === 0) this.#onward.delete(node);
    });
    const link = await this.#directLinkTo(node, signal);
    const onward = await this.#open(link, "relay.arrive", id, signal);
    this.holder.add(tunnel, node);
    const counted = (bytes: number) => this.#forwardedBytes += bytes;
    tunnel.forwardTo(onward, counted);
    onward.forwardTo(tunnel, counted);
    this.#accept(exchange, tunnel);
  }

  async #arrive({ exchange, tunnel, signal }: Offer): Promise<void> {
    this.#accept(exchange, tunnel);
    this.#queue.push(await this.#secure(tunnel, exchange.link, "acceptor", signal));
  }

  #accept(exchange: IncomingExchange, tunnel: Tunnel): void {
    exchange.accept?.();
    const { id } = exchange.link.peer;
    if (!this.#wideShares.take(id)) return;
    void tunnel.over.then(() => this.#wideShares.give(id));
    exchange.widen(this.#setup.config.windowBytes);
  }

  /**
   * Creates a handler that accepts tunnels within each peer's quota. An error from `serve` is sent
   * as the refusal.
   */
  #handler(serve: (offer: Offer) => Promise<void>): MessageHandler {
    return {
      request: (exchange, { route: node }, _body, upload) => {
        const { host, timeoutMs: ms } = this.#setup;
        const { link } = exchange;
        const { id } = link.peer;
        if (!upload || !isNodeId(node) || !isDirect(link)) {
          return void exchange.reset(
            "protocol",
            "a tunnel must specify a node and have exactly one hop",
          );
        }
        if (!this.#shares.take(id)) {
          return void exchange.reset("overloaded", this.#describeLimit(`from "${id}"`));
        }
        const tunnel = this.#tunnel(link, node, () => exchange);
        const over = new AbortController();
        void tunnel.over.then(() => {
          this.#shares.give(id);
          over.abort();
        });
        const limit = { host, ms, what: `"${node}"`, signal: over.signal };
        withTimeout(limit, (signal) => serve({ exchange, tunnel, node, signal }))
          .catch((error) =>
            tunnel.fail(
              error instanceof TunnelLimitError ? "overloaded" : "cancelled",
              textOf(error),
            )
          );
        return tunnel.events;
      },
    };
  }

  /** Opens a tunnel, and waits until the peer accepts it. */
  async #open(
    link: PeerLink,
    type: "relay.dial" | "relay.arrive",
    node: string,
    signal: AbortSignal,
  ): Promise<Tunnel> {
    const agreed = Promise.withResolvers<void>();
    const answered = () => tunnel.fail("protocol", "unexpected response on a tunnel");
    const undeclared = `"${link.peer.id}" does not run the "relay" plugin`;
    const tunnel = this.#tunnel(
      link,
      node,
      (events) =>
        link.open(messageTypes[type], { route: node }, new Uint8Array(), true, {
          ...events,
          closed: (it) => {
            if (it.code === "overloaded") agreed.reject(new TunnelLimitError(it.message));
            events.closed(it.code === "unhandled" ? { ...it, message: undeclared } : it);
          },
          accepted: agreed.resolve,
          response: answered,
          failure: answered,
        }),
    );
    void tunnel.over.then((error) =>
      agreed.reject(error ?? new Error("the tunnel was closed immediately"))
    );
    try {
      await orAborted(agreed.promise, signal);
      return tunnel;
    } catch (error) {
      tunnel.destroy();
      throw error;
    }
  }

  #tunnel({ peer }: PeerLink, node: string, exchange: TunnelOptions["exchange"]): Tunnel {
    const { host, self } = this.#setup;
    const tunnel = new Tunnel({
      host,
      transport: this.id,
      localAddress: `${self.id}@${peer.id}`,
      remoteAddress: `${node}@${peer.id}`,
      via: peer.id,
      exchange,
    });
    this.#tunnels.add(tunnel);
    void tunnel.over.then(() => this.#tunnels.delete(tunnel));
    return tunnel;
  }

  /**
   * Secures a tunnel. Each end decides by its own transports, so a relay cannot downgrade the
   * connection.
   */
  async #secure(
    tunnel: Tunnel,
    link: PeerLink,
    role: "dialer" | "acceptor",
    signal: AbortSignal,
  ): Promise<Connection> {
    const { transports, timeoutMs } = this.#setup;
    for (const it of transports) {
      if (it.secure !== undefined) return await it.secure(tunnel, { role, signal, timeoutMs });
    }
    if (link.info.profile.inForce.encryption === "none") return tunnel;
    tunnel.destroy();
    throw new Error('no running transport can encrypt a relayed connection: configure "tls"');
  }

  /** Returns a direct link. A node behind NAT may dial in while its addresses are being tried. */
  async #directLinkTo(id: string, signal: AbortSignal): Promise<PeerLink> {
    const { host, peers, self } = this.#setup;
    const bulk = peers.link(id, "bulk");
    const isFit = bulk !== undefined && id !== self.id && isDirect(bulk);
    if (isFit && bulk.info.direction === "dialled") return bulk;
    const linked = this.#routes.directLink(id) ?? (isFit ? bulk : undefined);
    if (linked !== undefined) return linked;
    const arrived = Promise.withResolvers<PeerLink>();
    using _listening = host.on(linkUp, (link) => {
      if (link.peer.id === id && isDirect(link)) arrived.resolve(link);
    });
    return await Promise.race([arrived.promise, this.#dialDirectly(id, signal)]);
  }

  /** Dials by address, because a dial by id may use a relay, and two relays would deadlock. */
  async #dialDirectly(id: string, signal: AbortSignal): Promise<PeerLink> {
    const { peers, self } = this.#setup;
    const peer = peers.get(id);
    const isThere = peer !== undefined && peer.state !== "dead" && peer.state !== "left";
    const addresses = isThere ? peer.addresses.filter((it) => !it.startsWith("relay:")) : [];
    const timeoutMs = this.#setup.timeoutMs / addresses.length;
    for (const address of addresses) {
      const link = await peers.connect(address, { signal, timeoutMs }).catch(() => undefined);
      signal.throwIfAborted();
      if (link?.peer.id === id && isDirect(link)) return link;
    }
    throw new Error(`"${self.id}" has no direct link to "${id}"`);
  }
}
