/**
 * The peer table: tracks known peers, admits or refuses their hellos, and closes duplicate links.
 *
 * A hello gets here after it has passed the link machine's checks (cluster, identity, not this node
 * itself). A node id has one generation at a time:
 * - The same generation is another link of the same peer.
 * - A lower one is an old process that does not know of its successor, and is refused.
 * - A higher one is a restart. It takes over if the old links are closed or draining. Otherwise it
 *   is refused for now, and the old links are probed. Those that stay silent for a ping interval
 *   plus its timeout are destroyed, so the next dial succeeds. If the old process answers, two
 *   processes share one id, and the first keeps it.
 *
 * Generations apply within one machine. If certificates show that two machines have the same id,
 * the one with the stronger claim (protocols/claims.ts) wins, regardless of which came first.
 *
 * The table emits an event when a peer gets its first usable link, and when it loses its last.
 */
import {
  clusterEvents,
  type HealthStatistics,
  type Host,
  isFullAddress,
  linkDown,
  linkUp,
  type NodeState,
  peerDown,
  peerHealth,
  peerUp,
  RateLimitedLogger,
  type Timer,
} from "../../../core/mod.ts";
import type { NodeDescription } from "@mycnet/protocols/identity";
import type { LinkCloseReason, Refusal } from "@mycnet/protocols/link";
import type { Hello } from "@mycnet/protocols/negotiation";
import { compareClaims } from "@mycnet/protocols/claims";
import type { CertifiedName } from "@mycnet/protocols/removals";
import type { Link } from "./links/link.ts";
import { privateSlot } from "./links/receiver.ts";
import type { PeerHealthLimits } from "./config.ts";
import { namesOf } from "./connections.ts";
import { Peer } from "./peer.ts";
import { releaseOfHello } from "../../shared/node/release.ts";

/**
 * The delay before two duplicate links are compared again, if the better one has not proven itself.
 */
const settleMs = 100;
/** How long a peer without a link is remembered. */
const keptGoneMs = 3_600_000;
/** How long a peer's health history outlives its last link. */
const healthLastsMs = 60_000;
/** The maximum number of addresses kept from one hello. */
const maxAnnounced = 16;
/** How many links to a peer may drain without a time limit. A stream can keep one open for ever. */
const maxDrainingLinks = 16;

interface PeerTableSetup {
  readonly host: Host;
  /** This node. */
  readonly self: NodeDescription;
  /** The maximum number of links to one peer. */
  readonly linksPerPeer: number;
  /** The maximum number of peers remembered. */
  readonly maxPeers: number;
  /** How long an old incarnation's links have to respond when a newer one appears. */
  readonly probeMs: number;
  readonly health: PeerHealthLimits;
  /** True if the sender of a hello is admitted beyond `maxPeers`. */
  isReserved(hello: Hello): boolean;
  vitals(peer: Peer): HealthStatistics;
  /** Returns true for peers that have an address hint. They are never evicted. */
  hinted(id: string): boolean;
  /** Called when a peer gets its first usable link. */
  usable(id: string): void;
  /** Called when a peer loses its last usable link. */
  unusable(id: string): void;
}

/** All known peers, excluding this node. */
export class PeerTable implements Disposable {
  readonly #setup: PeerTableSetup;
  readonly #log: RateLimitedLogger;
  readonly #peers = new Map<string, Peer>();
  readonly #probes = new Map<string, Timer>();
  readonly #settling = new Map<string, Timer>();
  /**
   * The linked peer with the lowest latency. That latency is attributed to this node or its
   * network, and is added to the latency threshold of all peers.
   */
  #quickest: Peer | undefined;
  readonly #limits = (): PeerHealthLimits => {
    // The fields are getters, and spreading those takes V8's slow path on every health check.
    const { phiThreshold, intervalMs, maxLoss, failureThreshold } = this.#setup.health;
    const maxLatencyMs = this.#setup.health.maxLatencyMs + (this.#quickest?.latencyMs ?? 0);
    return { phiThreshold, intervalMs, maxLatencyMs, maxLoss, failureThreshold };
  };

  constructor(setup: PeerTableSetup) {
    this.#setup = setup;
    this.#log = new RateLimitedLogger(setup.host, clusterEvents);
  }

  /** All peers, in the order in which they were first linked. */
  get peers(): Iterable<Peer> {
    return this.#peers.values();
  }

  get(id: string): Peer | undefined {
    return this.#peers.get(id);
  }

  /** Returns the reason to refuse a hello, or undefined to admit it. */
  admit(hello: Hello, name: CertifiedName): Refusal | undefined {
    const { linksPerPeer, maxPeers } = this.#setup;
    const { id, generation } = hello.node;
    let peer = this.#peers.get(id);
    const rival = peer?.name && compareClaims(name, peer.name);
    if (rival !== undefined && rival > 0) {
      return {
        code: "name_taken",
        message: `another machine has a stronger claim to the node id "${id}"`,
      };
    }
    // A stronger claim: the other machine's generation and links do not apply to this one.
    if (rival !== undefined && rival < 0) peer = undefined;
    if (peer === undefined) {
      return this.#hasRoomFor(hello) ? undefined : {
        code: "full",
        message: `this node has reached its limit of ${maxPeers} connected or configured peers`,
      };
    }
    const known = peer.description.generation;
    if (generation < known) {
      return {
        code: "duplicate",
        message: `a newer incarnation of node "${id}" is known (generation ${known}, this one is ` +
          `${generation})`,
        generation: known,
      };
    }
    if (generation > known && peer.links.some(contests)) {
      this.#probe(peer);
      return {
        code: "duplicate",
        message:
          `an older incarnation of node "${id}" (generation ${known}) is still connected; try ` +
          "again when it has stopped",
      };
    }
    if (generation === known && hello.slot !== privateSlot && this.#isFull(peer, hello.slot)) {
      return { code: "full", message: `the two nodes already have ${linksPerPeer} links` };
    }
    return undefined;
  }

  /** Adds a link whose handshake has completed. */
  up(link: Link, hello: Hello): void {
    const { host } = this.#setup;
    const { node } = hello;
    const announced = hello.addresses.slice(0, maxAnnounced).filter(isFullAddress);
    let peer = this.#peers.get(node.id);
    const name = namesOf(link.connection, node)[0]!;
    const rival = peer?.name === undefined ? 0 : compareClaims(name, peer.name);
    if (rival > 0) {
      link.goodbye(
        "superseded",
        `another machine has a stronger claim to the node id "${node.id}"`,
      );
      return;
    }
    if (peer !== undefined && rival < 0) {
      this.#replace(peer, "another machine has a stronger claim to the node id");
      this.#peers.delete(node.id);
      peer = undefined;
    }
    if (peer !== undefined && node.generation < peer.description.generation) {
      // Two incarnations shook hands concurrently, and the newer one finished first.
      link.goodbye("superseded", "a newer incarnation of this node is connected");
      return;
    }
    // Check the limits again: many handshakes may have been admitted before the first completed.
    const full = peer?.description.generation === node.generation
      ? this.#isFull(peer, link.slot)
      : peer === undefined && !this.#hasRoomFor(hello);
    if (full) {
      link.goodbye("superseded", "the link or peer limit is reached");
      return;
    }
    if (peer === undefined || node.generation > peer.description.generation) {
      const older = peer;
      if (older !== undefined) this.#replace(older, "a newer incarnation of the node took over");
      peer = new Peer(node, announced, host.wallTime(), this.#limits);
      // If the old incarnation was reported unhealthy, the new one's health must be reported too.
      if (older !== undefined) peer.toldHealth = older.toldHealth;
      this.#peers.set(node.id, peer);
    }
    peer.name = name;
    peer.description = node;
    peer.announced = announced;
    peer.release = releaseOfHello(hello);
    peer.gossip = hello.gossip;
    peer.seeds = hello.seeds;
    peer.wasRelayed = link.connection.via !== undefined;
    peer.state = "alive";
    peer.isForgotten = false;
    const wasGone = peer.links.length === 0;
    if (wasGone && host.wallTime() - peer.lastSeen > healthLastsMs) peer.forgetChecks();
    // The peer may have dialled because its other links are dead, or one of them may have to yield.
    for (const other of peer.links) other.wake();
    peer.links.push(link);
    host.emit(linkUp, link);
    this.#refresh(peer, "");
    this.#settle(peer);
  }

  /** Handles a goodbye from either side of a link. */
  draining(link: Link, code: string, message: string): void {
    const peer = this.#peerOf(link);
    if (peer === undefined) return;
    this.#markGoodbye(peer, link, code);
    this.#refresh(peer, message, isRoutineGoodbye(link, code));
    const draining = peer.links.filter(({ state }) => state === "draining");
    const allowed = Math.max(maxDrainingLinks, this.#setup.linksPerPeer);
    for (const oldest of draining.slice(0, -allowed)) {
      void oldest.drain("too many replaced links are still draining");
    }
  }

  /** Handles a change in a link's health. */
  health(link: Link): void {
    const peer = this.#peerOf(link);
    if (peer === undefined) return;
    const { state } = peer;
    // An unresponsive peer may be dead or just busy, so it is only suspect.
    if (link.usable && state === "suspect") peer.state = "alive";
    else if (state === "alive" && peer.pick() === undefined && link.state === "up") {
      peer.state = "suspect";
    }
    this.#refresh(peer, `its ${link.connection.transport} link is ${link.health}`);
    this.#emitHealth(peer);
    this.#settle(peer);
  }

  /** Records a health check of a link. `tookMs` is undefined if the check timed out. */
  checked(link: Link, tookMs: number | undefined): void {
    const peer = this.#peerOf(link);
    if (peer === undefined) return;
    peer.checked(tookMs, this.#setup.host.now());
    const quickest = this.#quickest;
    if (quickest === undefined || quickest === peer || peer.latencyMs < quickest.latencyMs) {
      this.#quickest = this.#findQuickest();
    }
    this.#emitHealth(peer);
  }

  /** Returns undefined if fewer than two peers are linked, because there is nothing to compare. */
  #findQuickest(): Peer | undefined {
    let quickest: Peer | undefined;
    let linked = 0;
    for (const peer of this.#peers.values()) {
      if (peer.links.length === 0) continue;
      linked++;
      if (quickest === undefined || peer.latencyMs < quickest.latencyMs) quickest = peer;
    }
    return linked > 1 ? quickest : undefined;
  }

  /** Removes a link that has ended. */
  down(link: Link, reason: LinkCloseReason): void {
    const { host } = this.#setup;
    const peer = this.#peerOf(link);
    if (peer === undefined) return;
    peer.drop(link);
    if (peer === this.#quickest) this.#quickest = this.#findQuickest();
    // Count the break as a failed check. Otherwise a link that always breaks at once would look
    // healthy.
    if (reason.kind !== "goodbye") peer.checks.failed();
    peer.lastSeen = Math.max(
      peer.lastSeen,
      link.heardAtMs + host.wallTime() - host.now(),
    );
    const unexplained = peer.state === "alive" || peer.state === "suspect";
    // Draining links do not count: they end with a goodbye, which would hide this break. So do
    // call links.
    const wasLast = peer.links.every((it) => it.goodbyeSaid !== undefined || it.isCallLink);
    const brokeInDrain = reason.kind !== "goodbye" && peer.links.length === 0;
    const hasBroken = link.goodbyeSaid === undefined || brokeInDrain;
    if (wasLast && hasBroken && unexplained) peer.state = "dead";
    host.emit(linkDown, { link, reason: reason.message });
    this.#refresh(peer, reason.message);
    if (peer.isForgotten && this.#peers.get(peer.id) === peer) this.forget(peer.id);
  }

  /** Handles an unanswered dial. A peer may have died after its last link was closed in order. */
  unreachable(id: string): void {
    const peer = this.#peers.get(id);
    if (peer === undefined || peer.links.length > 0) return;
    if (peer.state === "alive" || peer.state === "suspect") peer.state = "dead";
  }

  /** Forgets a peer that has left permanently, as soon as it has no link. */
  forget(id: string): void {
    const peer = this.#peers.get(id);
    if (peer === undefined) return;
    peer.isForgotten = true;
    if (peer.links.length === 0) this.#peers.delete(id);
  }

  /** Cancels the timers. */
  [Symbol.dispose](): void {
    for (const timers of [this.#probes, this.#settling]) {
      for (const timer of timers.values()) timer[Symbol.dispose]();
      timers.clear();
    }
  }

  #hasRoomFor(hello: Hello): boolean {
    const { maxPeers, isReserved } = this.#setup;
    return this.#peers.size < maxPeers || this.#forgetOne() || isReserved(hello);
  }

  /**
   * Returns true if a peer may have no further link. One extra link in an occupied slot is
   * admitted: the peer may have lost the old link without this node noticing, or both sides may
   * have dialled at once. Draining links count only if they pile up faster than the drain timeout
   * closes the surplus.
   */
  #isFull({ links, up }: Peer, slot: number): boolean {
    const { linksPerPeer } = this.#setup;
    if (links.length - up.length > 2 * Math.max(maxDrainingLinks, linksPerPeer)) return true;
    if (up.length !== linksPerPeer) return up.length > linksPerPeer;
    return up.filter((link) => link.slot === slot).length !== 1;
  }

  #peerOf(link: Link): Peer | undefined {
    if (link.upAtMs === undefined) return undefined;
    const peer = this.#peers.get(link.peer.id);
    return peer?.links.includes(link) ? peer : undefined;
  }

  #markGoodbye(peer: Peer, link: Link, code: string): void {
    if (link.goodbyeSaid?.by !== "peer") return;
    const state = stateAfterGoodbye(code);
    if (state !== undefined) peer.state = state;
    peer.hasLeft ||= code === "leaving";
  }

  /** Destroys the links of a peer that another process replaces. */
  #replace(older: Peer, why: string): void {
    this.#probes.get(older.id)?.[Symbol.dispose]();
    this.#probes.delete(older.id);
    for (const link of [...older.links]) link.destroy(why);
    // Destroying the links has emitted the event already, unless they had all drained.
    this.#refresh(older, why);
  }

  /** Handles a change of a peer's links. */
  #refresh(peer: Peer, reason: string, stillRuns = false): void {
    this.#emitConnectivity(peer, reason, stillRuns);
    if (peer.toldUp) return;
    // An idle call link would notice a dead connection late, and attract calls until then.
    for (const link of peer.up) {
      if (link.isCallLink) void link.goodbye("recycled", "only call links are left");
    }
  }

  /** Emits `peerUp` for the first usable link, and `peerDown` for the loss of the last. */
  #emitConnectivity(peer: Peer, reason: string, stillRuns: boolean): void {
    const { host, usable, unusable } = this.#setup;
    const isUp = peer.pick() !== undefined;
    if (isUp === peer.toldUp) return;
    peer.toldUp = isUp;
    const node = peer.id;
    if (isUp) {
      const { transport, remoteAddress } = peer.pick()!.connection;
      this.#log.say("info", "Node connected.", { node, transport, address: remoteAddress });
      host.emit(peerUp, peer.description);
      usable(peer.id);
    } else {
      this.#log.say("info", "Node disconnected.", { node, state: peer.state, reason });
      const left = peer.state === "left";
      const isSilent = peer.state === "suspect";
      const details = { ...stillRuns && { stillRuns }, ...isSilent && { isSilent } };
      host.emit(peerDown, { peer: peer.description, reason, left, ...details });
      unusable(peer.id);
    }
  }

  /** Emits `peerHealth` if the peer's health has changed. */
  #emitHealth(peer: Peer): void {
    const { host } = this.#setup;
    const vitals = this.#setup.vitals(peer);
    const { health, reason } = vitals;
    if (health === peer.toldHealth) return;
    peer.toldHealth = health;
    this.#log.say("info", `Node is ${health}.`, { node: peer.id, reason });
    host.emit(peerHealth, { peer: peer.description, vitals });
  }

  /** Closes duplicate links, if this node has the lower id and therefore decides. */
  #settle(peer: Peer): void {
    const { host, self } = this.#setup;
    const { id } = peer;
    if (self.id > id || this.#settling.has(id)) return;
    for (;;) {
      const [first, second] = sameSlot(peer);
      if (first === undefined || second === undefined) return;
      const { winner, loser } = rank(first, second);
      if (!proven(winner, loser)) break;
      loser.link.goodbye("superseded", "both sides dialled; closing the duplicate link");
    }
    const timer = host.after(settleMs, () => {
      this.#settling.delete(id);
      // Look the peer up again: a restart may have replaced it.
      const current = this.#peers.get(id);
      if (current !== undefined) this.#settle(current);
    });
    this.#settling.set(id, timer);
  }

  #probe(peer: Peer): void {
    const { host, probeMs } = this.#setup;
    if (this.#probes.has(peer.id)) return;
    const askedAtMs = host.now();
    for (const link of peer.links) link.wake();
    const closeSilentLinks = (): void => {
      this.#probes.delete(peer.id);
      for (const link of [...peer.links]) {
        if (link.heardAtMs > askedAtMs) continue;
        link.destroy("a newer incarnation of the node appeared, and this link did not respond");
      }
    };
    // Two timers, so that one pause of this process cannot use up the time to read the answers.
    const halfMs = probeMs / 2;
    const firstHalf = host.after(halfMs, () => {
      this.#probes.set(peer.id, host.after(halfMs, closeSilentLinks));
    });
    this.#probes.set(peer.id, firstHalf);
  }

  /**
   * Forgets peers that have no hint and have had no link for an hour, such as short-lived clients.
   */
  forgetGone(): void {
    const before = this.#setup.host.wallTime() - keptGoneMs;
    for (const peer of this.#peers.values()) {
      if (peer.links.length > 0 || peer.lastSeen >= before || this.#setup.hinted(peer.id)) continue;
      this.#peers.delete(peer.id);
    }
  }

  /**
   * Evicts the least recently seen peer that has no link and no hint. Returns false if there is
   * none.
   */
  #forgetOne(): boolean {
    let oldest: Peer | undefined;
    for (const peer of this.#peers.values()) {
      if (peer.links.length > 0 || this.#setup.hinted(peer.id)) continue;
      if (oldest === undefined || peer.lastSeen < oldest.lastSeen) oldest = peer;
    }
    return oldest !== undefined && this.#peers.delete(oldest.id);
  }
}

function contender(link: Link): Contender & { readonly link: Link } {
  const { direction, usable, upAtMs, heardAtMs } = link;
  const relayed = link.connection.via !== undefined;
  return { link, direction, relayed, healthy: usable, upAtMs: upAtMs ?? heardAtMs, heardAtMs };
}

/** Returns two links that are up in the same slot, or an empty array. */
function sameSlot(peer: Peer): (Contender & { readonly link: Link })[] {
  const bySlot = new Map<number, Link>();
  for (const link of peer.links) {
    if (link.state !== "up") continue;
    const other = bySlot.get(link.slot);
    if (other !== undefined) return [contender(other), contender(link)];
    bySlot.set(link.slot, link);
  }
  return [];
}

/** Returns true for a link that blocks a newer incarnation of its node. */
function contests(link: Link): boolean {
  return link.state === "up";
}

/** True if a goodbye says nothing about the peer: see `stillRuns` of `peerDown`. */
function isRoutineGoodbye({ connection, goodbyeSaid }: Link, code: string): boolean {
  if (code === "recycled") return connection.via !== undefined;
  return code === "idle" || goodbyeSaid?.by === "us" && stateAfterGoodbye(code) !== undefined;
}

function stateAfterGoodbye(code: string): NodeState | undefined {
  switch (code) {
    case "leaving":
    case "removed":
    case "shutting_down":
      return "left";
    case "restarting":
      return "joining";
    default:
      return undefined;
  }
}

// Resolves duplicate links.
//
// When two nodes dial each other at once, both links come up. If each side closed the one it liked
// less, both could be closed. So the node with the lower id decides alone, and says goodbye
// (`superseded`) on the loser, which drains.
//
// The first of these rules that applies picks the winner:
// - A healthy link beats an unhealthy one.
// - A direct link beats a relayed one.
// - A link dialled by the deciding node beats an accepted one.
// - The older link wins.
//
// The peer may also have dialled because the older link is dead, which the deciding node has not
// noticed yet. So the loser stays until the winner has received data after both were up. A dead
// winner fails its health checks, and the loser then remains.

/** The properties by which duplicate links are compared. Times are monotonic. */
export interface Contender {
  readonly direction: "dialled" | "accepted";
  readonly healthy: boolean;
  readonly relayed?: boolean;
  /** When its handshake was done. */
  readonly upAtMs: number;
  /** When something last arrived on it. */
  readonly heardAtMs: number;
}

/** Returns the winner and the loser of two duplicate links, from the deciding node's side. */
export function rank<C extends Contender>(
  first: C,
  second: C,
): { readonly winner: C; readonly loser: C } {
  return wins(first, second) ? { winner: first, loser: second } : { winner: second, loser: first };
}

/** Returns true once the winner has shown that it works, so that the loser can be closed. */
export function proven(winner: Contender, loser: Contender): boolean {
  return winner.healthy && winner.heardAtMs > Math.max(winner.upAtMs, loser.upAtMs);
}

function wins(one: Contender, other: Contender): boolean {
  if (one.healthy !== other.healthy) return one.healthy;
  if (one.relayed !== other.relayed) return !one.relayed;
  if (one.direction !== other.direction) return one.direction === "dialled";
  return one.upAtMs <= other.upAtMs;
}
