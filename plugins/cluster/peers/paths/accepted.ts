/** The acceptor's side of the paths of one peer. It answers, and never dials or decides. */
import type { ChannelMessage, PathReport } from "@mycnet/protocols/resume";
import { hostOf, type PathInfo, type Timer } from "../../../../core/mod.ts";
import { mismatch } from "./admission.ts";
import type { Channel } from "./channel.ts";
import type { PathsContext } from "./context.ts";
import { LinkGroup, type RouteChange } from "./group.ts";
import { pathKeyOf } from "./networks.ts";

/** Channels per peer, besides one for each link that is moving. */
const maxChannels = 12;
/** A channel that is silent for this long is closed, in ms. */
const silenceMs = 15_000;
/** The padding of an echo on request: enough to fill a packet, even a jumbo frame. */
const echoPadding = 9000;
const reviewMs = 250;
/** A path whose channel is silent for this long is shown as failed, in ms. */
const reportLastsMs = 2500;
/** A channel that was last heard this long before another is not answering, in ms. */
const behindMs = 300;

/** Serves the path channels that a peer opens for the links that it has dialled. */
export class AcceptedPaths implements Disposable {
  readonly group: LinkGroup;
  readonly #context: PathsContext;
  readonly #changed: (change: RouteChange) => void;
  readonly #reports = new Map<Channel, PathReport>();
  #timer: Timer | undefined;

  constructor(context: PathsContext, changed: (change: RouteChange) => void) {
    this.#context = context;
    this.#changed = changed;
    this.group = new LinkGroup(context.host, context.config);
  }

  /** Takes over an admitted channel. Returns the reason if the limit on channels is reached. */
  join(channel: Channel, ackBytes: number): string | undefined {
    const { group } = this;
    const { host } = this.#context;
    if (group.channels.size >= maxChannels + group.links.size) return "too many path channels";
    channel.events = {
      message: (message) => this.#handle(channel, message),
      closed: (reason, invalid) => {
        const { remoteAddress: address } = channel.carrier.connection;
        if (invalid) host.log.warn("Closed a path after invalid input.", { address, reason });
        this.#reports.delete(channel);
        group.left(channel, false);
      },
    };
    group.joined(channel, ackBytes);
    channel.send({ type: "joined", ackBytes: group.wantedAckBytes });
    this.#timer ??= host.every(reviewMs, () => this.#review());
    return undefined;
  }

  /** The paths as the dialler last reported them. One that has gone silent shows as failed. */
  paths(): PathInfo[] {
    const nowMs = this.#context.host.now();
    // A redialled path replaces its old channel, which lingers until it times out.
    const newest = new Map([...this.#reports].map((entry) => {
      const { via, localAddress } = entry[0].carrier.connection;
      return [via ?? hostOf(localAddress), entry];
    }));
    return [...newest.values()].map(([channel, report]) => {
      const { transport, localAddress, remoteAddress, via } = channel.carrier.connection;
      const path = { transport, localAddress, remoteAddress, via, ...report };
      return nowMs - this.group.channels.get(channel)! < reportLastsMs
        ? path
        : { ...path, state: "failed", links: 0, reason: "no probes arrive on it" };
    });
  }

  /** Returns the keys of the paths on which the peer was heard most recently. */
  answering(): string[] {
    const { channels } = this.group;
    const latestMs = Math.max(...channels.values());
    return [...channels].filter(([, heardAtMs]) => latestMs - heardAtMs < behindMs)
      .map(([{ carrier }]) => pathKeyOf(carrier.connection));
  }

  [Symbol.dispose](): void {
    this.#timer?.[Symbol.dispose]();
    this.group.closeChannels("the links have closed");
  }

  #review(): void {
    const { group } = this;
    const nowMs = this.#context.host.now();
    for (const [channel, heardAtMs] of group.channels) {
      if (nowMs - heardAtMs >= silenceMs) channel.close("no probes arrive");
    }
    group.review();
    if (group.protecting) return;
    this.#timer?.[Symbol.dispose]();
    this.#timer = undefined;
  }

  #handle(channel: Channel, message: ChannelMessage): void {
    const { group } = this;
    group.heard(channel, message);
    if (message.type === "probe") {
      const counts = message.counts && group.counts();
      const padding = message.wantsPadding ? echoPadding : 0;
      channel.send({ type: "echo", id: message.id, counts, paused: group.paused() }, padding);
    } else if (message.type === "report") {
      const { state, roundTripMs, loss, bandwidth, links, reason } = message;
      if (channel.open) {
        this.#reports.set(channel, { state, roundTripMs, loss, bandwidth, links, reason });
      }
    } else if (message.type === "attach") this.#attach(channel, message);
  }

  #attach(channel: Channel, request: ChannelMessage & { type: "attach" }): void {
    const { token, cause, reason } = request;
    const member = this.group.links.get(token);
    if (member === undefined || !member.connection.resumable) {
      channel.send({ type: "end", token });
      return channel.refuse("the link has closed");
    }
    const { connection, link } = member;
    const { carrier } = channel;
    const reply = mismatch(connection, carrier.connection) ?? connection.stream.accept(request);
    if (typeof reply === "string") return channel.refuse(reply);
    channel.send({ type: "attached", ...reply });
    if (!channel.open) return connection.destroy();
    const from = connection.remoteAddress;
    this.#reports.delete(channel);
    this.group.left(channel, true);
    this.group.moved(connection);
    connection.attach(carrier, channel.release());
    this.#changed({ peer: link.peer.id, from, to: connection.remoteAddress, cause, reason });
  }
}
