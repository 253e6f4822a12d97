/**
 * The sending side of acknowledged delivery, for one destination node.
 *
 * All channels use the node's ordered link while it is usable. Otherwise another link is found or
 * dialled, each channel announces its first sequence number, and unacknowledged messages are sent
 * first (protocols/delivery). While the link has no room, messages wait in their channels. One
 * timer serves all channels, and is set at most once per event loop turn.
 *
 * A failed dial fails the `high` messages that were never sent, and counts as an attempt for the
 * others. Guaranteed messages are retried indefinitely, with backoff.
 */
import { encodeNotices, type Notice } from "@mycnet/protocols/delivery";
import {
  backoffMs,
  codeOf,
  type Host,
  LazyTimer,
  MycnetError,
  type PeerLink,
  type Peers,
  type Timer,
} from "../../../../core/mod.ts";
import { asUnsent } from "../../../shared/calls/unsent.ts";
import { hasRoom } from "../../../shared/network/link_room.ts";
import { firstUnmarked } from "./client_broadcasts.ts";
import { expiredMs } from "./config.ts";
import type { DeadLetters } from "./dead_letters.ts";
import {
  type ChannelSetup,
  DurableChannel,
  fail,
  linkWindow,
  type OutgoingChannel,
  type OutgoingMessage,
  VolatileChannel,
} from "./outgoing_channel.ts";
import { FullNames } from "./full_names.ts";
import { isRejection, rejectionError } from "./rejections.ts";
import type { DeliveryStore } from "./store.ts";

interface OutgoingSetup extends ChannelSetup {
  readonly peers: Peers;
  /** Aborts when delivery stops. */
  readonly signal: AbortSignal;
  /** Returns the time, cached for one event loop turn. */
  turnMs(): number;
}

/** The outgoing channels to one node. */
export class OutgoingPeer implements Disposable {
  readonly fullNames: FullNames;
  readonly #setup: OutgoingSetup;
  readonly #epoch: bigint;
  /** Two entries per priority lane: the volatile channel, then the durable one. */
  readonly #channels: (OutgoingChannel | undefined)[] = new Array(8).fill(undefined);
  readonly #timer: LazyTimer;
  #link: PeerLink | undefined;
  /** Since when there has been no link, on the host's clock. */
  #unlinkedMs: number;
  #generation: number | undefined;
  #turnScheduled = false;
  #pumpDue = false;
  /** The link on which each channel waits for room. */
  readonly #awaitingRoom = new Map<OutgoingChannel, PeerLink>();
  #dialling = false;
  #failures = 0;
  #redial: Timer | undefined;
  #closed = false;
  #warnedUnable = false;
  readonly #turnEnds = () => this.#endTurn();

  constructor(setup: OutgoingSetup) {
    this.#setup = setup;
    const { host } = setup;
    this.#epoch = new DataView(host.randomBytes(8).buffer).getBigUint64(0);
    this.#unlinkedMs = host.now();
    this.fullNames = new FullNames(host);
    this.#timer = new LazyTimer(host, () => this.#tick());
  }

  /** The channels that have been created. */
  get channels(): readonly OutgoingChannel[] {
    return this.#channels.filter((channel) => channel !== undefined);
  }

  /** True while there are no messages and no dial is in progress or scheduled. */
  get idle(): boolean {
    return !this.#dialling && this.#redial === undefined && !this.#holdsAny();
  }

  /** Returns the channel for `high` messages of a priority lane. */
  volatile(index: number): VolatileChannel {
    const channel = this.#channels[index * 2];
    if (channel !== undefined) return channel as VolatileChannel;
    return this.#add(new VolatileChannel(this.#setup, index, this.#epoch), index * 2);
  }

  /** Returns the channel for guaranteed messages of a priority lane. */
  durable(index: number, store: DeliveryStore, first?: number, next?: number): DurableChannel {
    const channel = this.#channels[index * 2 + 1];
    if (channel !== undefined) return channel as DurableChannel;
    const end = next ?? store.next(this.#setup.node, index);
    return this.#add(
      new DurableChannel(this.#setup, store, index, first ?? end, end),
      index * 2 + 1,
    );
  }

  /** Sends a channel's new messages, or dials if there is no link. */
  send(channel: OutgoingChannel): void {
    const link = this.#usable();
    if (link === undefined) this.#dial();
    else this.#pumpChannel(channel, link);
    this.#schedule();
  }

  /** Sends pending messages at the end of this event loop turn. */
  sendSoon(): void {
    this.#pumpDue = true;
    this.#schedule();
  }

  linkUp(): void {
    if (this.#holdsAny()) this.sendSoon();
  }

  /** Gossip says that the node is back, so a redial does not wait for the backoff. */
  peerRecovered(): void {
    this.#failures = 0;
    this.#redial?.[Symbol.dispose]();
    this.#redial = undefined;
    if (this.#holdsAny()) this.sendSoon();
  }

  linkDown(link: PeerLink): void {
    if (link !== this.#link) return;
    this.#unlink();
    if (this.#holdsAny()) this.sendSoon();
  }

  /** Handles an acknowledgement or a rejection from the node. */
  handleNotice(link: PeerLink, { kind, space, epoch, sequence }: Notice, index: number): void {
    if (kind === "room") return this.fullNames.clear();
    const channel = this.#channels[index * 2 + (space === "durable" ? 1 : 0)];
    if (channel === undefined || channel.epoch !== epoch) {
      this.#setup.counters.refused++;
      return;
    }
    if (kind === "ack") {
      this.#failures = 0;
      channel.acknowledged(sequence, this.#setup.turnMs(), link === this.#link);
      this.sendSoon();
    } else if (kind === "dropped" && link === this.#link) {
      channel.window.handleDrop(sequence, this.#setup.turnMs());
      this.#schedule();
    } else if (kind === "resend" && link === this.#link) {
      channel.window.handleResend(sequence);
      this.sendSoon();
    } else if (channel instanceof VolatileChannel) {
      if (kind === "admitted") channel.admitted(sequence);
      else if (isRejection(kind)) channel.rejected(sequence, kind);
    } else if (kind === "full") {
      const message = channel.window.sent(sequence);
      if (message !== undefined) this.fullNames.add(link, message);
    } else if (kind === "refused") {
      if (channel instanceof DurableChannel) channel.waiters.refused(sequence);
      this.#refused();
    } else if (kind === "unable" && !this.#warnedUnable) {
      this.#warnedUnable = true;
      this.#setup.host.log.warn(
        "Receiver has no disk storage and cannot accept guaranteed messages; keeping them " +
          "queued",
        { node: this.#setup.node },
      );
    }
  }

  /** Reports a guaranteed message that the receiver's policy denied. It is a dead letter there. */
  #refused(): void {
    const { node, counters, host } = this.#setup;
    counters.undelivered++;
    host.log.error("A guaranteed message was refused by its receiver.", {
      node,
      reason: "the receiver's policy does not allow this node to send messages of that class",
      remedy: `Allow it in plugins.policy.allow on node "${node}", and run ` +
        "`mycnet outbox retry all` there.",
    });
  }

  /** Dead-letters guaranteed messages that waited too long for a link. */
  expire(dead: DeadLetters): void {
    if (this.#link !== undefined) return;
    for (const channel of this.channels) {
      if (channel instanceof DurableChannel) channel.expire(dead);
    }
  }

  /** How long there has been no link, in ms. */
  get unlinkedForMs(): number {
    return this.#link === undefined ? this.#setup.host.now() - this.#unlinkedMs : 0;
  }

  /** True while messages wait for a link. */
  get awaitsLink(): boolean {
    return this.#link === undefined && this.#holdsAny();
  }

  /** Drops the marked broadcasts, up to the first message that is not one. Returns their number. */
  dropBroadcasts(store: DeliveryStore): number {
    const { node, counters } = this.#setup;
    let count = 0;
    for (const channel of this.channels) {
      if (!(channel instanceof DurableChannel) || channel.size === 0) continue;
      count += channel.drop(firstUnmarked(store, node, channel.index, channel.window.base));
    }
    counters.expired += count;
    return count;
  }

  /** See `HandlingWaiters.abandon`. */
  abandonWaiters(): void {
    for (const channel of this.channels) {
      if (channel instanceof DurableChannel) channel.waiters.abandon();
    }
  }

  /**
   * Deletes the pending guaranteed messages and returns their number. A message that was already
   * transmitted may still arrive.
   */
  drop(): number {
    let count = 0;
    for (const channel of this.channels) {
      if (channel instanceof DurableChannel) count += channel.drop();
    }
    return count;
  }

  /** When the oldest guaranteed message was queued, in wall-clock ms. Infinity if there is none. */
  get since(): number {
    let since = Infinity;
    for (const channel of this.#channels) {
      if (channel instanceof DurableChannel) since = Math.min(since, channel.since ?? Infinity);
    }
    return since;
  }

  /** Fails the messages that are not guaranteed. */
  close(error: MycnetError): void {
    this.#closed = true;
    for (const channel of this.channels) channel.close(error);
    this[Symbol.dispose]();
  }

  [Symbol.dispose](): void {
    this.#closed = true;
    this.#timer[Symbol.dispose]();
    this.#redial?.[Symbol.dispose]();
  }

  #add<L extends OutgoingChannel>(channel: L, at: number): L {
    this.#channels[at] = channel;
    if (this.#link !== undefined) linkWindow(channel, this.#setup.turnMs());
    return channel;
  }

  #holdsAny(): boolean {
    return this.#channels.some((channel) => channel !== undefined && channel.size > 0);
  }

  /** Returns the current link, and switches to another one if it is unusable. */
  #usable(dialled?: PeerLink): PeerLink | undefined {
    const link = this.#link;
    if (link?.usable) return link;
    const other = this.#setup.peers.link(this.#setup.node) ?? dialled;
    // A slow link may miss pings and recover. It still carries what was sent, so nothing is resent.
    if (other === undefined || !other.usable) return undefined;
    const { generation } = other.peer;
    const restarted = this.#generation !== undefined && this.#generation !== generation;
    this.#generation = generation;
    this.#link = other;
    for (const channel of this.channels) {
      if (restarted && channel instanceof VolatileChannel) channel.window.restarted();
      linkWindow(channel, this.#setup.turnMs());
      channel.refill();
    }
    this.#pumpDue = true;
    this.#schedule();
    return other;
  }

  #unlink(): void {
    if (this.#link === undefined) return;
    this.#link = undefined;
    this.#unlinkedMs = this.#setup.host.now();
    for (const channel of this.channels) channel.window.unlinked();
  }

  #pump(): void {
    this.#pumpDue = false;
    if (this.#closed || !this.#holdsAny()) return;
    const link = this.#usable();
    if (link === undefined) {
      this.#dial();
      return;
    }
    this.#announce(link);
    for (const channel of this.#channels) {
      if (channel !== undefined) this.#pumpChannel(channel, link);
    }
  }

  #pumpChannel(channel: OutgoingChannel, link: PeerLink): void {
    const { window } = channel;
    if (window.announceDue && window.size > 0) this.#announce(link);
    const nowMs = this.#setup.turnMs();
    while (hasRoom(link, channel.priority)) {
      const message = window.poll(nowMs);
      if (message === undefined) return;
      if (!this.#transmit(link, channel, message)) return;
    }
    if (window.size > 0) this.#awaitRoom(link, channel);
  }

  /** Returns false if the link accepts no more messages. */
  #transmit(
    link: PeerLink,
    channel: OutgoingChannel,
    message: OutgoingMessage,
  ): boolean {
    const { window, space, priority } = channel;
    const { sequence } = window;
    const redelivered = window.mayBeDuplicate || message.redelivered;
    const { type, body } = message;
    const { route, metadata, trace, affinityKey, fencingEpoch } = message.fields;
    const deadlineMs = timeLeft(message, this.#setup.host);
    if (deadlineMs === expiredMs && space === "volatile" && !window.redelivered) {
      window.unpoll(true);
      fail(message, rejectionError(this.#setup.node, "expired"), this.#setup.counters);
      return true;
    }
    try {
      link.send(
        type,
        {
          priority,
          route,
          metadata,
          trace,
          affinityKey,
          fencingEpoch,
          deadlineMs,
          sequence,
          durable: space === "durable",
          redelivered,
        },
        body,
        space === "durable",
      );
    } catch (error) {
      const code = codeOf(error);
      if (code === "overloaded" || code === "unavailable") {
        window.unpoll(false);
        if (code === "overloaded") this.#awaitRoom(link, channel);
        else this.#unlink();
        return false;
      }
      // The peer does not accept such a message on any link.
      if (space === "volatile" && window.unpoll(true)) {
        fail(message, error as MycnetError, this.#setup.counters);
      } else window.handleDrop(sequence, this.#setup.turnMs());
      return true;
    }
    if (window.redelivered) this.#setup.counters.retransmitted++;
    return true;
  }

  /** Sends the announcements and probes that are due. */
  #announce(link: PeerLink): void {
    const notices: Notice[] = [];
    for (const channel of this.#channels) {
      if (channel === undefined || channel.window.size === 0) continue;
      const { space, priority, epoch, window } = channel;
      if (!window.announceDue && !window.probeDue) continue;
      const kind = window.announceDue ? "announce" : "probe";
      notices.push({ kind, space, lane: priority, epoch, sequence: window.base });
      if (kind === "announce" && window.finalEnd > window.base) {
        notices.push({ kind: "final", space, lane: priority, epoch, sequence: window.finalEnd });
      }
      window.probeDue = false;
      window.announced(this.#setup.turnMs());
    }
    if (notices.length > 0) link.ack(encodeNotices(notices));
  }

  #awaitRoom(link: PeerLink, channel: OutgoingChannel): void {
    if (this.#awaitingRoom.get(channel) === link) return;
    this.#awaitingRoom.set(channel, link);
    const done = () => {
      if (this.#awaitingRoom.get(channel) === link) this.#awaitingRoom.delete(channel);
      this.sendSoon();
    };
    link.writable(this.#setup.signal, 0, channel.priority).then(done, done);
  }

  #dial(): void {
    if (this.#dialling || this.#redial !== undefined || this.#closed) return;
    this.#dialling = true;
    const { peers, node, signal } = this.#setup;
    peers.connect(node, { signal }).then((link) => {
      this.#dialling = false;
      this.#usable(link);
      this.sendSoon();
    }, (error) => {
      this.#dialling = false;
      if (!this.#closed) this.#dialFailed(error);
    });
  }

  #dialFailed(error: unknown): void {
    const { host, config, peers, node } = this.#setup;
    if (peers.link(node) !== undefined) {
      this.sendSoon();
      return;
    }
    this.#unlink();
    const failure = codeOf(error) === undefined
      ? new MycnetError("unreachable", `node "${node}" cannot be reached`, { cause: error })
      : error as MycnetError;
    for (const channel of this.channels) {
      if (!(channel instanceof VolatileChannel)) continue;
      channel.failUnsent(asUnsent(failure));
      channel.window.missed();
    }
    if (!this.#holdsAny()) return;
    const { ackTimeout, maxBackoff } = config;
    const backoff = { initial: ackTimeout, cap: maxBackoff, least: 0.5 };
    this.#redial = host.after(backoffMs(backoff, this.#failures++, host.random()), () => {
      this.#redial = undefined;
      this.#pump();
      this.#schedule();
    });
  }

  #tick(): void {
    const nowMs = this.#setup.turnMs();
    for (const channel of this.channels) {
      const link = this.#link;
      if (link !== undefined && !hasRoom(link, channel.priority)) channel.window.postpone(nowMs);
      else channel.window.handleTimer(nowMs);
      channel.refill();
    }
    this.#pump();
    this.#schedule();
  }

  #schedule(): void {
    if (this.#turnScheduled) return;
    this.#turnScheduled = true;
    queueMicrotask(this.#turnEnds);
  }

  #endTurn(): void {
    this.#turnScheduled = false;
    if (this.#closed) return;
    if (this.#pumpDue) this.#pump();
    for (const channel of this.#channels) {
      if (channel !== undefined) this.#timer.by(channel.nextTimerMs);
    }
  }
}

/** The largest deadline that a frame can carry. */
const maxDeadlineMs = 2 ** 32 - 1;

/**
 * Returns the remaining lifetime for the frame's deadline field. An expired message that has a
 * sequence number is still sent.
 */
function timeLeft({ endMs }: OutgoingMessage, host: Host): number | undefined {
  if (endMs === undefined) return undefined;
  return Math.min(maxDeadlineMs, Math.max(expiredMs, Math.floor(endMs - host.now())));
}
