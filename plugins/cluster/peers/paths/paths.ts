/**
 * Multi-homing: keeps standby connections to peers with traffic, and moves links between paths.
 *
 * The node that dialled a link manages its paths, because the acceptor may be unable to dial. Until
 * a link has regular traffic and a second path, it costs two byte counters and a copy of the latest
 * 16 KiB that it has written.
 */
import { Buffer } from "node:buffer";
import type { Hello } from "@mycnet/protocols/negotiation";
import type { ChannelMessage } from "@mycnet/protocols/resume";
import {
  type Connection,
  parseAddress,
  type PathInfo,
  routeChanged,
} from "../../../../core/mod.ts";
import type { Link } from "../links/link.ts";
import { AcceptedPaths } from "./accepted.ts";
import { mismatch } from "./admission.ts";
import type { SwitchableConnection } from "./switchable_connection.ts";
import { Channel } from "./channel.ts";
import type { PathsContext } from "./context.ts";
import { DialledPaths } from "./dialled.ts";
import type { ResumableLink, RouteChange } from "./group.ts";
import { networkKeyOf } from "./networks.ts";
import { ResumableConnection } from "./resumable.ts";

/** Traffic is regular once this many recent link checks have seen new messages. */
const regular = { checks: 3, fadeMs: 5000 };
/** Moves of several links within this time are one route change, in ms. */
const sameChangeMs = 1000;

/** A resumable link, with its recent traffic. */
interface Tracked extends ResumableLink {
  /** Equal for the links that can share path channels. */
  readonly groupKey: string;
  messages: number;
  busyChecks: number;
  checkedAtMs: number;
}

/** The paths of all peers of a node. */
export class Paths implements Disposable {
  /** The number of times that the links to a peer have moved to another path. */
  routeChanges = 0;
  readonly #context: PathsContext;
  readonly #links = new Map<Link, Tracked>();
  /** Accepted links by token. */
  readonly #tokens = new Map<string, Tracked>();
  readonly #dialled = new Map<string, DialledPaths>();
  readonly #accepted = new Map<string, AcceptedPaths>();
  #lastChange = new WeakMap<object, { readonly text: string; readonly atMs: number }>();
  #closed = false;

  constructor(context: PathsContext) {
    this.#context = context;
  }

  /** The hello extension that offers resumption: a version, then flags. */
  get extensions(): Readonly<Record<string, string>> {
    return { resume: this.#context.config.addresses.length > 0 ? "1 listed" : "1" };
  }

  /** Wraps a new link's connection. Returns undefined if multi-homing is off. */
  wrap(connection: Connection, role: "dialer" | "acceptor"): ResumableConnection | undefined {
    if (!this.#context.config.enabled) return undefined;
    return new ResumableConnection(connection, role === "acceptor" ? this.#divert : undefined);
  }

  /** Registers a link that is up. `nonce` is that of this node's own hello. */
  up(link: Link, connection: ResumableConnection, hello: Hello, nonce: Uint8Array): void {
    const [version, ...flags] = hello.extensions?.resume?.split(" ") ?? [];
    const dialled = link.direction === "dialled";
    // A link that was opened through a relay is replaced by the pool instead.
    if (version !== "1" || connection.via !== undefined) return;
    const { authentication: who, encryption } = connection;
    const key = who.kind === "verified" ? who.path?.[0]?.key : "";
    const { id, generation } = hello.node;
    const member: Tracked = {
      link,
      connection,
      token: Buffer.from(dialled ? hello.nonce : nonce).toString("hex"),
      listed: flags.includes("listed"),
      groupKey: [link.direction, id, generation, encryption, key].join(" "),
      messages: 0,
      busyChecks: 0,
      checkedAtMs: 0,
    };
    this.#links.set(link, member);
    if (!dialled) this.#tokens.set(member.token, member);
    this.#groupOf(member)?.group.add(member);
    // Calls use a new link at once, so it cannot wait for regular traffic of its own.
    if (dialled && this.#find(id, this.#accepted).some(({ group }) => group.answering)) {
      this.#protect(member);
    }
  }

  /** Forgets a link whose connection has closed. */
  gone(link: Link): void {
    const member = this.#links.get(link);
    if (member === undefined) return;
    this.#links.delete(link);
    if (link.direction === "accepted") this.#tokens.delete(member.token);
    const paths = this.#groupOf(member);
    paths?.group.delete(member);
    if (paths === undefined || paths.group.links.size > 0) return;
    paths[Symbol.dispose]();
    this.#dialled.delete(member.groupKey);
    this.#accepted.delete(member.groupKey);
  }

  /**
   * Looks for another path when a link with recent traffic misses a ping. Its network may have
   * failed before the traffic counted as regular.
   */
  missedPing(link: Link): void {
    const member = link.direction === "dialled" ? this.#links.get(link) : undefined;
    if (member === undefined || member.messages === 0) return;
    if (this.#context.host.now() - member.checkedAtMs < regular.fadeMs) this.#protect(member);
  }

  /** Checks for traffic at each of a link's health checks, so that no extra timer is needed. */
  checked(link: Link): void {
    const dialled = link.direction === "dialled";
    const member = dialled || this.#accepted.size > 0 ? this.#links.get(link) : undefined;
    // Spore gossip is left out, or a deploy would make every link to a seed probe its paths.
    const { messagesSent, messagesReceived } = link.counters;
    const messages = messagesSent + messagesReceived - link.gossipMessages;
    if (member === undefined || messages <= member.messages) return;
    const nowMs = this.#context.host.now();
    member.busyChecks = 1 +
      member.busyChecks * Math.exp(Math.min(0, member.checkedAtMs - nowMs) / regular.fadeMs);
    member.messages = messages;
    member.checkedAtMs = nowMs;
    if (member.busyChecks < regular.checks) return;
    if (dialled) return this.#protect(member);
    // The next call may take any link to the peer, including those that this node has dialled.
    if (this.#accepted.get(member.groupKey)?.group.protecting !== true) return;
    for (const other of this.#context.peer(link.peer.id)?.links ?? []) {
      const sibling = other.direction === "dialled" ? this.#links.get(other) : undefined;
      if (sibling !== undefined) this.#protect(sibling);
    }
  }

  /** Returns the measured paths to a peer, or undefined if there is only one. */
  info(id: string): readonly PathInfo[] | undefined {
    const views = this.#groupsOf(id).map((it) => it.paths()).filter((it) => it.length > 0);
    // Both nodes may have dialled links. Each then measures the same networks.
    return views[0];
  }

  /** True while the path selection decides where this link runs. */
  manages(link: Link): boolean {
    const member = this.#links.get(link);
    return member !== undefined && this.#dialled.get(member.groupKey)?.multihomed === true;
  }

  /** Returns the number of links to a peer that the selection strategy needs. */
  linksWanted(id: string): number {
    return Math.max(1, ...this.#dialledTo(id).map((it) => it.linksWanted));
  }

  /** Moves the addresses on failed paths to the end, so that a new link does not wait for them. */
  workingFirst(id: string, addresses: string[]): string[] {
    const groups = this.#dialledTo(id);
    // An acceptor knows only where the peer's probes come from.
    const heard = this.#find(id, this.#accepted).flatMap((it) => it.answering());
    if (groups.length === 0 && heard.length === 0) return addresses;
    const rank = (address: string): number => {
      const key = networkKeyOf(parseAddress(address).target);
      return groups.some((it) => it.hasFailed(key)) ? 2 : heard.includes(key) ? 0 : 1;
    };
    return addresses.toSorted((a, b) => rank(a) - rank(b));
  }

  /** Closes all standby connections. */
  [Symbol.dispose](): void {
    this.#closed = true;
    for (const paths of [...this.#dialled.values(), ...this.#accepted.values()]) {
      paths[Symbol.dispose]();
    }
  }

  /** Opens standby connections for a dialled link, or keeps them open. */
  #protect(member: Tracked): void {
    const { host, config } = this.#context;
    if (this.#closed || !config.enabled) return;
    let paths = this.#dialled.get(member.groupKey);
    if (paths === undefined) {
      const { id } = member.link.peer;
      paths = new DialledPaths(this.#context, id, (change) => this.#changed(change));
      this.#dialled.set(member.groupKey, paths);
      this.#populate(paths, member);
    }
    paths.traffic(host.now());
  }

  #groupOf({ groupKey }: Tracked): DialledPaths | AcceptedPaths | undefined {
    return this.#dialled.get(groupKey) ?? this.#accepted.get(groupKey);
  }

  /** Returns the groups of a peer's links, those that this node has dialled first. */
  #groupsOf(id: string): (DialledPaths | AcceptedPaths)[] {
    return [...this.#dialledTo(id), ...this.#find(id, this.#accepted)];
  }

  #dialledTo(id: string): DialledPaths[] {
    return this.#find(id, this.#dialled);
  }

  #find<G>(id: string, groups: ReadonlyMap<string, G>): G[] {
    if (groups.size === 0) return [];
    const links = this.#context.peer(id)?.links ?? [];
    const keys = new Set(links.map((link) => this.#links.get(link)?.groupKey ?? ""));
    return [...keys].flatMap((key) => groups.get(key) ?? []);
  }

  #populate({ group }: DialledPaths | AcceptedPaths, { groupKey }: Tracked): void {
    for (const member of this.#links.values()) if (member.groupKey === groupKey) group.add(member);
  }

  /** Reads the first message of an inbound channel, and admits or refuses it. */
  readonly #divert = (carrier: SwitchableConnection, bytes: Uint8Array): Promise<void> => {
    const { promise, resolve } = Promise.withResolvers<void>();
    const channel = new Channel(carrier, {
      message: (message) => {
        const reason = this.#admit(channel, message);
        if (reason === undefined) resolve();
        else channel.refuse(reason);
      },
      closed: (reason) => {
        const { remoteAddress: address } = carrier.connection;
        this.#context.host.log.debug("An inbound path was not opened.", { address, reason });
        resolve();
      },
    });
    channel.receive(bytes);
    return promise;
  };

  #admit(channel: Channel, message: ChannelMessage): string | undefined {
    if (message.type !== "join") throw new RangeError("a path channel must start with join");
    const context = this.#context;
    const member = this.#closed ? undefined : this.#tokens.get(message.token);
    if (member === undefined) return "the link is unknown";
    const { connection } = channel.carrier;
    const refusal = mismatch(member.connection, connection) ??
      context.refusal(member.link.peer, message.proofs, connection);
    if (refusal !== undefined) return refusal;
    let open = 0;
    for (const { group } of this.#accepted.values()) open += group.channels.size;
    if (open >= context.maxChannels && !context.isReserved(member.link.peer.id)) {
      return "too many path channels (node.maxConnections)";
    }
    let paths = this.#accepted.get(member.groupKey);
    if (paths === undefined) {
      paths = new AcceptedPaths(context, (change) => this.#changed(change));
      this.#accepted.set(member.groupKey, paths);
      this.#populate(paths, member);
    }
    return paths.join(channel, message.ackBytes);
  }

  #changed(change: RouteChange): void {
    const { host } = this.#context;
    const { peer: node, from, to, cause, reason } = change;
    const peer = this.#context.peer(node);
    if (cause === "placement" || peer === undefined) return;
    const text = `${cause} ${networkKeyOf(to)}`;
    const last = this.#lastChange.get(peer);
    if (last?.text === text && host.now() - last.atMs < sameChangeMs) return;
    this.#lastChange.set(peer, { text, atMs: host.now() });
    this.routeChanges++;
    host.log.info("Route changed.", { node, from, to, cause, reason });
    host.emit(routeChanged, { ...change, cause });
  }
}
