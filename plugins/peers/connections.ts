/**
 * Connections in and out: each becomes a link, within bounds.
 *
 * Inbound connections in their handshake and dials have a bound each, and of too
 * many those leave that get on least (core/kit/newcomers.ts): without a word, since
 * words cost what the bound protects. Neither counts as a link before the other side
 * has said who it is. Past the bound of links in all, a newcomer still shakes hands,
 * in order to be told `full`.
 */
import type { NodeDescription } from "@mycnet/protocols/identity";
import {
  type GoodbyeCode,
  type LinkCloseReason,
  type Refusal,
  TypeCounters,
} from "@mycnet/protocols/link";
import {
  type Hello,
  helloLimits,
  isHostPort,
  type LinkCapabilities,
  type ProfileOverrides,
} from "@mycnet/protocols/negotiation";
import type { CertifiedName, Removals } from "@mycnet/protocols/removals";
import { createHash } from "node:crypto";
import {
  type Authenticator,
  type Identity,
  nodesRemoved,
  type Policy,
} from "../../core/contracts/identity.ts";
import type { MessageHandler } from "../../core/contracts/peers.ts";
import type { Connection, NetworkFault } from "../../core/contracts/transport.ts";
import { MycnetError } from "../../core/kernel/errors.ts";
import { errorFields, type Host } from "../../core/kernel/host.ts";
import { hasIp, holderOf } from "../../core/kit/address.ts";
import { InputBudget } from "../shared/input_budget.ts";
import { type Newcomer, Newcomers, shortage } from "../shared/listening.ts";
import { nameByFiat } from "../shared/certificates/chain.ts";
import { LatencyMeter } from "../shared/latency.ts";
import { type CompressionCounters, newCompressionCounters } from "./links/compression.ts";
import { Link, type LinkEvents } from "./links/link.ts";
import { privateSlot } from "./links/receiver.ts";
import type { LinkBounds } from "./config.ts";
import type { ErrorCounts, NetworkMeasures } from "./metrics.ts";
import type { Paths } from "./paths/paths.ts";
import type { ResumableConnection } from "./paths/resumable.ts";
import { currentRelease } from "../shared/release.ts";

/** What connections are turned into links with. */
interface ConnectionsSetup {
  readonly host: Host;
  readonly self: NodeDescription;
  readonly capabilities: LinkCapabilities;
  readonly profiles: ProfileOverrides;
  /** Of the next link. */
  readonly bounds: LinkBounds;
  readonly policy: Policy;
  readonly identity?: Identity | undefined;
  /** Nodes that were removed from the cluster. */
  readonly removals: Removals;
  /** Links in all. */
  readonly maxConnections: number;
  /** Connections in their handshake at once, inbound ones and dials each. */
  readonly maxHandshakes: number;
  readonly handlers: ReadonlyMap<number, MessageHandler>;
  /** Makes links resumable on other paths. */
  readonly paths: Paths;
  /** Where this node listens now. */
  addresses(): readonly string[];
  /** Where it gossips now, if it does. */
  gossip?(): string | undefined;
  /** The ids of its seeds, as far as they are known. */
  seeds?(): readonly string[];
  /** Ways of the user's own to judge who may link. */
  authenticators(): Iterable<Authenticator>;
  /** Returns why a connection is too unprotected for a link. */
  insecurity?(connection: Connection): string | undefined;
  /** What is done to the network on purpose. */
  faults(): Iterable<NetworkFault>;
  /** The node's own say about a hello. */
  admit(hello: Hello, name: CertifiedName): Refusal | undefined;
  /** Told of links that were never up, too. */
  readonly events: {
    up(link: Link, hello: Hello): void;
    draining(link: Link, code: string, message: string): void;
    health(link: Link): void;
    checked(link: Link, tookMs: number | undefined): void;
    ack(link: Link, payload: Uint8Array): void;
    down(link: Link, reason: LinkCloseReason): void;
  };
}

/** Sums over links, gone ones included. */
interface Traffic {
  messagesSent: number;
  messagesReceived: number;
  bytesSent: number;
  bytesReceived: number;
}

/** Private links that one node may have dialled to this one. */
const maxPrivateLinks = 64;

/** Every link of the node. */
export class Connections {
  /** Messages of all links by type. */
  readonly types: TypeCounters = new TypeCounters();
  /** How long the requests of all links took. */
  readonly latency: LatencyMeter = new LatencyMeter();
  /** What compression has come to on all links. */
  readonly compression: CompressionCounters = newCompressionCounters();
  /** Checks of all links that are over, answered in time or not. */
  readonly checks = { made: 0, failed: 0 };
  readonly #setup: ConnectionsSetup;
  readonly #budget: InputBudget;
  readonly #links = new Set<Link>();
  readonly #past: Traffic = {
    messagesSent: 0,
    messagesReceived: 0,
    bytesSent: 0,
    bytesReceived: 0,
  };
  /** Inbound connections of which it is not known yet who they are. */
  readonly #strangers: Newcomers;
  /** Dials until the link is up. */
  readonly #dials: Newcomers;
  readonly #stop = new DisposableStack();
  /** Links that were up, until they are gone. */
  #established = 0;
  #turnedAway = 0;
  /** Why nothing more is taken in. */
  #closing: string | undefined;
  #count = 0;

  /** None at first. */
  constructor(setup: ConnectionsSetup) {
    this.#setup = setup;
    this.#budget = new InputBudget(setup.host);
    const { host } = setup;
    const maxHandshakes = () => setup.maxHandshakes;
    const strangers = this.#strangers = new Newcomers(host, maxHandshakes);
    this.#dials = new Newcomers(host, maxHandshakes);
    this.#stop.use(host.on(shortage, () => strangers.thin(strangers.size >> 1)));
    this.#stop.use(host.on(nodesRemoved, () => this.#cut()));
  }

  /** Every link whose connection is not closed yet. */
  get links(): ReadonlySet<Link> {
    return this.#links;
  }

  /** Inbound connections closed unheard because others got on better with their handshake. */
  get turnedAway(): number {
    return this.#turnedAway;
  }

  /** What all links, gone ones included, have carried. */
  traffic(): Traffic {
    const sum = { ...this.#past };
    for (const link of this.#links) add(sum, link.counters);
    return sum;
  }

  /** What metrics with labels are read from, with what is counted elsewhere. */
  measures(
    errors: readonly ErrorCounts[],
    traffic: NetworkMeasures["traffic"],
  ): NetworkMeasures {
    const { self, host } = this.#setup;
    return {
      node: self.id,
      types: this.types,
      latency: this.latency,
      now: () => host.now(),
      traffic,
      errors: () => [
        ...errors.flatMap((it) => [...it.entries()]),
        ["turned_away", this.#turnedAway],
      ],
      failedChecks: () => this.checks.failed,
    };
  }

  /** Takes in an inbound connection. */
  accept(connection: Connection): void {
    if (this.#closing !== undefined) {
      this.#turnedAway++;
      connection.destroy();
      return;
    }
    const stranger: Newcomer = {
      from: holderOf(connection),
      progress: () => link.counters.bytesReceived,
      leave: () => {
        this.#turnedAway++;
        void link.destroy("too many concurrent handshakes; dropped the slowest");
      },
    };
    const link = this.#start(connection, "acceptor", undefined, 0, () => {
      this.#strangers.delete(stranger);
    });
    if (link.ended === undefined) this.#strangers.enter(stranger);
  }

  /**
   * Dials with `connect` and takes the connection over.
   * @param connect is to give up when its signal aborts.
   * @param to names whom or what is dialled.
   * @param slot which of the links to that node this is.
   * @throws {MycnetError} `overloaded` when a bound is reached, `closed` when the node stops, and what
   * `connect` throws.
   */
  async dial(
    connect: (signal: AbortSignal) => Promise<Connection>,
    to: string,
    expected: string | undefined,
    slot: number,
  ): Promise<Link> {
    const { maxConnections, maxHandshakes } = this.#setup;
    const checkRoom = () => {
      if (this.#established < maxConnections) return;
      throw new MycnetError(
        "overloaded",
        `the limit of ${maxConnections} links is reached (node.maxConnections)`,
      );
    };
    checkRoom();
    const overtaken = new AbortController();
    let link: Link | undefined;
    const dial: Newcomer = {
      from: expected ?? to,
      progress: () => link?.counters.bytesReceived ?? 0,
      leave: () => {
        const message =
          `${to} has not responded, and more than ${maxHandshakes} dials are in flight ` +
          "(peers.maxHandshakes)";
        overtaken.abort(new MycnetError("overloaded", message));
        void link?.destroy(message);
      },
    };
    this.#dials.enter(dial);
    let connection: Connection | undefined;
    try {
      connection = await connect(overtaken.signal);
      overtaken.signal.throwIfAborted();
      if (this.#closing !== undefined) throw new MycnetError("closed", this.#closing);
      checkRoom();
    } catch (error) {
      this.#dials.delete(dial);
      connection?.destroy();
      throw overtaken.signal.aborted ? overtaken.signal.reason : error;
    }
    return link = this.#start(connection, "dialer", expected, slot, () => {
      this.#dials.delete(dial);
    });
  }

  /** Nodes were removed: their links end at once, with what is under way. */
  #cut(): void {
    const { host, removals } = this.#setup;
    for (const link of [...this.#links]) {
      if (link.state !== "up" && link.state !== "draining") continue;
      const reason = removals.refusal(namesOf(link.connection, link.peer));
      if (reason === undefined) continue;
      host.log.warn("Closing the link to a removed node.", { node: link.peer.id, reason });
      void link.destroy(reason);
    }
  }

  /** Takes in nothing more, says goodbye on every link, and resolves when all connections are closed. */
  async close(code: GoodbyeCode, message: string, limitMs: number): Promise<void> {
    this.#closing = message;
    this.#stop.dispose();
    const { host } = this.#setup;
    const links = [...this.#links];
    // One that is not up yet is told so by a refusal.
    const gone = links.map((link) => link.goodbye(code, message));
    // A link bounds its own drain and close; this is for a transport that does not.
    const timer = host.after(limitMs, () => {
      for (const link of this.#links) link.destroy("the node is stopping");
    });
    await Promise.all(gone);
    timer[Symbol.dispose]();
    this.#strangers[Symbol.dispose]();
    this.#dials[Symbol.dispose]();
  }

  /** @param known runs when it is known who is at the other end, or the link is over. */
  #start(
    given: Connection,
    role: "dialer" | "acceptor",
    expected: string | undefined,
    slot: number,
    known: () => void,
  ): Link {
    const { host, self, capabilities, profiles, bounds, handlers, paths } = this.#setup;
    const { limits, batch } = bounds;
    let connection = given;
    for (const fault of this.#setup.faults()) connection = fault.connection(connection);
    const resumable = slot === privateSlot ? undefined : paths.wrap(connection, role);
    const nonce = host.randomBytes(16);
    const link = Link.start({
      id: `link-${++this.#count}`,
      host,
      connection: resumable ?? connection,
      batch,
      handlers,
      policy: this.#setup.policy,
      identity: this.#setup.identity,
      latency: this.latency,
      compression: this.compression,
      budget: this.#budget,
      options: {
        typeCounters: this.types,
        role,
        self,
        authentication: this.#authentication(connection),
        encryption: connection.encryption,
        expected,
        slot,
        capabilities: slot === privateSlot
          ? { ...capabilities, compressions: ["none"] }
          : capabilities,
        profiles,
        addresses: this.#setup.addresses(),
        gossip: this.#setup.gossip?.(),
        seeds: this.#setup.seeds?.(),
        seen: seenAt(connection.remoteAddress),
        proofs: this.proofs(),
        extensions: { ...resumable && paths.extensions, release: `${currentRelease}` },
        nonce,
        digest: sha256,
        limits,
        admit: (hello) => this.#admit(hello, connection),
      },
      events: this.#events(known, resumable, nonce),
    });
    this.#links.add(link);
    return link;
  }

  /** A rejection comes before the hello, so an unprotected connection never carries a proof. */
  #authentication(connection: Connection): Connection["authentication"] {
    const { authentication } = connection;
    if (authentication.kind === "rejected") return authentication;
    const reason = this.#setup.insecurity?.(connection);
    return reason === undefined ? authentication : { kind: "rejected", reason };
  }

  #events(
    known: () => void,
    resumable: ResumableConnection | undefined,
    nonce: Uint8Array,
  ): LinkEvents {
    const { events, paths } = this.#setup;
    return {
      up: (link, hello) => {
        known();
        this.#established++;
        const isPrivate = link.slot === privateSlot;
        if (resumable !== undefined && !isPrivate) paths.up(link, resumable, hello, nonce);
        events.up(link, hello);
        if (isPrivate && link.direction === "accepted") this.#bound(link);
      },
      draining: events.draining,
      health: events.health,
      checked: (link, tookMs) => {
        this.checks.made++;
        if (tookMs === undefined) this.checks.failed++;
        events.checked(link, tookMs);
        paths.checked(link);
      },
      heard: (link) => paths.checked(link),
      ack: events.ack,
      down: (link, reason) => {
        known();
        if (!resumable?.diverted) events.down(link, reason);
      },
      gone: (link) => {
        this.#links.delete(link);
        paths.gone(link);
        if (link.upAtMs !== undefined) this.#established--;
        add(this.#past, link.counters);
      },
    };
  }

  /** Returns why a linked node may not open another connection, or undefined if it may. */
  refusal(
    node: NodeDescription,
    proofs: Hello["proofs"],
    connection: Connection,
  ): string | undefined {
    return this.#setup.insecurity?.(connection) ??
      this.#setup.removals.refusal(namesOf(connection, node)) ??
      this.#judge({ node, proofs }, connection)?.message;
  }

  /** Ends a private link that is one too many. Clients, which may be anybody's, have none. */
  #bound(link: Link): void {
    const { id, type } = link.peer;
    const { length } = [...this.#links].filter((it) =>
      it.slot === privateSlot && it.direction === "accepted" && it.peer.id === id
    );
    if (type === "hyphae" || length > maxPrivateLinks) void link.destroy("too many private links");
  }

  /** What the user's own authenticators show others. One that fails shows nothing. */
  proofs(): Readonly<Record<string, string>> | undefined {
    const proofs: Record<string, string> = {};
    for (const authenticator of this.#setup.authenticators()) {
      try {
        const proof = authenticator.present?.();
        if (proof === undefined) continue;
        if (typeof proof !== "string" || proof.length > helloLimits.proofLength) {
          throw new TypeError(
            `the proof must be a string of at most ${helloLimits.proofLength} characters`,
          );
        }
        proofs[authenticator.id] = proof;
      } catch (error) {
        this.#setup.host.log.error("Authenticator threw; sending no proof to peers.", {
          authenticator: authenticator.id,
          ...errorFields(error),
        });
      }
    }
    return Object.keys(proofs).length === 0 ? undefined : proofs;
  }

  /** What the user's own authenticators say. One that fails lets nobody in. */
  #judge(
    { node, proofs }: Pick<Hello, "node" | "proofs">,
    connection: Connection,
  ): Refusal | undefined {
    const verified = connection.authentication.kind === "verified";
    const { remoteAddress } = connection;
    for (const authenticator of this.#setup.authenticators()) {
      const { id } = authenticator;
      const proof = proofs !== undefined && Object.hasOwn(proofs, id) ? proofs[id] : undefined;
      let reason: string | undefined;
      try {
        reason = authenticator.refuse({ node, verified, remoteAddress, proof });
      } catch (error) {
        reason = "the authenticator failed; see that node's log";
        this.#setup.host.log.error("Authenticator threw; rejecting the peer.", {
          authenticator: id,
          ...errorFields(error),
        });
      }
      if (reason !== undefined) return { code: "not_admitted", message: `${id}: ${reason}` };
    }
    return undefined;
  }

  #admit(hello: Hello, connection: Connection): Refusal | undefined {
    if (this.#closing !== undefined) return { code: "shutting_down", message: this.#closing };
    const { removals } = this.#setup;
    const names = namesOf(connection, hello.node);
    const message = removals.refusal(names);
    if (message !== undefined) {
      return { code: removals.isRemoved(names[0]!) ? "removed" : "unauthenticated", message };
    }
    if (this.#established >= this.#setup.maxConnections) {
      return {
        code: "full",
        message: `this node has reached its limit of ${this.#setup.maxConnections} links ` +
          "(node.maxConnections)",
      };
    }
    return this.#judge(hello, connection) ?? this.#setup.admit(hello, names[0]!);
  }
}

/** For how long after an authenticator has gone nobody is let in, in ms: it may only restart. */
const returnMs = 10_000;

/**
 * The authenticators that judge now, and a stand-in for each that went a moment ago.
 * @param left when each of the others went, by id; what is over is removed.
 */
export function* judges(
  present: Iterable<Authenticator>,
  left: Map<string, number>,
  nowMs: number,
): Iterable<Authenticator> {
  for (const authenticator of present) {
    left.delete(authenticator.id);
    yield authenticator;
  }
  for (const [id, atMs] of left) {
    if (nowMs - atMs > returnMs) left.delete(id);
    else yield { id, refuse: () => "the authenticator is not running: try again shortly" };
  }
}

/** Who is at the other end: as its certificates say, else by its own word. */
export function namesOf(
  { authentication }: Connection,
  peer: Pick<NodeDescription, "id" | "type">,
): readonly CertifiedName[] {
  const path = authentication.kind === "verified" ? authentication.path : undefined;
  return path ?? [nameByFiat(peer)];
}

function add(sum: Traffic, more: Readonly<Traffic>): void {
  sum.messagesSent += more.messagesSent;
  sum.messagesReceived += more.messagesReceived;
  sum.bytesSent += more.bytesSent;
  sum.bytesReceived += more.bytesReceived;
}

function sha256(bytes: Uint8Array): Uint8Array {
  return createHash("sha256").update(bytes).digest();
}

/** What to tell a peer of where it is seen: an address that means the same place for others. */
function seenAt(remoteAddress: string): string | undefined {
  return hasIp(remoteAddress) && isHostPort(remoteAddress) ? remoteAddress : undefined;
}

/** Between two looks, in ms. */
const beatMs = 5000;
/** How long a round takes at most, in ms. */
const roundMs = 30_000;

/**
 * Ends links whose peer would not be let in any more: its certificate has expired since, or its
 * authority is not trusted here any longer.
 *
 * Each link is looked at once in a round, and a round of many links is spread over `roundMs`. So
 * trust that is withdrawn reaches every link within two rounds, a minute; and when the certificates
 * of a whole cluster end together, or an authority is exchanged, a node does not lose all its links
 * at once: those that are ended are dialled again with whatever certificates there are now. Of dates
 * only the time that has passed counts, not what a clock was set to: a jump of the clock ends no link.
 */
export class TrustWatch implements Disposable {
  readonly #host: Pick<Host, "log">;
  readonly #links: () => Iterable<Link>;
  readonly #beat: Disposable;
  /** Those still to be looked at in this round. */
  #left: Link[] = [];
  #share = 0;

  /** @param links all links there are now. */
  constructor(host: Pick<Host, "log" | "every">, links: () => Iterable<Link>) {
    this.#host = host;
    this.#links = links;
    this.#beat = host.every(beatMs, () => this.#look());
  }

  [Symbol.dispose](): void {
    this.#beat[Symbol.dispose]();
  }

  #look(): void {
    if (this.#left.length === 0) {
      this.#left = [...this.#links()];
      this.#share = Math.ceil(this.#left.length * beatMs / roundMs);
    }
    for (const link of this.#left.splice(0, this.#share)) {
      const reason = link.state === "up" ? link.connection.distrust?.() : undefined;
      if (reason === undefined) continue;
      this.#host.log.warn("Closing a link: the peer's certificate is no longer trusted.", {
        node: link.peer.id,
        reason,
        remedy: "Renew the peer's certificate, or issue it one from a CA that this node trusts.",
      });
      void link.goodbye("unauthenticated", `the certificate is no longer accepted: ${reason}`);
    }
  }
}
