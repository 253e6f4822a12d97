/** One known peer: who it is, which of the links to it serves what, and how many there are. */
import { BandwidthMeter, HealthTracker } from "@mycnet/protocols/health";
import type { NodeDescription } from "@mycnet/protocols/identity";
import type { PathStrategy } from "@mycnet/protocols/paths";
import type { CertifiedName } from "@mycnet/protocols/removals";
import { textOf } from "@mycnet/protocols/text";
import type {
  HealthStatistics,
  LinkUse,
  NodeState,
  PeerHint,
  PeerInfo,
} from "../../core/contracts/peers.ts";
import type { HealthStatus } from "../../core/contracts/telemetry.ts";
import type { Host } from "../../core/kernel/host.ts";
import type { Link } from "./links/link.ts";
import type { PeerHealthLimits, PoolConfig } from "./config.ts";

/** The most checks that one passed check of a dormant link counts for. */
const maxCheckWeight = 30;

const healthOrder: Readonly<Record<HealthStatus, number>> = {
  healthy: 0,
  degraded: 1,
  unhealthy: 2,
};

/** A peer: a node id and, in its description, the generation that is meant. */
export class Peer {
  /** What its last hello said. */
  description: NodeDescription;
  /** Where its last hello said it listens: checked, at most 16. */
  announced: readonly string[];
  /** Its release, according to its last hello. */
  release: number | undefined;
  /** Where its last hello said that it gossips. */
  gossip: string | undefined;
  /** The ids of the seeds that its last hello named. */
  seeds: readonly string[] | undefined;
  state: NodeState = "alive";
  /** As the certificate of its last link names it. */
  name: CertifiedName | undefined;
  /** Links that are up or draining. */
  readonly links: Link[] = [];
  /** Whether the world was told that it has a usable link. */
  toldUp = false;
  /** The membership has forgotten it, so it is dropped with its last link. */
  isForgotten = false;
  /** Wall-clock time in ms at which a link that is gone last heard of it. */
  lastSeen: number;
  /** The health that the world was told of. */
  toldHealth: HealthStatus = "healthy";
  /** The checks of all links to it. */
  checks: HealthTracker;
  readonly #limits: () => PeerHealthLimits;
  readonly #bandwidth = new BandwidthMeter();
  /** Bytes that links carried which are gone. */
  #pastBytes = 0;
  /** When a check last passed; undefined if one has failed or a link has ended since. */
  #passedAtMs: number | undefined;

  /** @param nowWall the wall-clock time. */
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

  /** Links that have not said goodbye. Those that have finish what is under way, however long it takes, and count for little. */
  get up(): readonly Link[] {
    return this.links.filter(({ state }) => state === "up");
  }

  /** The link that carries what must stay in order, while it is usable. */
  ordered: Link | undefined;

  /** The number of requests that `round_robin` has assigned. */
  #turn = 0;

  /**
   * The usable link for a use; see {@linkcode LinkUse}.
   * @param strategy how requests are spread over links that may be on different paths.
   */
  pick(use: LinkUse = "ordered", strategy?: PathStrategy): Link | undefined {
    const { links } = this;
    // Nearly always, and asked for each message.
    if (links.length === 1) {
      const only = links[0]!;
      return only.usable ? this.ordered = only : undefined;
    }
    if (!this.#holds(this.ordered)) this.ordered = this.#best(better);
    if (use === "ordered") return this.ordered;
    if (use !== "bulk" && (strategy === "round_robin" || strategy === "operation")) {
      const link = strategy === "operation" ? this.ordered : this.#next();
      if (link?.health === "healthy" && !link.full && !link.crowded) return link;
    }
    if (use === "spread") return this.#best(lighter);
    if (use === "stream") return this.#best(roomier);
    return this.#best((link, than) =>
      than === this.ordered || link !== this.ordered && lighter(link, than)
    );
  }

  /** True for a usable link without another in its slot: of two, one is about to go, and may be dead already. */
  #holds(link: Link | undefined): boolean {
    return link?.usable === true &&
      !this.links.some((other) => other !== link && other.slot === link.slot && other.usable);
  }

  #next(): Link | undefined {
    const link = this.links[this.#turn++ % this.links.length]!;
    return link.usable ? link : undefined;
  }

  #best(beats: (link: Link, than: Link) => boolean): Link | undefined {
    let best: Link | undefined;
    for (const link of this.links) {
      if (link.usable && (best === undefined || beats(link, best))) best = link;
    }
    return best;
  }

  /** A check of one of its links was answered after so many ms; undefined: it was not, in its time. */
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

  /** How long its answers take, smoothed, in ms; Infinity before the first. */
  get latencyMs(): number {
    return this.checks.latencyMs ?? Infinity;
  }

  /** Forgets a link that is over. */
  drop(link: Link): void {
    this.links.splice(this.links.indexOf(link), 1);
    this.#pastBytes = carriedBy(this.#pastBytes, link);
    this.#passedAtMs = undefined;
  }

  /** Begins anew: what was known of it is of another time. */
  forgetChecks(): void {
    this.checks = new HealthTracker(this.#limits);
  }

  /**
   * How it does. While a link to it answers it is degraded at worst, whatever its other links do.
   * Without links it is unhealthy unless it is alive and merely idle.
   * @param phiOf what gossip says of its silence, asked where links say nothing.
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
   * The peer as shown.
   * @param wallOffsetMs wall-clock time minus monotonic time.
   * @param state what membership says. Default: what the links say. A node that is linked has proved
   * that it is there, whatever is said of it.
   * @param phiOf as of `vitals`.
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

/** Why nothing can be had of a node without links; undefined if it is merely idle. */
function absence(state: NodeState, phi: number, threshold: number): string | undefined {
  if (state !== "alive") return `it is ${state}`;
  return phi < threshold ? undefined : "it is not responding to gossip probes";
}

/** Why nothing new goes over any of these links; undefined if it does. */
function silence(links: readonly Link[]): string | undefined {
  return links.every(({ health }) => health === "unhealthy") ? "it is not responding" : undefined;
}

/** A node that is configured and was never linked: all that is known is its id and addresses. */
export function unseenPeer(
  id: string,
  cluster: string,
  addresses: readonly string[],
  about: PeerHint["about"] = {},
  state: NodeState = "joining",
): PeerInfo {
  return {
    cluster,
    // What a seed usually is; its hello will tell.
    type: "sclerotia",
    version: "",
    ...about,
    id,
    generation: 0,
    state,
    // Nothing speaks against a member that was never needed.
    health: state === "alive" ? "healthy" : "unhealthy",
    addresses,
    links: [],
    lastSeen: 0,
  };
}

/** Healthier, or as healthy and with less under way. */
function lighter(link: Link, than: Link): boolean {
  const byHealth = healthOrder[link.health] - healthOrder[than.health];
  return byHealth < 0 || byHealth === 0 && link.load < than.load;
}

/** With room for one more stream, and of such the lighter. */
function roomier(link: Link, than: Link): boolean {
  return link.crowded === than.crowded ? lighter(link, than) : than.crowded;
}

/** Healthier, or as healthy and heard from later. */
function better(link: Link, than: Link): boolean {
  const byHealth = healthOrder[link.health] - healthOrder[than.health];
  return byHealth < 0 || byHealth === 0 && link.heardAtMs > than.heardAtMs;
}

/** How long no further link is tried after one could not be had, in ms. */
const restMs = 10_000;
/** Slots that a hello can name, but for that of private links. */
const slotCount = 63;
/** How far the ages at which links are replaced are spread, so that they do not all go at once. */
const ageSpread = 0.2;

/** What the pool works with. */
interface LinkPoolSetup {
  readonly host: Pick<Host, "now" | "random" | "log">;
  readonly config: PoolConfig;
  /** Links to one peer. */
  readonly linksPerPeer: number;
  /** False while the node has few links left to give in all. */
  room(): boolean;
  /** The number of links to a peer that its paths need. */
  wanted(id: string): number;
  /** True for a link that the path selection places, possibly on a relay. */
  managed(link: Link): boolean;
  /** Dials a peer for one more link. Rejects if there is no way to it. */
  dial(id: string, slot: number): Promise<Link>;
}

/**
 * Several links to one peer: when to dial another, when to let one go.
 *
 * The first link to a peer is made by whoever needs it (a demand, the keeper, the peer itself). The
 * pool adds to it, up to `linksPerPeer`: a link apart for a stream of bytes, one more when every link
 * is full or has all the streams that it may, and as many as `warm` says as soon as there is one. Each
 * has a slot, the lowest free number, so that both ends which grow at once end up with one link a slot
 * and not with two (table.ts).
 *
 * Links that the pool added close when idle, down to `warm`. A link past its age
 * is replaced: another is dialled first where the bound allows, and then the old
 * one drains, for as long as what is under way on it takes, so that nothing is lost
 * and nobody waits; where as many drain as may be up, it stays. Only the side that dialled
 * a link ends it. A peer that refuses another link is left alone for a while.
 *
 * The pool takes no detours. A link through a relay counts as old from the start, so it is replaced
 * as soon as a straight one can be had, unless the route optimiser has put it there.
 */
export class LinkPool {
  readonly #setup: LinkPoolSetup;
  readonly #growing = new Map<string, Promise<Link | undefined>>();
  readonly #restUntilMs = new WeakMap<Peer, number>();
  readonly #endMs = new WeakMap<Link, number>();

  /** Adds nothing by itself. */
  constructor(setup: LinkPoolSetup) {
    this.#setup = setup;
  }

  /** One more link to a peer that has one; undefined if there may or can be none. Shared by all who ask. */
  grow(peer: Peer): Promise<Link | undefined> {
    const { host, linksPerPeer, room } = this.#setup;
    const growing = this.#growing.get(peer.id);
    if (growing !== undefined) return growing;
    const slot = freeSlot(peer);
    if (
      slot === undefined || peer.up.length >= linksPerPeer || !room() ||
      host.now() < (this.#restUntilMs.get(peer) ?? -Infinity)
    ) return Promise.resolve(undefined);
    const attempt = this.#dial(peer, slot);
    this.#growing.set(peer.id, attempt);
    return attempt;
  }

  /** A link to the peer is up: warms up others. Only the side that dialled it does, so that not both do. */
  up(peer: Peer, link: Link): void {
    if (link.direction === "dialled") this.#warm(peer);
  }

  /** Lets go of what is idle or old, and makes good what was lost. Called now and then. */
  sweep(peer: Peer): void {
    const { host, config, linksPerPeer } = this.#setup;
    const now = host.now();
    const { up } = peer;
    const draining = peer.links.length - up.length;
    const kept = Math.max(config.warm, this.#setup.wanted(peer.id));
    let left = up.length;
    for (const link of up) {
      if (link.direction !== "dialled") continue;
      if (link.connection.via !== undefined && !this.#setup.managed(link)) {
        left--;
        void this.#replace(peer, link, up.length);
      } else if (
        left > kept && link !== peer.ordered && link.idleMs() >= config.idleTimeout
      ) {
        left--;
        void link.goodbye("idle", "the link was idle, and other links remain");
      } else if (config.maxAge > 0 && draining < linksPerPeer && now >= this.#endOf(link)) {
        left--;
        void this.#replace(peer, link, up.length);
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
      // After `growing` is forgotten, which the next one would join.
      queueMicrotask(() => this.#warm(peer));
      return link;
    } catch (error) {
      this.#restUntilMs.set(peer, host.now() + restMs);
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

  /** When a link is to be replaced; drawn once for each. */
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

  async #replace(peer: Peer, link: Link, up: number): Promise<void> {
    // Not again with the next sweep.
    this.#endMs.set(link, this.#setup.host.now() + restMs);
    const alone = up === 1;
    // With others to carry on there is no need to wait, and at the bound no room for one more.
    const waits = alone && (this.#setup.linksPerPeer > 1 || link.connection.via !== undefined);
    if (waits && await this.grow(peer) === undefined) return;
    void link.goodbye("recycled", "the link is being replaced");
  }
}

/** The lowest slot that no link of the peer has. */
export function freeSlot({ links }: Peer): number | undefined {
  for (let slot = 0; slot < slotCount; slot++) {
    if (!links.some((link) => link.slot === slot)) return slot;
  }
  return undefined;
}
