/**
 * Implements the `Peers` contract, which turns transports into a network.
 *
 * It connects these components:
 * - `AddressBook`: the addresses of other nodes.
 * - `AddressAdvertiser`: the addresses of this node.
 * - `Dialler`: opens a link to an address.
 * - `PendingDials` and `SeedReconnector`: dial on demand, and keep links to seeds.
 * - `Connections`: creates links within limits.
 * - `LinkCapacity`: keeps room for the links between full nodes and hosts of shards.
 * - `PeerTable`: admits peers, and closes duplicate links.
 * - `PeerView`: describes the known nodes.
 * - `LinkPool`: adds further links to a peer.
 * - `CallLinks`: adds links to a QUIC connection for concurrent calls.
 *
 * A sender gets the peer's usable link for its use (peer.ts). If there is none, the node's
 * addresses are dialled for a bounded number of rounds, unless the node dials in first. A periodic
 * sweep closes idle links, and `TrustWatch` closes links to peers that are no longer trusted.
 */
import type { LinkCloseReason } from "@mycnet/protocols/link";
import { Removals } from "@mycnet/protocols/removals";
import type { CertifiedName } from "@mycnet/protocols/removals";
import {
  backoffMs,
  bindAndCacheMethods,
  type Connection,
  didYouMean,
  type HealthReport,
  type HealthStatistics,
  isAddress,
  type LinkUse,
  type MessageHandler,
  MycnetError,
  parseAddress,
  type PeerHint,
  type PeerInfo,
  type PeerLink,
  type PrivateLink,
  raceTimeout,
  refusedAsRemoved,
  repeatEvery,
  slowdownOf,
} from "../../../core/mod.ts";
import type { Link } from "./links/link.ts";
import { privateSlot } from "./links/receiver.ts";
import { AddressBook } from "./book.ts";
import { CallLinks } from "./call_links.ts";
import { LinkCapacity } from "./capacity.ts";
import { healthLimits, linkBounds, type NodePeersSetup } from "./config.ts";
import { Connections, TrustWatch } from "./connections.ts";
import { PendingDials, SeedReconnector, Waiters } from "./pending_dials.ts";
import { Dialler, RefusalLog } from "./dialler.ts";
import {
  type CommunicationMetrics,
  ErrorCounts,
  healthMetrics,
  type NetworkMeasures,
} from "./metrics.ts";
import { Paths } from "./paths/paths.ts";
import { freeSlot, LinkPool, type Peer } from "./peer.ts";
import { PeerView } from "./peer_view.ts";
import { relayAdvice, withAdvice } from "./relay_advice.ts";
import { RemovedSeeds } from "./removed_seeds.ts";
import { type SelfLink, selfLink } from "./self_link.ts";
import { PeerTable } from "./table.ts";
import { SeedFallback, uplinkSource } from "./uplinks.ts";
import { smallClusterNodes } from "../../shared/node/cluster_size.ts";
import { AddressAdvertiser } from "./address_advertiser.ts";
import { TransportChoice } from "./transport_choice.ts";
import {
  type RelayedPeers,
  relayFound,
  type RelayTransport,
} from "../../shared/network/reachability.ts";
import { register } from "../../shared/collections/registration.ts";

/**
 * The longest wait for an unknown node id to become known, whatever the caller's timeout. The id
 * may be misspelt.
 */
const unknownNodeWaitMs = 5000;

/** The health statistics that this node reports for itself. */
const ownHealthStatistics: HealthStatistics = {
  health: "healthy",
  quality: 1,
  latencyMs: 0,
  loss: 0,
  bandwidth: 0,
};

/** The peers of one node. Disposing of it says goodbye on every link. */
export class NodePeers implements RelayedPeers, AsyncDisposable {
  static {
    bindAndCacheMethods(this);
  }

  readonly #setup: NodePeersSetup;
  readonly #handlers = new Map<number, MessageHandler>();
  readonly #stop = new AbortController();
  readonly #book: AddressBook;
  readonly #table: PeerTable;
  readonly #view: PeerView;
  readonly #connections: Connections;
  readonly #capacity: LinkCapacity;
  readonly #dialler: Dialler;
  readonly #seedReconnector: SeedReconnector;
  readonly #removedSeeds: RemovedSeeds;
  readonly #seedFallback: SeedFallback;
  readonly #pool: LinkPool;
  readonly #paths: Paths;
  readonly #choice: TransportChoice;
  readonly #refusals: RefusalLog;
  readonly #waiting = new Waiters();
  readonly #advertiser: AddressAdvertiser;
  readonly #pendingDials: PendingDials;
  readonly #sweep: Disposable;
  readonly #relayNews: Disposable;
  readonly #trust: TrustWatch;
  /** The link to this node itself. */
  readonly #own: SelfLink;
  #acks: ((link: PeerLink, payload: Uint8Array) => void) | undefined;
  /** Set when a peer refused this node because another machine has its id. */
  #rivalled: { readonly by: string; readonly reason: string } | undefined;
  /** Links that were lost or refused, by cause. */
  readonly #errors = new ErrorCounts();

  /** Dials nothing until it gets a hint or a `connect` call. */
  constructor(setup: NodePeersSetup) {
    this.#setup = setup;
    const { host, self, config } = setup;
    const { signal } = this.#stop;
    this.#refusals = new RefusalLog(host);
    const { transports, interfaces = () => [] } = setup;
    const listed = () => config.paths.addresses;
    this.#advertiser = new AddressAdvertiser({ host, transports, interfaces, listed });
    this.#capacity = new LinkCapacity(setup);
    this.#paths = this.#createPaths();
    this.#book = new AddressBook(() => config.maxHints);
    this.#table = new PeerTable({
      host,
      self,
      get linksPerPeer() {
        return config.linksPerPeer;
      },
      get maxPeers() {
        return config.maxPeers;
      },
      get probeMs() {
        return slowdownOf(host) * (config.healthCheck.interval + config.healthCheck.timeout);
      },
      health: healthLimits(config),
      isReserved: (hello) => this.#capacity.reservesPeer(hello, config.maxPeers),
      vitals: (peer) => this.#view.vitals(peer),
      hinted: (id) => this.#book.hinted(id),
      usable: (id) => this.#waiting.linked(id),
      unusable: (id) => this.#waiting.unlinked(id),
    });
    this.#view = new PeerView(setup, this.#table, this.#book, this.#paths);
    // Reserve the last fifth for nodes that have no link yet.
    const room = (): boolean => this.#connections.links.size < setup.maxConnections * 0.8;
    const callLinks = new CallLinks(setup, {
      room,
      peer: (id) => this.#table.get(id),
      dial: (address, id, slot) =>
        this.#dialler.connect(address, id, setup.connectionTimeoutMs, slot),
    });
    this.#connections = new Connections({
      host,
      self,
      get capabilities() {
        return setup.capabilities;
      },
      get profiles() {
        return setup.profiles;
      },
      policy: setup.policy,
      identity: setup.identity,
      removals: setup.removals ?? new Removals(),
      get bounds() {
        return linkBounds(config, setup.connectionTimeoutMs);
      },
      get maxConnections() {
        return setup.maxConnections;
      },
      get maxHandshakes() {
        return config.maxHandshakes;
      },
      capacity: this.#capacity,
      typeOf: (id) => this.#view.get(id)?.type,
      handlers: this.#handlers,
      paths: this.#paths,
      extensions: (connection) => callLinks.extensions(connection),
      addresses: () => this.addresses,
      gossip: () => setup.gossip?.(),
      seeds: () => this.#seedReconnector.seedIds(uplinkSource),
      authenticators: () => setup.authenticators?.() ?? [],
      insecurity: (connection) => setup.insecurity?.(connection),
      faults: () => setup.faults?.() ?? [],
      admit: (hello, name) => callLinks.refusal(hello) ?? this.#table.admit(hello, name),
      events: {
        up: (link, hello) => {
          if (link.slot === privateSlot) return this.#dialler.up(link);
          if (hello.node.id === this.#rivalled?.by) this.#rivalled = undefined;
          if (link.connection.via === undefined) this.#advertiser.linked(link, hello.seen);
          callLinks.up(link, hello);
          const announced = this.#table.get(hello.node.id)?.announced ?? [];
          this.#table.up(link, hello);
          this.#dialler.up(link);
          const peer = this.#table.get(hello.node.id);
          if (peer === undefined) return;
          this.#book.reannounced(peer.id, announced, peer.announced);
          this.#choice.up(peer, hello);
          this.#pool.up(peer, link);
        },
        draining: (link, code, message) => this.#table.draining(link, code, message),
        health: (link) => this.#healthChanged(link),
        checked: (link, tookMs) => {
          this.#table.checked(link, tookMs);
          callLinks.checked(link);
        },
        ack: (link, payload) => this.#acks?.(link, payload),
        down: (link, reason) => this.#down(link, reason),
      },
    });
    this.#dialler = new Dialler({
      host,
      book: this.#book,
      refusals: this.#refusals,
      get timeoutMs() {
        return setup.connectionTimeoutMs;
      },
      signal,
      transports,
      own: () => this.addresses,
      prefersRelay: (id) => this.#prefersRelay(id),
      start: (...dial) => this.#connections.dial(...dial),
    });
    this.#pendingDials = new PendingDials({
      host,
      config,
      dialler: this.#dialler,
      waiting: this.#waiting,
      addresses: (id) => this.#addresses(id),
      unanswered: (id) => {
        this.#book.unanswered(id);
        setup.doubt?.(id);
      },
      signal,
    });
    this.#pool = new LinkPool({
      host,
      config: config.pool,
      get linksPerPeer() {
        return config.linksPerPeer;
      },
      room,
      wanted: (id) => this.#paths.linksWanted(id),
      isSeed: (id) => this.#seedReconnector.keeps(id),
      managed: (link) => this.#paths.manages(link),
      dial: (id, slot) => this.#dialler.round(this.#addresses(id), id, slot),
    });
    this.#choice = new TransportChoice({
      host,
      self,
      get profiles() {
        return setup.profiles;
      },
      transports,
      addresses: (peer) => this.#book.addressesOf(peer.id, peer.announced),
      dial: (peer, addresses) => this.#dialler.round(addresses, peer.id, freeSlot(peer) ?? 0),
    });
    this.#seedFallback = this.#createSeedFallback(signal);
    this.#removedSeeds = new RemovedSeeds(host, setup.identity?.dir);
    this.#seedReconnector = new SeedReconnector({
      host,
      isGone: (id) =>
        this.#view.isRemoved(id) || setup.stateOf?.(id) === "left" ||
        this.#table.get(id)?.hasLeft === true,
      hasJoined: () =>
        setup.hasCoordination?.() === true &&
        this.links().some((it) => it.peer.type === "sclerotia"),
      isDraining: () => setup.isDraining?.() === true,
      removedSeeds: this.#removedSeeds,
      isFull: self.type === "sclerotia",
      book: this.#book,
      dialler: this.#dialler,
      backoff: config.backoff,
      get maxKept() {
        return config.maxKept;
      },
      signal,
      link: (id) => this.#table.get(id)?.pick(),
      isStalled: (id) => {
        const peer = this.#table.get(id);
        return peer !== undefined && peer.up.length > 0 && peer.pick() === undefined;
      },
      unreachable: (id) => this.#table.unreachable(id),
      changed: () => this.#seedFallback.review(),
      dialsOut: () => setup.dialsOut?.(self.id) === true,
      alone: () => this.links().length === 0,
      unlinked: (id, signal) =>
        this.#table.get(id)?.pick() === undefined
          ? Promise.resolve()
          : this.#waiting.forUnlinked(id, signal),
    });
    this.#own = selfLink(setup, this.#handlers, (link, payload) => this.#acks?.(link, payload));
    this.#trust = new TrustWatch(host, () => this.#connections.links, setup.renewalChecks);
    this.#relayNews = host.on(relayFound, (id) => this.#waiting.known(id));
    const sweepMs = () => {
      const { idleTimeout, pool } = config;
      return Math.max(10, Math.min(idleTimeout, pool.idleTimeout, pool.maxAge || Infinity) / 4);
    };
    this.#sweep = repeatEvery(host, sweepMs, () => this.#closeIdle());
  }

  #createSeedFallback(signal: AbortSignal): SeedFallback {
    const { host, config, self, stateOf } = this.#setup;
    const seeds = () => this.#seedReconnector.seedIds(uplinkSource).filter((id) => id !== self.id);
    const hasFailedDial = () => this.#seedReconnector.hasFailedDial(uplinkSource);
    return new SeedFallback({
      host,
      peers: this,
      count: () => config.uplinks.count,
      isUnlinked: () =>
        self.type !== "hyphae" && !signal.aborted && (hasFailedDial() || seeds().length > 0) &&
        seeds().every((id) => this.link(id) === undefined),
      areSeedsDown: () => hasFailedDial() || seeds().every((id) => stateOf?.(id) === "dead"),
    });
  }

  get addresses(): readonly string[] {
    return this.#advertiser.addresses;
  }

  literalAddress(bound: string, advertised?: string): Promise<string> {
    return this.#advertiser.literal(bound, advertised);
  }

  list(): readonly PeerInfo[] {
    return this.#view.list();
  }

  ids(): readonly string[] {
    return this.#view.ids();
  }

  hasLeft(id: string): boolean {
    return this.#view.hasLeft(id);
  }

  get(id: string): PeerInfo | undefined {
    return this.#view.get(id);
  }

  /** Returns the name in the certificate of a node's last link. */
  linkedName(id: string): CertifiedName | undefined {
    return this.#table.get(id)?.name;
  }

  hasRelayTo(id: string): boolean {
    return [...this.#setup.transports()].some((it: RelayTransport) => it.hasRelayTo?.(id));
  }

  relayAdvice(id: string): string | undefined {
    const { self, transports, stateOf, dialsOut } = this.#setup;
    const wasDirect = this.#table.get(id)?.wasRelayed === false;
    const peer = this.get(id);
    const state = stateOf?.(id) ?? peer?.state;
    const isGone = state === "dead" || state === "left";
    if (id === self.id || wasDirect || isGone || this.link(id) !== undefined) return undefined;
    return relayAdvice(id, {
      dialsOut: dialsOut?.(id) === true,
      hasPlugin: [...transports()].some((it) => it.detours !== undefined),
      hasRelay: this.hasRelayTo(id),
    });
  }

  /** Forgets a node that has left permanently, as soon as it has no link. Its hints stay. */
  forget(id: string): void {
    this.#table.forget(id);
  }

  healthStatistics(id: string): HealthStatistics | undefined {
    if (id === this.#setup.self.id) return ownHealthStatistics;
    const peer = this.#table.get(id);
    return peer && this.#view.vitals(peer);
  }

  link(id: string, use: LinkUse = "ordered"): PeerLink | undefined {
    const peer = this.#table.get(id);
    if (peer === undefined) return id === this.#setup.self.id ? this.#own : undefined;
    const link = peer.pick(use, this.#setup.config.paths.strategy);
    if (link === undefined || use === "ordered") return link;
    // The picked link is not ideal for this use, so open another in the background.
    if (use === "spread" ? link.full : needsAnotherLink(peer, link, use)) {
      void this.#pool.grow(peer);
    }
    return link;
  }

  links(): readonly PeerLink[] {
    const links: PeerLink[] = [];
    for (const peer of this.#table.peers) {
      const link = peer.pick();
      if (link !== undefined) links.push(link);
    }
    return links;
  }

  async connect(
    target: string,
    options: { signal?: AbortSignal; timeoutMs?: number; use?: LinkUse } = {},
  ): Promise<PeerLink> {
    const { host, config, connectionTimeoutMs } = this.#setup;
    const address = isAddress(target);
    if (address) parseAddress(target);
    const untilMs = host.now() + (options.timeoutMs ?? connectionTimeoutMs);
    const signals = [this.#stop.signal, options.signal].filter((it) => it !== undefined);
    let failures = 0;
    do {
      this.#stop.signal.throwIfAborted();
      const usable = this.#usable(target, address, options.use);
      if (usable !== undefined) return await this.#apart(usable, options.use);
      if (!address) await this.#known(target, untilMs, AbortSignal.any(signals));
      await this.#pendingDials.link(target, address, untilMs, options.signal).catch((error) => {
        throw address ? error : withAdvice(error, this.relayAdvice(target));
      });
      const link = this.#usable(target, address, options.use);
      if (link !== undefined) return await this.#apart(link, options.use);
      // The link broke as soon as it was up. Retry after a pause, within the same deadline.
      const pauseMs = backoffMs(config.backoff, failures++, host.random());
      await host.sleep(pauseMs, AbortSignal.any(signals));
    } while (host.now() < untilMs);
    throw new MycnetError("timeout", `timed out connecting to ${target}`);
  }

  dialPrivate(id: string, address: string, timeoutMs: number): Promise<PrivateLink> {
    return this.#dialler.connect(address, id, timeoutMs, privateSlot);
  }

  learn(hint: PeerHint): Disposable {
    const learned = this.#book.learn(hint);
    if (hint.id !== undefined) this.#waiting.known(hint.id);
    if (!hint.keep || hint.id === this.#setup.self.id || this.#stop.signal.aborted) return learned;
    const kept = this.#seedReconnector.keep(learned.hint);
    return {
      [Symbol.dispose]: () => {
        kept[Symbol.dispose]();
        learned[Symbol.dispose]();
      },
    };
  }

  handle(type: number, handler: MessageHandler): Disposable {
    if (this.#handlers.has(type)) {
      throw new MycnetError(
        "duplicate_handler",
        `a handler for message type ${type} is already registered`,
      );
    }
    return register(this.#handlers, type, handler);
  }

  acks(handler: (link: PeerLink, payload: Uint8Array) => void): Disposable {
    if (this.#acks !== undefined) {
      throw new MycnetError(
        "duplicate_handler",
        "a handler for acknowledgements is already registered",
      );
    }
    this.#acks = handler;
    return { [Symbol.dispose]: () => void (this.#acks = undefined) };
  }

  async disconnect(id: string, reason: string): Promise<void> {
    const peer = this.#table.get(id);
    if (peer === undefined) throw new MycnetError("unknown_peer", `unknown node "${id}"`);
    await Promise.all([...peer.links].map((link) => link.drain(reason)));
  }

  /** Accepts an inbound connection from a transport. */
  accept(connection: Connection): void {
    this.#connections.accept(connection);
  }

  /**
   * Reports degraded while a seed is unreachable or links run short, and unhealthy if another
   * machine has this node's id.
   */
  health(): HealthReport {
    if (this.#rivalled !== undefined) {
      const remedy = "delete this machine's state folder, and join under another id";
      return { status: "unhealthy", reason: `${this.#rivalled.reason}; ${remedy}` };
    }
    const troubles = [this.#capacity.warning(), ...this.#seedReconnector.troubles()]
      .filter((it) => it !== undefined);
    if (troubles.length === 0) return { status: "healthy" };
    const more = troubles.length > 3 ? `, and ${troubles.length - 3} more` : "";
    return { status: "degraded", reason: troubles.slice(0, 3).join("; ") + more };
  }

  /** The compression metrics of all links. */
  get compression(): Readonly<Record<string, number>> {
    const counters = this.#connections.compression;
    return {
      compression_bytes_before: counters.bytesBefore,
      compression_bytes_after: counters.bytesAfter,
      compression_bytes_received: counters.bytesReceived,
      compression_bytes_expanded: counters.bytesExpanded,
      compression_bodies_left_alone: counters.leftAlone,
    };
  }

  /** Returns the traffic metrics of all links. */
  metrics(): CommunicationMetrics {
    const traffic = this.#connections.traffic();
    let active = 0;
    for (const { links } of this.#table.peers) active += links.length;
    return {
      messages_sent: traffic.messagesSent,
      messages_received: traffic.messagesReceived,
      bytes_sent: traffic.bytesSent,
      bytes_received: traffic.bytesReceived,
      connection_errors: this.#dialler.failures + this.#errors.total +
        this.#connections.turnedAway,
      active_connections: active,
    };
  }

  /** Returns the health metrics of the linked nodes. */
  healthMetrics(): Readonly<Record<string, number>> {
    const linked = [...this.#table.peers].filter(({ links }) => links.length > 0);
    const { checks } = this.#connections;
    return healthMetrics(
      checks,
      this.#paths.routeChanges,
      linked.map((it) => this.#view.vitals(it)),
    );
  }

  /** The sources of the labelled metrics. */
  get measures(): NetworkMeasures {
    return this.#connections.measures([this.#dialler.errors, this.#errors], () => this.metrics());
  }

  /**
   * Stops dialling, says goodbye on every link, waits a bounded time for exchanges, and closes.
   * With `restarting`, peers expect this node back.
   */
  async close(code: "leaving" | "shutting_down" | "restarting", message: string): Promise<void> {
    if (this.#stop.signal.aborted) return;
    const closed = new MycnetError("closed", message);
    this.#stop.abort(closed);
    this.#sweep[Symbol.dispose]();
    this.#relayNews[Symbol.dispose]();
    this.#seedFallback[Symbol.dispose]();
    this.#advertiser[Symbol.dispose]();
    this.#trust[Symbol.dispose]();
    this.#waiting.close(closed);
    this.#own.close(message);
    // Links time out their own drain. Allow two more seconds for closing the sockets.
    const limitMs = this.#setup.config.drainTimeout + 2000;
    await Promise.all([
      this.#connections.close(code, message, limitMs),
      this.#dialler.settled(),
      this.#removedSeeds[Symbol.asyncDispose](),
    ]);
    this.#paths[Symbol.dispose]();
    this.#table[Symbol.dispose]();
  }

  /** Lets the exchanges on a transport's links finish, before a reload stops that transport. */
  async drainTransport(id: string): Promise<void> {
    const { host, config } = this.#setup;
    const links = [...this.#connections.links].filter((it) => it.connection.transport === id);
    const gone = Promise.all(links.map((it) => it.drain("its transport is restarting")));
    await raceTimeout<unknown>(host, config.drainTimeout, gone, () => {});
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close("shutting_down", "the node is stopping");
  }

  #createPaths(): Paths {
    const setup = this.#setup;
    return new Paths({
      host: setup.host,
      config: setup.config.paths,
      get timeoutMs() {
        return setup.connectionTimeoutMs;
      },
      get maxChannels() {
        return setup.maxConnections;
      },
      isReserved: (id) => this.#capacity.reservesFor(id),
      transports: setup.transports,
      faults: () => setup.faults?.() ?? [],
      ownHosts: () => setup.interfaces?.().map(({ address }) => address) ?? [],
      addresses: (id) => {
        try {
          return this.#addresses(id);
        } catch {
          return []; // The peer has no known address but that of its link.
        }
      },
      detours: (id) => this.#dialler.detours(id),
      peer: (id) => this.#table.get(id),
      links: () => this.#connections.links,
      grow: (peer) => void (this.#stop.signal.aborted || this.#pool.grow(peer)),
      proofs: () => this.#connections.proofs(),
      refusal: (...check) => this.#connections.refusal(...check),
    });
  }

  /** Waits until a node id is known. @throws `unknown_peer` on timeout. */
  async #known(id: string, untilMs: number, signal: AbortSignal): Promise<void> {
    if (this.#table.get(id) !== undefined || this.#book.hinted(id) || this.hasRelayTo(id)) return;
    const { host } = this.#setup;
    const late = new AbortController();
    const waitMs = Math.min(untilMs - host.now(), unknownNodeWaitMs);
    using _timer = host.after(Math.max(0, waitMs), () => {
      late.abort(unknown(id, this.list().map((it) => it.id)));
    });
    await this.#waiting.forKnown(id, AbortSignal.any([signal, late.signal]));
  }

  /** Returns the current usable link to a target, if any. */
  #usable(target: string, address: boolean, use: LinkUse | undefined): PeerLink | undefined {
    const id = address ? this.#book.idAt(target) : target;
    if (address && id === this.#setup.self.id) {
      throw new MycnetError("unknown_peer", `"${target}" is this node itself`);
    }
    return id === undefined ? undefined : this.link(id, use);
  }

  /**
   * Returns a new link if this one is not ideal for the use and the pool can add one. Otherwise
   * returns this one.
   */
  async #apart(link: PeerLink, use: LinkUse | undefined): Promise<PeerLink> {
    const peer = this.#table.get(link.peer.id);
    if (peer === undefined || !needsAnotherLink(peer, link, use)) return link;
    // The pool dials only direct links, and a direct dial has already failed, so do not wait for
    // it.
    if (link.info.via !== undefined) return link;
    return await this.#pool.grow(peer) ?? link;
  }

  /** The pool still tries the node's own addresses, and replaces the link if one works. */
  #prefersRelay(id: string): boolean {
    const isHidden = this.#setup.dialsOut?.(id) || this.#table.get(id)?.wasRelayed;
    return isHidden === true && this.hasRelayTo(id);
  }

  #addresses(id: string): string[] {
    const peer = this.#table.get(id);
    const addresses = this.#book.addressesOf(id, peer?.announced ?? [])
      .filter((address) => !this.#dialler.isSelf(address));
    if (addresses.length > 0) {
      const ordered = this.#choice.order(addresses, peer, this.#book.aboutOf(id)?.type);
      return this.#paths.workingFirst(id, ordered);
    }
    if (peer === undefined && !this.#book.hinted(id) && !this.hasRelayTo(id)) {
      throw unknown(id);
    }
    if (this.#dialler.detours(id).length > 0) return [];
    throw new MycnetError(
      "unreachable",
      `node "${id}" has no known listen address; it must connect to this node`,
    );
  }

  #healthChanged(link: Link): void {
    this.#table.health(link);
    const { self, dialsOut } = this.#setup;
    if (link.health === "healthy" || !dialsOut?.(self.id)) return;
    // A new public address silences all links at once.
    for (const other of this.#connections.links) if (other !== link && other.usable) other.wake();
  }

  #down(link: Link, reason: LinkCloseReason): void {
    this.#advertiser.unlinked(link);
    // Raise the generation before waiting callers learn of the refusal and redial.
    if (reason.by === "peer" && reason.generation !== undefined && !isClient(link.connection)) {
      this.#setup.surpass?.(reason.generation);
    }
    if (reason.by === "peer" && reason.code === "removed" && isFullNode(link.connection)) {
      this.#setup.host.emit(refusedAsRemoved, undefined);
    }
    const { authentication } = link.connection;
    if (
      reason.code === "name_taken" && reason.by === "peer" && authentication.kind === "verified"
    ) {
      this.#rivalled = { by: authentication.principal.id, reason: reason.message };
    }
    this.#dialler.down(link, reason);
    this.#table.down(link, reason);
    if (link.upAtMs !== undefined) {
      if (reason.kind !== "goodbye") this.#errors.count(reason.kind);
      return;
    }
    if (link.direction !== "accepted") return;
    if (reason.kind !== "refused" || reason.code !== "self") this.#errors.count("refused");
    // A connection that simply closed, as in a port scan, is counted but not logged.
    if (reason.kind === "transport") return;
    const { code, message, by } = reason;
    const address = link.connection.remoteAddress;
    this.#refusals.tell({ address, direction: "accepted", code, message, by });
  }

  /**
   * Closes idle links. The dialling side does this, because it knows whether a link is persistent.
   */
  #closeIdle(): void {
    this.#table.forgetGone();
    for (const peer of this.#table.peers) if (peer.links.length > 0) this.#pool.sweep(peer);
    for (const peer of this.#table.peers) this.#choice.check(peer);
    const { idleTimeout } = this.#setup.config;
    const seeds = this.#seedReconnector.seedIds(uplinkSource).filter((id) =>
      this.#table.get(id)?.pick()
    );
    for (const link of this.#connections.links) {
      if (link.direction !== "dialled" || link.state !== "up") continue;
      const idleMs = Math.max(link.idleMs(), this.#isSpare(link, seeds) ? link.unusedMs() : 0);
      if (idleMs < idleTimeout || this.#seedReconnector.keeps(link.peer.id)) continue;
      link.goodbye("idle", "the link was idle; it will be redialled on demand");
    }
  }

  /**
   * Returns true if spore gossip alone must not keep a link open, as it otherwise would
   * indefinitely. Spores can travel through a seed of both ends, and membership gossip still
   * notices if either fails. They can also travel through the relay of a relayed link.
   */
  #isSpare(link: Link, linkedSeeds: readonly string[]): boolean {
    if (link.connection.via !== undefined) return true;
    const peer = this.#table.get(link.peer.id);
    return this.#book.size > smallClusterNodes && this.#setup.gossip?.() !== undefined &&
      peer?.gossip !== undefined && linkedSeeds.some((id) => peer.seeds?.includes(id));
  }
}

function unknown(id: string, known: readonly string[] = []): MycnetError {
  return new MycnetError("unknown_peer", `unknown node "${id}"${didYouMean(id, known)}`);
}

/** Returns true if the peer's certificate shows a full node. */
function isFullNode({ authentication }: Connection): boolean {
  return authentication.kind === "verified" && authentication.principal.type === "sclerotia";
}

/**
 * Returns true if the peer's certificate shows a client. Clients may not change this node's
 * generation.
 */
function isClient({ authentication }: Connection): boolean {
  return authentication.kind === "verified" && authentication.principal.type === "hyphae";
}

/**
 * Returns true if the link is not ideal for the use: it is at its stream limit, or a bulk transfer
 * would share the ordered link.
 */
function needsAnotherLink(peer: Peer, link: PeerLink, use: LinkUse | undefined): boolean {
  if (use === "bulk") return link === peer.ordered || link.crowded;
  return use === "stream" && link.crowded;
}
