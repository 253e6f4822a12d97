/**
 * The table of peers: who is known, who may come in, which link stays.
 *
 * A hello that passed every check of the link machine (cluster, identity, not
 * this node itself) is admitted here or refused. One node id has one generation at a time:
 * - the same generation is another link of the same peer;
 * - a lower one is an old process that does not know of its successor: refused;
 * - a higher one is a restart. If the old links are gone or draining it takes
 *   over. If they look alive they are put to the test: the newcomer is refused
 *   for now, and old links on which nothing is heard within a ping interval and
 *   its timeout are destroyed, so that the newcomer's next try gets in. If the
 *   old process answers, two processes share one id, and the first keeps it.
 * All that is of one machine. Where certificates show that two machines have the id, the one with the
 * better claim to it (protocols/claims.ts) comes in and the other goes, whoever was here first.
 *
 * Links come and go; the table tells of the first and the last usable one.
 */
import {
  type HealthStatistics,
  linkDown,
  linkUp,
  type NodeState,
  peerDown,
  peerHealth,
  peerUp,
} from "../../core/contracts/peers.ts";
import type { Host, Timer } from "../../core/kernel/host.ts";
import { clusterEvents, RareLog } from "../../core/kit/rare_log.ts";
import type { NodeDescription } from "@mycnet/protocols/identity";
import type { LinkCloseReason, Refusal } from "@mycnet/protocols/link";
import type { Hello } from "@mycnet/protocols/negotiation";
import { compareClaims } from "@mycnet/protocols/claims";
import type { CertifiedName } from "@mycnet/protocols/removals";
import type { Link } from "./links/link.ts";
import { privateSlot } from "./links/receiver.ts";
import { isFullAddress } from "../../core/kit/address.ts";
import type { PeerHealthLimits } from "./config.ts";
import { namesOf } from "./connections.ts";
import { Peer } from "./peer.ts";
import { releaseOfHello } from "../shared/release.ts";

/** How long until the decider looks again at two links of which the better has not proven itself, in ms. */
const settleMs = 100;
/** How long a peer without a link is remembered, in ms. */
const keptGoneMs = 3_600_000;
/** How long what is known of a peer's health outlives its last link, in ms. */
const healthLastsMs = 60_000;
/** Addresses of one hello that are remembered. */
const maxAnnounced = 16;

/** What the table works with. */
interface PeerTableSetup {
  readonly host: Host;
  /** This node. */
  readonly self: NodeDescription;
  /** Links to one peer. */
  readonly linksPerPeer: number;
  /** Peers remembered. */
  readonly maxPeers: number;
  /** How long links that a newer start contests have to show life, in ms. */
  readonly probeMs: number;
  /** Where a peer's health ends. */
  readonly health: PeerHealthLimits;
  /** How a peer does. */
  vitals(peer: Peer): HealthStatistics;
  /** True for peers that are configured: they are not forgotten. */
  hinted(id: string): boolean;
  /** A peer has a usable link. */
  usable(id: string): void;
  /** A peer has lost its last usable link. */
  unusable(id: string): void;
}

/** Every known peer but this node. */
export class PeerTable implements Disposable {
  readonly #setup: PeerTableSetup;
  readonly #log: RareLog;
  readonly #peers = new Map<string, Peer>();
  readonly #probes = new Map<string, Timer>();
  readonly #settling = new Map<string, Timer>();
  /**
   * The linked peer that answers soonest. What even that one takes is the fault of this node, or of
   * its way to all others, and is held against nobody.
   */
  #quickest: Peer | undefined;
  readonly #limits = (): PeerHealthLimits => {
    // The fields are getters, and spreading those takes V8's slow path on every health check.
    const { phiThreshold, intervalMs, maxLoss, failureThreshold } = this.#setup.health;
    const maxLatencyMs = this.#setup.health.maxLatencyMs + (this.#quickest?.latencyMs ?? 0);
    return { phiThreshold, intervalMs, maxLatencyMs, maxLoss, failureThreshold };
  };

  /** Empty at first. */
  constructor(setup: PeerTableSetup) {
    this.#setup = setup;
    this.#log = new RareLog(setup.host, clusterEvents);
  }

  /** Every peer, in the order of first acquaintance. */
  get peers(): Iterable<Peer> {
    return this.#peers.values();
  }

  /** One peer. */
  get(id: string): Peer | undefined {
    return this.#peers.get(id);
  }

  /** Whether a hello comes in; undefined admits it. */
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
    // Nothing that the other one did counts for this one.
    if (rival !== undefined && rival < 0) peer = undefined;
    if (peer === undefined) {
      return this.#peers.size < maxPeers || this.#forgetOne() ? undefined : {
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

  /** A link is up. */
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
      // Two starts of a node shook hands at once, and the newer was faster.
      link.goodbye("superseded", "a newer incarnation of this node is connected");
      return;
    }
    // Many may have been let in to shake hands before the first of them was up.
    const full = peer?.description.generation === node.generation
      ? this.#isFull(peer, link.slot)
      : peer === undefined && this.#peers.size >= this.#setup.maxPeers && !this.#forgetOne();
    if (full) {
      link.goodbye("superseded", "the link or peer limit is reached");
      return;
    }
    if (peer === undefined || node.generation > peer.description.generation) {
      const older = peer;
      if (older !== undefined) this.#replace(older, "a newer incarnation of the node took over");
      peer = new Peer(node, announced, host.wallTime(), this.#limits);
      // Whoever heard that the one before was not well hears how this one is.
      if (older !== undefined) peer.toldHealth = older.toldHealth;
      this.#peers.set(node.id, peer);
    }
    peer.name = name;
    peer.description = node;
    peer.announced = announced;
    peer.release = releaseOfHello(hello);
    peer.gossip = hello.gossip;
    peer.seeds = hello.seeds;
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

  /** A link drains: somebody said goodbye. */
  draining(link: Link, code: string, message: string): void {
    const peer = this.#peerOf(link);
    if (peer === undefined) return;
    this.#markGoodbye(peer, link, code);
    this.#refresh(peer, message);
  }

  /** A link's health changed. */
  health(link: Link): void {
    const peer = this.#peerOf(link);
    if (peer === undefined) return;
    const { state } = peer;
    // Dead or busy: time will tell.
    if (link.usable && state === "suspect") peer.state = "alive";
    else if (state === "alive" && peer.pick() === undefined && link.state === "up") {
      peer.state = "suspect";
    }
    this.#refresh(peer, `link ${link.id} is ${link.health}`);
    this.#tellHealth(peer);
    this.#settle(peer);
  }

  /** A check of a link was answered after so many ms; undefined: it was not, in its time. */
  checked(link: Link, tookMs: number | undefined): void {
    const peer = this.#peerOf(link);
    if (peer === undefined) return;
    peer.checked(tookMs, this.#setup.host.now());
    const quickest = this.#quickest;
    if (quickest === undefined || quickest === peer || peer.latencyMs < quickest.latencyMs) {
      this.#quickest = this.#findQuickest();
    }
    this.#tellHealth(peer);
  }

  /** Undefined where there is only one, which nobody can be compared with. */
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

  /** A link is over. */
  down(link: Link, reason: LinkCloseReason): void {
    const { host } = this.#setup;
    const peer = this.#peerOf(link);
    if (peer === undefined) return;
    peer.drop(link);
    if (peer === this.#quickest) this.#quickest = this.#findQuickest();
    // A link that breaks as soon as it is up passes every check that it has.
    if (reason.kind !== "goodbye") peer.checks.failed();
    peer.lastSeen = Math.max(
      peer.lastSeen,
      link.heardAtMs + host.wallTime() - host.now(),
    );
    const unexplained = peer.state === "alive" || peer.state === "suspect";
    if (peer.links.length === 0 && link.goodbyeSaid === undefined && unexplained) {
      peer.state = "dead";
    }
    host.emit(linkDown, { link, reason: reason.message });
    this.#refresh(peer, reason.message);
    if (peer.isForgotten && this.#peers.get(peer.id) === peer) this.forget(peer.id);
  }

  /** Forgets a peer that has left for good, as soon as it has no link. */
  forget(id: string): void {
    const peer = this.#peers.get(id);
    if (peer === undefined) return;
    peer.isForgotten = true;
    if (peer.links.length === 0) this.#peers.delete(id);
  }

  /** Stops looking at links. */
  [Symbol.dispose](): void {
    for (const timers of [this.#probes, this.#settling]) {
      for (const timer of timers.values()) timer[Symbol.dispose]();
      timers.clear();
    }
  }

  /**
   * Whether a peer has all the links that it may have. One in the place of another is let in
   * beyond: the peer dials it because it lost the other, which is not noticed here yet, or because
   * both sides dial at once. As many again may be draining.
   */
  #isFull({ links, up }: Peer, slot: number): boolean {
    const { linksPerPeer } = this.#setup;
    if (links.length > 2 * linksPerPeer) return true;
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
  }

  /** Another process takes over: what is left of the older one goes. */
  #replace(older: Peer, why: string): void {
    this.#probes.get(older.id)?.[Symbol.dispose]();
    this.#probes.delete(older.id);
    for (const link of [...older.links]) link.destroy(why);
    // Its links are down by now, which told of them; this covers a peer whose links drained.
    this.#refresh(older, why);
  }

  /** Tells of the first usable link, and of the loss of the last. */
  #refresh(peer: Peer, reason: string): void {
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
      host.emit(peerDown, { peer: peer.description, reason, left: peer.state === "left" });
      unusable(peer.id);
    }
  }

  /** Tells of a peer's health where it is another one. */
  #tellHealth(peer: Peer): void {
    const { host } = this.#setup;
    const vitals = this.#setup.vitals(peer);
    const { health, reason } = vitals;
    if (health === peer.toldHealth) return;
    peer.toldHealth = health;
    this.#log.say("info", `Node is ${health}.`, { node: peer.id, reason });
    host.emit(peerHealth, { peer: peer.description, vitals });
  }

  /** Says goodbye to links that are too many, if that is this node's to decide. */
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
      // Looked up anew: a restart may have replaced it.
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
    const timer = host.after(probeMs, () => {
      this.#probes.delete(peer.id);
      for (const link of [...peer.links]) {
        if (link.heardAtMs > askedAtMs) continue;
        link.destroy("a newer incarnation of the node appeared, and this link did not respond");
      }
    });
    this.#probes.set(peer.id, timer);
  }

  /** Forgets whoever has had no link for an hour and is known from nowhere else: clients that came and went. */
  forgetGone(): void {
    const before = this.#setup.host.wallTime() - keptGoneMs;
    for (const peer of this.#peers.values()) {
      if (peer.links.length > 0 || peer.lastSeen >= before || this.#setup.hinted(peer.id)) continue;
      this.#peers.delete(peer.id);
    }
  }

  /** Makes room for a peer: forgets whoever was seen longest ago, if anybody may be forgotten. */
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
  return { link, direction, healthy: usable, upAtMs: upAtMs ?? heardAtMs, heardAtMs };
}

/** Two links that are up in one slot, if there are any. */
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

/** A link that stands in the way of a newer start of its node. */
function contests(link: Link): boolean {
  return link.state === "up";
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

// Two links where one is enough: which one goes, and when.
//
// When two nodes dial each other at once, both links come up, and if each side
// dropped the one it liked less, they could drop both. So one side decides for
// both: the node with the lower id. It says goodbye (`superseded`) on the loser,
// which drains; the other side learns of it that way and does nothing itself.
//
// The decider goes by these rules, the first that applies:
// 1. A healthy link beats one that is not.
// 2. Of dials by different sides, the one by the lower id (the decider's own) wins.
// 3. The older wins.
//
// The other side may also have dialled because the older link is dead and only
// the decider has not noticed. So the loser stays until something was heard on
// the winner after both were up: a dead winner is found out by its own checks,
// and then the loser is all there is.

/** What the decision goes by. Times are monotonic, in milliseconds. */
export interface Contender {
  readonly direction: "dialled" | "accepted";
  readonly healthy: boolean;
  /** When its handshake was done. */
  readonly upAtMs: number;
  /** When something last arrived on it. */
  readonly heardAtMs: number;
}

/** Which of two links stays and which goes, in the eyes of the decider. */
export function rank<C extends Contender>(
  first: C,
  second: C,
): { readonly winner: C; readonly loser: C } {
  return wins(first, second) ? { winner: first, loser: second } : { winner: second, loser: first };
}

/** True once the winner has shown that it works, so that the loser may go. */
export function proven(winner: Contender, loser: Contender): boolean {
  return winner.healthy && winner.heardAtMs > Math.max(winner.upAtMs, loser.upAtMs);
}

function wins(one: Contender, other: Contender): boolean {
  if (one.healthy !== other.healthy) return one.healthy;
  if (one.direction !== other.direction) return one.direction === "dialled";
  return one.upAtMs <= other.upAtMs;
}
