/**
 * Knows which relay reaches which node.
 *
 * Each relay reports its direct links to its peers. Its report about itself says whether it relays.
 * When that turns false, its peers drain their links through it, and dial again through another.
 */
import { messageTypes } from "@mycnet/protocols/frame";
import {
  type Host,
  linkDown,
  linkUp,
  peerDown,
  type PeerLink,
  type Peers,
  peerUp,
} from "../../../core/mod.ts";
import { LinkReports } from "../../shared/network/link_reports.ts";
import { relayFound } from "../../shared/network/reachability.ts";
import { isTemporary } from "../../shared/node/temporary_clients.ts";

/** Maximum relays tried in one round of dialling. */
const maxRelays = 3;

interface RelayRoutesDependencies {
  readonly host: Host;
  readonly self: string;
  readonly peers: Peers;
  /** True while this node relays for others. */
  forwards(): boolean;
}

/** The routes through linked relays, and this node's reports as a relay. */
export class RelayRoutes implements Disposable {
  readonly #deps: RelayRoutesDependencies;
  readonly #reports: LinkReports<boolean>;
  /** All links, by the id of their peer. */
  readonly #links = new Map<string, Set<PeerLink>>();
  /** The nodes that this node has reported. */
  readonly #reached = new Set<string>();
  readonly #owned = new DisposableStack();

  constructor(deps: RelayRoutesDependencies) {
    const { host, self, peers, forwards } = this.#deps = deps;
    const type = messageTypes["relay.reach"];
    const reports = this.#reports = this.#owned.use(
      new LinkReports<boolean>({
        host,
        peers,
        type,
        includes: () => true,
        subjects: () => [self, ...this.#reached],
        reportFor: (_, id) => id === self ? forwards() : this.#reached.has(id) || undefined,
        parse: (report) => report === true,
        changed: (id) => this.#reportChanged(id),
      }),
    );
    this.#owned.use(
      peers.handle(type, { message: (link, _, body) => reports.receive(link, body) }),
    );
    this.#owned.use(host.on(linkUp, (link) => this.#add(link)));
    this.#owned.use(host.on(linkDown, ({ link }) => this.#remove(link)));
    this.#owned.use(host.on(peerUp, ({ id }) => this.#review(id)));
    this.#owned.use(host.on(peerDown, ({ peer }) => this.#review(peer.id)));
    for (const link of peers.links()) this.#add(link);
    reports.start();
  }

  /** Returns the linked relays that have a direct link to a node. */
  reaching(id: string): string[] {
    const isRelay = (via: string): boolean =>
      via !== id && this.#deps.peers.link(via)?.peer.type !== "hyphae" && !this.#declines(via);
    return this.#reports.about(id).keys().filter(isRelay).toArray();
  }

  /**
   * Returns the relays to try for a node, in random order to spread the load. If none has a link to
   * it, others may be able to dial it. Full nodes then come first, since they reach the most.
   */
  choose(id: string): string[] {
    const { host, peers } = this.#deps;
    const shuffled = (ids: readonly string[]): string[] =>
      ids.map((via) => ({ via, lot: host.random() }))
        .sort((a, b) => a.lot - b.lot).map(({ via }) => via);
    const reaching = this.reaching(id);
    if (reaching.length > 0) return shuffled(reaching).slice(0, maxRelays);
    const others = peers.links().filter(isDirect).map(({ peer }) => peer)
      .filter((peer) => peer.id !== id && !this.#declines(peer.id));
    const ofType = (type: string) => others.filter((it) => it.type === type).map((it) => it.id);
    return [...shuffled(ofType("sclerotia")), ...shuffled(ofType("rhizomorph"))].slice(
      0,
      maxRelays,
    );
  }

  /** Returns the newest usable direct link to a node. An older one may lead to a former address. */
  directLink(id: string): PeerLink | undefined {
    return [...this.#links.get(id) ?? []].findLast((it) => it.usable && isDirect(it));
  }

  /** Tells the peers at once that this node has started or ceased to relay. */
  forwardingChanged(): void {
    this.#reports.update(this.#deps.self);
    for (const id of this.#links.keys()) this.#review(id);
    this.#reports.flush();
  }

  [Symbol.dispose](): void {
    this.#owned.dispose();
  }

  #declines(via: string): boolean {
    return this.#reports.about(via).get(via) === false;
  }

  #add(link: PeerLink): void {
    this.#links.getOrInsertComputed(link.peer.id, () => new Set()).add(link);
    this.#review(link.peer.id);
    const { via } = link.info;
    if (via !== undefined && this.#declines(via)) queueMicrotask(() => this.#leave(via));
  }

  #remove(link: PeerLink): void {
    const { id } = link.peer;
    const links = this.#links.get(id);
    links?.delete(link);
    if (links?.size === 0) this.#links.delete(id);
    this.#review(id);
  }

  #review(id: string): void {
    const link = this.directLink(id);
    // Each run of a script would otherwise cost two messages to every peer.
    const isReached = this.#deps.forwards() && link !== undefined && !isTemporary(link.peer);
    if (isReached === this.#reached.has(id)) return;
    if (isReached) this.#reached.add(id);
    else this.#reached.delete(id);
    this.#reports.update(id);
  }

  #reportChanged(id: string): void {
    if (this.#declines(id)) this.#leave(id);
    if (this.reaching(id).length > 0) this.#deps.host.emit(relayFound, id);
  }

  #leave(via: string): void {
    for (const link of this.#links.values().flatMap((it) => it).toArray()) {
      if (link.info.via === via) void link.drain(`the relay "${via}" is handing over`);
    }
  }
}

/** True for a link that passes no relay. */
export function isDirect(link: PeerLink): boolean {
  return link.info.via === undefined;
}
