/** The state of one known peer: its identity, its health, and the choice among its links. */
import { BandwidthMeter, HealthTracker } from "@mycnet/protocols/health";
import type { NodeDescription } from "@mycnet/protocols/identity";
import type { PathStrategy } from "@mycnet/protocols/paths";
import type { CertifiedName } from "@mycnet/protocols/removals";
import {
  type HealthStatistics,
  type HealthStatus,
  type Host,
  type LinkUse,
  type NodeState,
  type PeerHint,
  type PeerInfo,
  textOf,
} from "../../../core/mod.ts";
import { burstSize, type Link } from "./links/link.ts";
import type { PeerHealthLimits, PoolConfig } from "./config.ts";

/** The most checks that one passed check of a dormant link counts for. */
const maxCheckWeight = 30;

const healthOrder: Readonly<Record<HealthStatus, number>> = {
  healthy: 0,
  degraded: 1,
  unhealthy: 2,
};

/** One incarnation of a remote node. */
export class Peer {
  /** The description from its last hello. */
  description: NodeDescription;
  /** The listening addresses from its last hello, validated and limited to 16. */
  announced: readonly string[];
  /** Its release, according to its last hello. */
  release: number | undefined;
  /** The gossip address from its last hello. */
  gossip: string | undefined;
  /** The ids of the seeds that its last hello named. */
  seeds: readonly string[] | undefined;
  state: NodeState = "alive";
  /** True once it has said that it leaves for good. `state` is "left" after a stop too. */
  hasLeft = false;
  /** True if its latest link was opened through a relay. */
  wasRelayed = false;
  /** The name in the certificate of its last link. */
  name: CertifiedName | undefined;
  /** Links that are up or draining. */
  readonly links: Link[] = [];
  /** True if `peerUp` was the last connectivity event emitted for it. */
  toldUp = false;
  /** The membership has forgotten it, so it is dropped with its last link. */
  isForgotten = false;
  /** When a link that is now closed last received anything from it, in wall-clock ms. */
  lastSeen: number;
  /** The health in the last `peerHealth` event. */
  toldHealth: HealthStatus = "healthy";
  /** The results of the health checks on all links to it. */
  checks: HealthTracker;
  readonly #limits: () => PeerHealthLimits;
  readonly #bandwidth = new BandwidthMeter();
  /** The bytes carried by links that are now closed. */
  #pastBytes = 0;
  /** When a check last passed; undefined if one has failed or a link has ended since. */
  #passedAtMs: number | undefined;

  /** @param nowWall The wall-clock time. */
  constructor(
    description: NodeDescription,
    announced: readonly string[],
    nowWall: number,
    limits: () => PeerHealthLimits,
  ) {
    this.description = description;
    this.announced = announced;
    this.lastSeen = nowWall;
    this.#limits = limits;
    this.checks = new HealthTracker(limits);
  }

  get id(): string {
    return this.description.id;
  }

  /** The links that have not said goodbye. Draining links may stay for long, and are left out. */
  get up(): readonly Link[] {
    return this.links.filter(({ state }) => state === "up");
  }

  /** The link that carries ordered messages, while it is usable. */
  ordered: Link | undefined;

  /** The number of requests that `round_robin` has assigned. */
  #turn = 0;

  /**
   * Returns a usable link for a {@linkcode LinkUse}.
   * @param strategy How requests are spread over links that may be on different paths.
   */
  pick(use: LinkUse = "ordered", strategy?: PathStrategy): Link | undefined {
    const { links } = this;
    // The common case, and this method runs for every message.
    if (links.length === 1) {
      const only = links[0]!;
      return only.usable && !only.isCallLink ? this.ordered = only : undefined;
    }
    if (!this.#holds(this.ordered)) this.ordered = this.#best(better);
    if (use === "ordered" || this.ordered === undefined) return this.ordered;
    if (use !== "bulk" && (strategy === "round_robin" || strategy === "operation")) {
      const link = strategy === "operation" ? this.ordered : this.#next();
      if (link?.health === "healthy" && !link.full && !link.crowded) return link;
    }
    if (use === "spread") return this.#best(isLessLoaded);
    const isApart = (link: Link, than: Link): boolean =>
      than === this.ordered || link !== this.ordered && isLessLoaded(link, than);
    const beats = use === "stream" ? isBetterForStreams : isApart;
    const link = this.#best(beats);
    // Call links count towards `linksPerPeer`, so they must take the streams that others cannot.
    return link?.crowded ? this.#best(beats, true) : link;
  }

  /**
   * Chooses among the ordered link and the call links. A few calls stay together, and share one
   * write. Returns undefined if there is no call link, or the choice is full.
   */
  pickForCall(): Link | undefined {
    const { ordered } = this;
    let best: Link | undefined;
    for (const link of this.links) {
      if (!link.isCallLink || !link.usable) continue;
      if (best === undefined || isLessLoaded(link, best)) best = link;
    }
    if (best === undefined || !ordered?.usable) return undefined;
    if (ordered.streams.size < burstSize || !isLessLoaded(best, ordered)) best = ordered;
    return best.full ? undefined : best;
  }

  /**
   * Returns true for a usable link that is alone in its slot. Of two links in a slot, one is about
   * to close, and may be dead already.
   */
  #holds(link: Link | undefined): boolean {
    return link?.usable === true &&
      !this.links.some((other) => other !== link && other.slot === link.slot && other.usable);
  }

  #next(): Link | undefined {
    const link = this.links[this.#turn++ % this.links.length]!;
    return link.usable ? link : undefined;
  }

  #best(beats: (link: Link, than: Link) => boolean, withCallLinks = false): Link | undefined {
    let best: Link | undefined;
    for (const link of this.links) {
      if (link.isCallLink && !withCallLinks) continue;
      if (link.usable && (best === undefined || beats(link, best))) best = link;
    }
    return best;
  }

  /** Records a health check of one of its links. `tookMs` is undefined if the check timed out. */
  checked(tookMs: number | undefined, nowMs: number): void {
    if (tookMs === undefined) this.checks.failed();
    else this.#passed(tookMs, nowMs);
    this.#passedAtMs = tookMs === undefined ? undefined : nowMs;
    this.#bandwidth.carried(this.links.reduce(carriedBy, this.#pastBytes), nowMs);
  }

  /**
   * A dormant link may be checked only every 30 s. For a degraded peer, a check therefore also counts
   * for those that were skipped, or recovery would take up to 50 minutes.
   */
  #passed(tookMs: number, nowMs: number): void {
    const intervals = (nowMs - (this.#passedAtMs ?? nowMs)) / this.#limits().intervalMs;
    const weight = this.checks.status === "degraded" ? Math.min(intervals, maxCheckWeight) : 1;
    for (let i = Math.max(1, Math.floor(weight)); i > 0; i--) this.checks.passed(tookMs);
  }

  /** The smoothed latency of health checks; Infinity before the first. */
  get latencyMs(): number {
    return this.checks.latencyMs ?? Infinity;
  }

  /** Removes a link that has ended. */
  drop(link: Link): void {
    this.links.splice(this.links.indexOf(link), 1);
    this.#pastBytes = carriedBy(this.#pastBytes, link);
    this.#passedAtMs = undefined;
  }

  /** Discards the health history, which is out of date. */
  forgetChecks(): void {
    this.checks = new HealthTracker(this.#limits);
  }

  /**
   * Returns the peer's health statistics. While any link answers, the peer is at worst degraded.
   * Without links it is unhealthy, unless it is alive and merely idle.
   * @param phiOf Returns the suspicion level from gossip. Called only if there are no links.
   */
  vitals(state: NodeState, phiOf: () => number | undefined): HealthStatistics {
    const { checks, links } = this;
    const linked = links.length > 0;
    const phi = linked ? undefined : phiOf();
    const rest = {
      ...checks.latencies(),
      latencyMs: checks.latencyMs,
      loss: checks.loss,
      bandwidth: this.#bandwidth.bytesPerSecond,
      phi,
    };
    const lost = linked ? silence(links) : absence(state, phi ?? 0, this.#limits().phiThreshold);
    if (lost !== undefined) return { health: "unhealthy", reason: lost, quality: 0, ...rest };
    const health = checks.status === "healthy" || !linked ? "healthy" : "degraded";
    const reason = health === "healthy" ? undefined : checks.reason;
    return { health, reason, quality: checks.quality(phi), ...rest };
  }

  /**
   * Returns the public view of the peer.
   * @param wallOffsetMs Wall-clock time minus monotonic time.
   * @param state The state according to membership. Default: according to the links. A usable link
   * overrides `dead` and `left`.
   * @param phiOf As for `vitals`.
   */
  info(
    addresses: readonly string[],
    wallOffsetMs: number,
    state: NodeState = this.state,
    phiOf: () => number | undefined = () => undefined,
  ): PeerInfo {
    const refuted = (state === "dead" || state === "left") && this.pick() !== undefined;
    const heard = this.links.map((link) => link.heardAtMs + wallOffsetMs);
    const vitals = this.vitals(state, phiOf);
    return {
      ...this.description,
      release: this.release,
      state: refuted ? "alive" : state,
      health: vitals.health,
      vitals,
      addresses,
      ...(this.gossip === undefined ? {} : { gossipAddress: this.gossip }),
      links: this.links.map((link) => link.info),
      lastSeen: Math.max(this.lastSeen, ...heard),
    };
  }
}

function carriedBy(sum: number, { counters }: Link): number {
  return sum + counters.bytesSent + counters.bytesReceived;
}

/** Returns why a node without links is unhealthy, or undefined if it is merely idle. */
function absence(state: NodeState, phi: number, threshold: number): string | undefined {
  if (state !== "alive") return `it is ${state}`;
  return phi < threshold ? undefined : "it is not responding to gossip probes";
}

/** Returns a reason if all of these links are unhealthy. An idle call link may not know yet. */
function silence(links: readonly Link[]): string | undefined {
  const isSilent = links.every((it) => it.health === "unhealthy" || it.isCallLink) &&
    links.some((it) => it.health === "unhealthy");
  return isSilent ? "it is not responding" : undefined;
}

/** Returns the public view of a node that is known only from hints, and was never linked. */
export function unseenPeer(
  id: string,
  cluster: string,
  addresses: readonly string[],
  about: PeerHint["about"] = {},
  state: NodeState = "joining",
): PeerInfo {
  return {
    cluster,
    // The usual type of a seed. Its hello will give the real one.
    type: "sclerotia",
    version: "",
    ...about,
    id,
    generation: 0,
    state,
    // An alive member that was never dialled counts as healthy.
    health: state === "alive" ? "healthy" : "unhealthy",
    addresses,
    links: [],
    lastSeen: 0,
  };
}

/** Prefers the healthier link, then the less loaded one. */
function isLessLoaded(link: Link, than: Link): boolean {
  const byHealth = healthOrder[link.health] - healthOrder[than.health];
  return byHealth < 0 || byHealth === 0 && link.load < than.load;
}

/** Prefers a link that can take another stream, then the lighter one. */
function isBetterForStreams(link: Link, than: Link): boolean {
  return link.crowded === than.crowded ? isLessLoaded(link, than) : than.crowded;
}

/** Prefers the healthier link, then the one that received data more recently. */
function better(link: Link, than: Link): boolean {
  const byHealth = healthOrder[link.health] - healthOrder[than.health];
  return byHealth < 0 || byHealth === 0 && link.heardAtMs > than.heardAtMs;
}

/** The pause after a failed attempt to add a link. */
const retryDelayMs = 10_000;
/** The number of slots that a hello can name, excluding the slot of private links. */
const slotCount = 63;
/** The jitter of the age at which links are replaced, so that they do not all close at once. */
const ageSpread = 0.2;

interface LinkPoolSetup {
  readonly host: Pick<Host, "now" | "random" | "log">;
  readonly config: PoolConfig;
  /** The maximum number of links to one peer. */
  readonly linksPerPeer: number;
  /** Returns false while the node is close to its total limit on links. */
  room(): boolean;
  /** The number of links to a peer that its paths need. */
  wanted(id: string): number;
  /** True for a link that the path selection places, possibly on a relay. */
  managed(link: Link): boolean;
  /** True if this node keeps a persistent link to the peer. */
  isSeed?(id: string): boolean;
  /** Dials one more link to a peer. Rejects if the peer is unreachable. */
  dial(id: string, slot: number): Promise<Link>;
}

/**
 * Decides when to open further links to a peer, and when to close them.
 *
 * The first link comes from an on-demand dial, a seed's reconnect loop, or the peer. The pool adds
 * links up to `linksPerPeer`:
 * - `warm` links, as soon as there is one;
 * - a separate link for a byte stream;
 * - another link when all are full or at their stream limit.
 *
 * Each link takes the lowest free slot. If both ends add a link at once, the duplicate is therefore
 * detected and closed (table.ts). After a failed dial, the pool waits before it dials that peer
 * again.
 *
 * Only the side that dialled a link closes it. Idle links are closed, down to `warm`. A link older
 * than `maxAge` is replaced: a new one is dialled first if the limit allows, and the old one drains
 * without a time limit, so nothing is lost or delayed. No link is replaced while `linksPerPeer`
 * links are draining.
 *
 * The pool does not dial through relays. A relayed link is replaced as soon as a direct one can be
 * opened, unless the route optimiser chose the relay.
 */
export class LinkPool {
  readonly #setup: LinkPoolSetup;
  readonly #growing = new Map<string, Promise<Link | undefined>>();
  readonly #retryAtMs = new WeakMap<Peer, number>();
  readonly #endMs = new WeakMap<Link, number>();

  constructor(setup: LinkPoolSetup) {
    this.#setup = setup;
  }

  /**
   * Adds a link to a linked peer. Resolves with undefined if a limit is reached or the dial fails.
   * Concurrent calls share one dial.
   */
  grow(peer: Peer): Promise<Link | undefined> {
    const { host, linksPerPeer, room } = this.#setup;
    const growing = this.#growing.get(peer.id);
    if (growing !== undefined) return growing;
    const slot = freeSlot(peer);
    if (
      slot === undefined || peer.up.length >= linksPerPeer || !room() ||
      host.now() < (this.#retryAtMs.get(peer) ?? -Infinity)
    ) return Promise.resolve(undefined);
    const attempt = this.#dial(peer, slot);
    this.#growing.set(peer.id, attempt);
    return attempt;
  }

  /** Opens the `warm` links when a link comes up. Only its dialler does so, to avoid duplicates. */
  up(peer: Peer, link: Link): void {
    if (link.direction === "dialled") this.#warm(peer);
  }

  /** Closes idle links, replaces old ones, and restores the `warm` ones. Called periodically. */
  sweep(peer: Peer): void {
    const { host, config, linksPerPeer } = this.#setup;
    const now = host.now();
    const { up } = peer;
    const draining = peer.links.length - up.length;
    const kept = Math.max(config.warm, this.#setup.wanted(peer.id));
    let left = up.length;
    for (const link of up) {
      const isDetour = link.connection.via !== undefined && !this.#setup.managed(link);
      // A seed that came through a relay may be unable to dial this node.
      const isFromSeed = isDetour && peer.wasRelayed && this.#setup.isSeed?.(peer.id);
      if (link.direction !== "dialled" && !isFromSeed) continue;
      if (isDetour) {
        left--;
        void this.#replace(peer, link, up);
      } else if (
        left > kept && link !== peer.ordered && link.idleMs() >= config.idleTimeout
      ) {
        left--;
        void link.goodbye("idle", "the link was idle, and other links remain");
      } else if (config.maxAge > 0 && draining < linksPerPeer && now >= this.#endOf(link)) {
        left--;
        void this.#replace(peer, link, up);
      }
    }
    if (up.some(({ direction }) => direction === "dialled")) this.#warm(peer);
  }

  #warm(peer: Peer): void {
    const { config, linksPerPeer } = this.#setup;
    const few = peer.up.length < Math.min(config.warm, linksPerPeer);
    if (few && peer.links.length > 0) void this.grow(peer);
  }

  async #dial(peer: Peer, slot: number): Promise<Link | undefined> {
    const { host, dial } = this.#setup;
    try {
      const link = await dial(peer.id, slot);
      // Wait until the `#growing` entry is deleted, or the next dial would join this one.
      queueMicrotask(() => this.#warm(peer));
      return link;
    } catch (error) {
      this.#retryAtMs.set(peer, host.now() + retryDelayMs);
      host.log.debug("Failed to open an additional link to a node.", {
        node: peer.id,
        slot,
        error: textOf(error),
      });
      return undefined;
    } finally {
      this.#growing.delete(peer.id);
    }
  }

  /** Returns when a link is due for replacement. The jitter is drawn once per link. */
  #endOf(link: Link): number {
    const { host, config } = this.#setup;
    let endMs = this.#endMs.get(link);
    if (endMs === undefined) {
      const spread = 1 - ageSpread * host.random();
      endMs = (link.upAtMs ?? host.now()) + config.maxAge * spread;
      this.#endMs.set(link, endMs);
    }
    return endMs;
  }

  async #replace(peer: Peer, link: Link, up: readonly Link[]): Promise<void> {
    // Keep the next sweep from replacing it again.
    this.#endMs.set(link, this.#setup.host.now() + retryDelayMs);
    const alone = up.every((it) => it === link || it.isCallLink);
    // Dial first only if this is the only link and the limit allows a second one.
    const waits = alone && (this.#setup.linksPerPeer > 1 || link.connection.via !== undefined);
    if (waits && await this.grow(peer) === undefined) return;
    void link.goodbye("recycled", "the link is being replaced");
  }
}

/** Returns the lowest slot that no link of the peer uses. */
export function freeSlot({ links }: Peer): number | undefined {
  for (let slot = 0; slot < slotCount; slot++) {
    if (!links.some((link) => link.slot === slot)) return slot;
  }
  return undefined;
}
