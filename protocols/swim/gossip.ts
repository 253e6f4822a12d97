/** Outgoing packets with piggybacked broadcasts, and the gossip and push/pull timers. */
import { crc32 } from "../crc32.ts";
import { pushPullMs, retransmitLimit } from "./config.ts";
import type { Context } from "./context.ts";
import { stateOf } from "./table.ts";
import {
  compoundOverhead,
  compress,
  crcOverhead,
  maxCompound,
  seal,
  sealOverhead,
  writeCompound,
} from "./wire/envelope.ts";
import { messageType } from "./wire/messages.ts";
import type { MsgpackWriter } from "./wire/msgpack.ts";

/** From this protocol version on a member understands checksums. */
const crcFromVersion = 5;

/**
 * Assembles and sends packets: a message, piggybacked broadcasts, and the envelope.
 *
 * A packet to a member carries as many broadcasts as fit (SWIM section 4.1), SWIM's own before the
 * delegate's. Non-members get only the bare message, which prevents traffic amplification.
 */
export class PacketSender {
  readonly #c: Context;
  /** For the caller to write a message into before `send`. */
  readonly message: MsgpackWriter;
  readonly #packet: MsgpackWriter;
  readonly #parts: Uint8Array[];

  constructor(context: Context) {
    this.#c = context;
    const { message, packet, parts } = context.store.bench;
    this.message = message;
    this.#packet = packet;
    this.#parts = parts;
  }

  /** True if any broadcasts are queued. */
  get pending(): boolean {
    return this.#c.queue.size > 0 || this.#c.delegate.hasBroadcasts?.() === true;
  }

  /** Sends `message`, an optional second message and piggybacked broadcasts to a member. */
  send(to: string, pmax: number, second?: Uint8Array): void {
    const parts = this.#parts;
    parts.length = 0;
    parts.push(this.message.view());
    if (second !== undefined) parts.push(second);
    let used = 0;
    for (const part of parts) used += part.length + compoundOverhead;
    this.#fill(used);
    this.#transmit(to, pmax);
  }

  /** Sends `message` without broadcasts. */
  sendBare(to: string): void {
    this.#parts.length = 0;
    this.#parts.push(this.message.view());
    this.#transmit(to, 0);
  }

  /** Sends only broadcasts to a member. Returns false if there were none. */
  gossip(to: string, pmax: number): boolean {
    this.#parts.length = 0;
    this.#fill(0);
    if (this.#parts.length === 0) return false;
    this.#transmit(to, pmax);
    return true;
  }

  /** The maximum size of a single message, in bytes. */
  get room(): number {
    return this.#budget;
  }

  get #budget(): number {
    const { config, keyring, sealVersion } = this.#c;
    const sealed = keyring === undefined ? 0 : sealOverhead(sealVersion);
    return config.packetBytes - compoundOverhead - crcOverhead - sealed;
  }

  #fill(used: number): void {
    const { queue, config, table, counters, delegate } = this.#c;
    const parts = this.#parts;
    const before = parts.length;
    let free = this.#budget - used;
    if (queue.size > 0 && free > 0) {
      const limit = retransmitLimit(config.retransmitMult, table.size);
      free -= queue.take(free, compoundOverhead, limit, parts, maxCompound - before);
    }
    // Each user message needs one more byte, for its type.
    const overhead = compoundOverhead + 1;
    if (free > overhead && delegate.getBroadcasts !== undefined && parts.length < maxCompound) {
      for (const message of delegate.getBroadcasts(overhead, free)) {
        free -= message.length + overhead;
        if (free < 0 || parts.length >= maxCompound) break;
        const wrapped = new Uint8Array(1 + message.length);
        wrapped[0] = messageType.user;
        wrapped.set(message, 1);
        parts.push(wrapped);
      }
    }
    counters.gossipMessagesSent += parts.length - before;
  }

  #transmit(to: string, pmax: number): void {
    const { config, keyring, counters, handler, status } = this.#c;
    if (status === "stopped") return;
    const parts = this.#parts;
    const packet = this.#packet.reset();
    const checked = config.checksums && pmax >= crcFromVersion;
    const start = checked ? crcOverhead : 0;
    packet.at = start;
    if (parts.length === 1) packet.put(parts[0]!);
    else writeCompound(packet, parts);
    if (config.compressPackets) {
      const packed = compress(packet.bytes.subarray(start, packet.at));
      if (packed.length < packet.at - start) {
        packet.at = start;
        packet.put(packed);
      }
    }
    if (checked) {
      const end = packet.at;
      const sum = crc32(packet.bytes, start, end);
      packet.at = 0;
      packet.byte(messageType.crc).u32(sum);
      packet.at = end;
    }
    const plain = packet.view();
    const bytes = keyring === undefined || config.sendPlaintext
      ? plain
      : seal(keyring, this.#c.sealVersion, plain);
    counters.packetsSent++;
    counters.bytesSent += bytes.length;
    handler.packet(to, bytes);
  }
}

/** After a pause of this many probe intervals, other members may have declared this node dead. */
const missedAfterProbes = 2;
/** Probe intervals between the push/pulls of a node that knows only some members. */
const partialViewProbes = 3;
/** Rounds are this many times the event loop lag apart, and at most one probe interval. */
const gapPerLag = 20;

/**
 * Schedules gossip rounds while broadcasts are queued, and periodic push/pulls.
 *
 * Probes carry broadcasts, but a member sends only one probe per period. As in memberlist, gossip
 * rounds add packets of broadcasts to a few random members. Without broadcasts there are no rounds
 * and no timer. The phase is kept, so that members that learn of something at the same moment do
 * not all send at the same moment. A push/pull compares the full state with one member, which
 * repairs whatever gossip lost, including after a partition.
 *
 * A member that is short of CPU skips rounds. Its broadcasts then share fewer, fuller packets.
 */
export class Gossip {
  readonly #c: Context;
  readonly #sender: PacketSender;
  readonly #sync: (address: string) => void;
  readonly #picked: number[] = [];
  readonly #phaseMs: number;
  /** The time of the next round; Infinity if no broadcasts are queued. */
  #gossipMs = Infinity;
  #lastRoundMs = -Infinity;
  #pushPullMs: number;
  #lastPushPullMs = -Infinity;
  #spread = false;

  /** @param sync starts a push/pull. */
  constructor(
    context: Context,
    sender: PacketSender,
    sync: (address: string) => void,
    nowMs: number,
  ) {
    this.#c = context;
    this.#sender = sender;
    this.#sync = sync;
    const { gossipIntervalMs, pushPullIntervalMs } = context.config;
    this.#phaseMs = nowMs + context.random() * gossipIntervalMs;
    this.#pushPullMs = pushPullIntervalMs > 0
      ? nowMs + context.random() * pushPullIntervalMs
      : Infinity;
  }

  /** When to call `timer`. */
  get nextMs(): number {
    return Math.min(this.#gossipMs, this.#pushPullMs);
  }

  /** Schedules the next round. Call it after anything that may have queued a broadcast. */
  arm(): void {
    if (this.#c.missedNews) {
      this.#c.missedNews = false;
      if (this.#pushPullMs !== Infinity) this.#pushPullMs = this.#c.nowMs;
    }
    if (this.#c.isViewPartial && this.#c.table.size > 1 && this.#pushPullMs !== Infinity) {
      const pauseMs = this.#c.slowdown() * partialViewProbes * this.#c.config.probeIntervalMs;
      const retryMs = this.#lastPushPullMs + pauseMs;
      this.#pushPullMs = Math.min(this.#pushPullMs, Math.max(this.#c.nowMs, retryMs));
    }
    if (this.#gossipMs !== Infinity || !this.#sender.pending) return;
    const { config: { gossipIntervalMs, probeIntervalMs }, nowMs, lagMs, backsOff } = this.#c;
    const gapMs = backsOff ? Math.min(gapPerLag * lagMs, probeIntervalMs) : 0;
    const afterMs = Math.max(nowMs, this.#lastRoundMs + gapMs - gossipIntervalMs);
    const rounds = Math.floor((afterMs - this.#phaseMs) / gossipIntervalMs) + 1;
    this.#gossipMs = this.#phaseMs + rounds * gossipIntervalMs;
  }

  /** Runs a round or a push/pull if one is due. Safe to call at any time. */
  timer(): void {
    const { nowMs } = this.#c;
    if (nowMs >= this.#gossipMs) {
      this.#gossipMs = Infinity;
      this.#lastRoundMs = nowMs;
      this.#round();
    }
    if (nowMs >= this.#pushPullMs) this.#exchange();
  }

  /** Handles a pause of `ms`. After a long pause, a push/pull fetches what was missed. */
  paused(ms: number): void {
    const { nowMs, config } = this.#c;
    if (this.#gossipMs !== Infinity) this.#gossipMs = nowMs;
    if (this.#pushPullMs === Infinity) return;
    const longMs = this.#c.slowdown() * missedAfterProbes * config.probeIntervalMs;
    if (ms >= longMs) this.#pushPullMs = nowMs;
    else this.#pushPullMs += ms;
  }

  #round(): void {
    const { table, config, selfId, nowMs } = this.#c;
    const count = table.pick(config.gossipNodes, (id) => {
      if (id === selfId) return false;
      const state = table.state(id);
      if (state <= stateOf.suspect) return true;
      // Dead members still get gossip for a while, so that they can refute their death.
      return state === stateOf.dead &&
        nowMs - (table.sinceMs(id) ?? nowMs) <= config.gossipToTheDeadMs;
    }, this.#picked);
    for (let i = 0; i < count; i++) {
      const { address, versions } = table.card(this.#picked[i]!);
      if (!this.#sender.gossip(address, versions[1])) return;
    }
  }

  #exchange(): void {
    const { table, config, selfId, nowMs, status, random } = this.#c;
    const intervalMs = pushPullMs(config.pushPullIntervalMs, table.size);
    this.#lastPushPullMs = nowMs;
    if (!this.#spread && !this.#c.isViewPartial) {
      // The first push/pull was staggered over the unscaled interval. In a large cluster, stagger
      // it over the scaled one.
      this.#spread = true;
      this.#pushPullMs = nowMs + random() * (intervalMs - config.pushPullIntervalMs);
      if (this.#pushPullMs > nowMs) return;
    }
    this.#pushPullMs = nowMs + intervalMs;
    if (status !== "active") return;
    const found = table.pick(
      1,
      (id) => id !== selfId && table.state(id) === stateOf.alive,
      this.#picked,
    );
    if (found === 1) this.#sync(table.card(this.#picked[0]!).address);
  }
}
