/** The state that both ends keep for the links that one node has dialled to another. */
import type { ChannelMessage, MoveCause, ReceivedCounts } from "@mycnet/protocols/resume";
import type { Host } from "../../../../core/mod.ts";
import type { Link } from "../links/link.ts";
import type { Channel } from "./channel.ts";
import type { PathsConfig } from "./config.ts";
import type { ConnectionSupervisor, ResumableConnection } from "./resumable.ts";

/** Without a message on any channel for this long, or three checks, links stop waiting, in ms. */
const silenceMs = 1000;
/** How long a link waits for a new carrier after its own has closed, in ms. */
const detachedMs = 2000;
/** How long bytes are still kept without any channel, in ms: about as long as a silent link lasts. */
const outageMs = 15_000;
const minAckBytes = 16 * 1024;

/** A link whose two ends support resumption. */
export interface ResumableLink {
  readonly link: Link;
  readonly connection: ResumableConnection;
  /** Names the link on path channels: the random nonce of the acceptor's hello. */
  readonly token: string;
  /** True if the peer has configured its addresses, so that each is a network of its own. */
  readonly listed: boolean;
}

/** A move of a link to another path. */
export interface RouteChange {
  readonly peer: string;
  readonly from: string;
  readonly to: string;
  readonly cause: MoveCause;
  readonly reason: string;
}

/** Acknowledges received bytes over the path channels, and decides how long links wait. */
export class LinkGroup implements ConnectionSupervisor {
  /** The links by token. */
  readonly links: Map<string, ResumableLink> = new Map();
  protecting = false;
  answering = false;
  ackBytes = Infinity;
  readonly #host: Pick<Host, "now">;
  readonly #config: PathsConfig;
  /** When each channel was last heard. */
  readonly #channels = new Map<Channel, number>();
  readonly #detachedAtMs = new Map<ResumableConnection, number>();
  /** The count of received bytes with which the acceptor last moved each link. */
  readonly #movedAt = new WeakMap<ResumableConnection, number>();
  /** When a channel last became a carrier. Its replacement is then being dialled. */
  #convertedAtMs = -Infinity;
  /** When a channel was last closed other than by `closeChannels`. It may be dialled again. */
  #lostAtMs = -Infinity;
  /** Called when a link has lost its carrier, and waits for another. */
  onDetached: (() => void) | undefined;

  constructor(host: Pick<Host, "now">, config: PathsConfig) {
    this.#host = host;
    this.#config = config;
  }

  get bufferBytes(): number {
    return this.#config.bufferBytes;
  }

  /** The volume after which this end wants acknowledgements. */
  get wantedAckBytes(): number {
    return this.bufferBytes >> 2;
  }

  /** The open channels, with the time at which each was last heard. */
  get channels(): ReadonlyMap<Channel, number> {
    return this.#channels;
  }

  add(member: ResumableLink): void {
    this.links.set(member.token, member);
    member.connection.guardian = this;
  }

  /** Removes a link that is gone, and tells the peer not to wait for it. */
  delete({ token, connection }: ResumableLink): void {
    this.links.delete(token);
    this.#detachedAtMs.delete(connection);
    this.#broadcast({ type: "end", token });
  }

  /** Adds a channel. `ackBytes` is the volume after which the peer wants acknowledgements. */
  joined(channel: Channel, ackBytes: number): void {
    this.ackBytes = Math.max(minAckBytes, ackBytes);
    this.#channels.set(channel, this.#host.now());
    this.protecting = this.answering = true;
  }

  /** Removes a channel that has closed, or has become a link's carrier. */
  left(channel: Channel, converted: boolean): void {
    this.#channels.delete(channel);
    if (converted) this.#convertedAtMs = this.#host.now();
    else {
      this.#lostAtMs = this.#host.now();
      this.review();
    }
  }

  /** Handles the parts of a message that both ends treat alike. */
  heard(channel: Channel, message: ChannelMessage): void {
    if (this.#channels.has(channel)) this.#channels.set(channel, this.#host.now());
    this.answering = true;
    if (message.type === "end") {
      const connection = this.links.get(message.token)?.connection;
      if (connection !== undefined) connection.peerEnded = true;
      connection?.abandon();
    }
    if (message.type !== "probe" && message.type !== "echo" && message.type !== "ack") return;
    for (const [token, count] of Object.entries(message.counts ?? {})) {
      const connection = this.links.get(token)?.connection;
      if (connection === undefined) continue;
      if (!connection.stream.acknowledge(count)) {
        throw new RangeError("the peer acknowledged bytes that were never sent");
      }
      connection.delivered = Math.max(connection.delivered, count);
      if (message.type === "echo") {
        connection.isPeerPaused = message.paused.includes(token);
      }
      connection.pump();
    }
  }

  /** Returns the counts of received bytes, to be sent to the peer. */
  counts(): ReceivedCounts {
    const counts: Record<string, number> = {};
    for (const { token, connection } of this.links.values()) {
      counts[token] = connection.acknowledged = connection.stream.received;
    }
    return counts;
  }

  /** Returns the tokens of the links that are not reading. */
  paused(): string[] {
    const paused = [...this.links.values()].filter(({ connection }) => connection.paused);
    return paused.map(({ token }) => token);
  }

  acknowledge(): void {
    this.#broadcast({ type: "ack", counts: this.counts() });
  }

  /** Records that the acceptor has moved a link. The next bytes to arrive confirm the move. */
  moved(connection: ResumableConnection): void {
    this.#movedAt.set(connection, connection.stream.received);
  }

  lost(connection: ResumableConnection): boolean {
    if (this.#unconfirmed(connection)) this.#lostAtMs = this.#host.now();
    else if (!this.#reachable()) return false;
    this.#detachedAtMs.set(connection, this.#host.now());
    this.onDetached?.();
    return true;
  }

  /** Ends the waits that can no longer succeed. Call it regularly while there are channels. */
  review(): void {
    const nowMs = this.#host.now();
    this.answering = this.#reachable();
    this.protecting = this.answering || this.#channels.size > 0 ||
      nowMs - this.#lostAtMs < outageMs;
    for (const [connection, atMs] of this.#detachedAtMs) {
      const waitMs = this.#unconfirmed(connection) ? outageMs : this.answering ? detachedMs : 0;
      if (nowMs - atMs >= waitMs) connection.abandon();
      if (!connection.detached) this.#detachedAtMs.delete(connection);
    }
    if (this.answering) return;
    for (const { connection } of this.links.values()) connection.pump();
  }

  /** Closes all channels. The links stay on their carriers. */
  closeChannels(reason: string): void {
    this.#convertedAtMs = -Infinity;
    for (const channel of [...this.#channels.keys()]) channel.close(reason);
    this.ackBytes = Infinity;
    this.#lostAtMs = -Infinity;
    this.review();
  }

  /** A request can arrive after an outage, when the dialler has given it up and is redialling. */
  #unconfirmed(connection: ResumableConnection): boolean {
    return this.#movedAt.get(connection) === connection.stream.received;
  }

  #reachable(): boolean {
    const latestMs = Math.max(this.#convertedAtMs, ...this.#channels.values());
    return this.#host.now() - latestMs < Math.max(silenceMs, 3 * this.#config.checkInterval);
  }

  #broadcast(message: ChannelMessage): void {
    for (const channel of this.#channels.keys()) channel.send(message);
  }
}
