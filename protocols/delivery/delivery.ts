/**
 * Acknowledged, ordered and deduplicated delivery of messages over links that can fail.
 *
 * The file has three parts: the control notices, the receiving side and the sending side.
 */
import type { Priority } from "../frame/prefix.ts";

// Notices: the payload of `link.ack`.
//
// A payload is 1 to 60 notices of 17 bytes, big-endian:
//
// ```text
// 0      kind in the high four bits; then a zero; the space (0 volatile, 1 durable);
//        the lane in the low two bits (0 critical, 1 high, 2 normal, 3 low)
// 1..8   epoch of the sequence numbers, chosen by the sender of the messages
// 9..16  a sequence number, at most 2^53-1
// ```
//
// The sender of messages sends `announce`, `probe` and `final`, and the receiver the other kinds:
//
// - `announce` (0) precedes the first message on each link. It sets the epoch, and says that no
//   lower sequence number will be sent.
// - `ack` (1): all lower sequence numbers are processed.
// - `unhandled` (2): this message was accepted, but its name has no handler.
// - `unable` (3): the receiver has no storage and accepts no durable messages. For a volatile
//   message: its fencing token could not be checked.
// - `refused` (4): the receiver's policy rejects this message.
// - `invalid` (5): the receiver's schema or handler rejects this message permanently.
// - `probe` (6): like `announce`, but the sender resends nothing. It asks for the acknowledgement,
//   and for `dropped` if that applies.
// - `dropped` (7): the receiver has discarded this message and all later ones.
// - `stale` (8): this message has a stale fencing token.
// - `expired` (9): this message arrived after its deadline.
// - `full` (10): this message's name has no handler, and has filled its share of the disk.
// - `room` (11): a name that was `full` has room again. The other fields are unused.
// - `final` (12) follows an `announce`: the lower sequence numbers are sent for the last time.
// - `busy` (13): the receiver had no room at this message's last attempt, and skips it.
// - `admitted` (14): this volatile message's fencing token is valid. It may follow the `ack`.
// - `resend` (15): like `dropped`, because a stalled link may have held this message beyond its
//   deadline. The sender repeats it at once, with the time that is really left.
//
// All 16 kinds are taken, so a further one needs the zero bit, and may be sent only to a release
// that knows it.

/** The type of a delivery notice. */
export type NoticeKind =
  | "announce"
  | "ack"
  | "unhandled"
  | "unable"
  | "refused"
  | "invalid"
  | "probe"
  | "dropped"
  | "stale"
  | "expired"
  | "full"
  | "room"
  | "final"
  | "busy"
  | "admitted"
  | "resend";

/** The lifetime of sequence numbers: the sender's process (`volatile`) or its disk (`durable`). */
export type SequenceSpace = "volatile" | "durable";

/** A control message about one channel, that is, one priority in one direction. */
export interface Notice {
  /** The notice type. */
  readonly kind: NoticeKind;
  /** The sender's sequence space. */
  readonly space: SequenceSpace;
  /** The channel's priority. */
  readonly lane: Priority;
  /** A random 64-bit value that the sender generates whenever it restarts its sequence numbers. */
  readonly epoch: bigint;
  /** The sequence number, 0 to 2^53-1. */
  readonly sequence: number;
}

/** Bytes of one notice. */
export const noticeBytes = 17;
/** The maximum number of notices in one payload. */
export const maxNotices = 60;
/** The lanes in the order of their numbers on the wire, the most urgent first. */
export const lanes: readonly Priority[] = ["critical", "high", "normal", "low"];

const kinds: readonly NoticeKind[] = [
  "announce",
  "ack",
  "unhandled",
  "unable",
  "refused",
  "invalid",
  "probe",
  "dropped",
  "stale",
  "expired",
  "full",
  "room",
  "final",
  "busy",
  "admitted",
  "resend",
];
const durableBit = 0x04;
const reservedBit = 0x08;

/**
 * Encodes notices.
 * @throws {RangeError} for an empty list, more than {@linkcode maxNotices}, or a number out of
 * range.
 */
export function encodeNotices(notices: readonly Notice[]): Uint8Array<ArrayBuffer> {
  if (notices.length === 0 || notices.length > maxNotices) {
    throw new RangeError(`${notices.length} notices; 1 to ${maxNotices} are expected`);
  }
  const bytes = new Uint8Array(notices.length * noticeBytes);
  const view = new DataView(bytes.buffer);
  notices.forEach(({ kind, space, lane, epoch, sequence }, index) => {
    if (!Number.isSafeInteger(sequence) || sequence < 0) {
      throw new RangeError(`sequence ${sequence} is not 0 to 2^53-1`);
    }
    const at = index * noticeBytes;
    bytes[at] = kinds.indexOf(kind) << 4 | (space === "durable" ? durableBit : 0) |
      lanes.indexOf(lane);
    view.setBigUint64(at + 1, epoch);
    view.setBigUint64(at + 9, BigInt(sequence));
  });
  return bytes;
}

/** Decodes notices. Returns undefined for a malformed payload. */
export function decodeNotices(bytes: Uint8Array): Notice[] | undefined {
  const count = bytes.length / noticeBytes;
  if (!Number.isInteger(count) || count === 0 || count > maxNotices) return undefined;
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const notices: Notice[] = [];
  for (let at = 0; at < bytes.length; at += noticeBytes) {
    const head = bytes[at];
    const sequence = Number(view.getBigUint64(at + 9));
    if ((head & reservedBit) !== 0 || !Number.isSafeInteger(sequence)) return undefined;
    notices.push({
      kind: kinds[head >> 4],
      space: (head & durableBit) === 0 ? "volatile" : "durable",
      lane: lanes[head & 3],
      epoch: view.getBigUint64(at + 1),
      sequence,
    });
  }
  return notices;
}

// The receiving side.
//
// A channel accepts only the next sequence number. A lower one is a duplicate, which is counted and
// acknowledged again but not delivered. A higher one follows a gap and is rejected, so that the
// sender retransmits. A channel's state is therefore two numbers, and it delivers in order.
//
// Volatile channels live in {@linkcode Senders}, with one entry per sender and LRU eviction. A new
// epoch from the same or a newer generation resets the sender's channels.

/** Whether a sequence number is the next expected one, a duplicate, or past a gap. */
export type Judgement = "next" | "seen" | "gap";

/** The receiving side of a channel, which orders and deduplicates messages. */
export class ReceiveChannel {
  #expected: number;
  #done: number;

  /**
   * Creates a channel.
   * @param first the first expected sequence number.
   */
  constructor(first: number) {
    this.#expected = this.#done = first;
  }

  /** The next expected sequence number. */
  get expected(): number {
    return this.#expected;
  }

  /** The cumulative acknowledgement: all lower sequence numbers are processed. */
  get done(): number {
    return this.#done;
  }

  /** Handles the sender's announcement that it will send nothing below `base`. */
  announced(base: number): void {
    if (base <= this.#expected) return;
    this.#expected = this.#done = base;
  }

  /** Classifies an incoming sequence number. */
  judge(sequence: number): Judgement {
    if (sequence === this.#expected) return "next";
    return sequence < this.#expected ? "seen" : "gap";
  }

  /** Accepts the next message for processing. */
  take(): void {
    this.#expected++;
  }

  /** Marks the oldest unfinished message as processed. */
  finish(): void {
    if (this.#done < this.#expected) this.#done++;
  }

  /** Expects redelivery of the messages from `first` on. Default: all unfinished messages. */
  forget(first: number = this.#done): void {
    this.#expected = first;
  }
}

/** The channels of one sender in one epoch. */
export interface SenderChannels {
  /** The sender's generation. */
  readonly generation: number;
  /** The epoch of its sequence numbers. */
  readonly epoch: bigint;
  /** The channels, indexed by lane number. */
  readonly channels: (ReceiveChannel | undefined)[];
  /** True once evicted or superseded. Its messages in flight are then rejected. */
  retired: boolean;
}

/** The maximum number of senders examined for one eviction. */
const maxEvictionScan = 64;

/** The volatile channels of all senders. */
export class Senders {
  /** Returns how many senders are remembered. */
  max: () => number;
  readonly #byId = new Map<string, SenderChannels>();

  /**
   * Creates an empty table.
   * @param max the number of senders to keep, or a function called on each use. Senders in use may
   * exceed it.
   * @param inUse whether a sender can send now, which protects it from eviction.
   */
  constructor(max: number | (() => number), public inUse: (id: string) => boolean) {
    this.max = typeof max === "number" ? () => max : max;
  }

  /** The number of tracked senders. */
  get size(): number {
    return this.#byId.size;
  }

  /**
   * Handles a sender's announcement of a channel's first sequence number.
   * @returns the sender's channels, or undefined for an older generation, whose messages are
   * rejected.
   */
  announced(
    id: string,
    generation: number,
    epoch: bigint,
    lane: number,
    base: number,
  ): SenderChannels | undefined {
    let known = this.#byId.get(id);
    if (known !== undefined && generation < known.generation) return undefined;
    if (known === undefined || known.epoch !== epoch || known.generation !== generation) {
      if (known !== undefined) known.retired = true;
      known = { generation, epoch, channels: [], retired: false };
    }
    this.#byId.delete(id);
    this.#byId.set(id, known);
    if (this.#byId.size > this.max()) this.#forgetOne();
    const found = known.channels[lane];
    if (found === undefined) known.channels[lane] = new ReceiveChannel(base);
    else found.announced(base);
    return known;
  }

  /**
   * Evicts the oldest sender that is not in use. The search is bounded, since there may be one
   * sender per link.
   */
  #forgetOne(): void {
    let looked = 0;
    for (const [id, known] of this.#byId) {
      if (!this.inUse(id)) {
        known.retired = true;
        this.#byId.delete(id);
        return;
      }
      if (++looked === maxEvictionScan) return;
    }
  }
}

// The sending side of one channel: the messages of one priority to one node.
//
// A link delivers the messages of a priority in order, or fails. So the protocol is go-back-N with
// cumulative acknowledgements, as in HDLC and early TCP (RFC 1122 4.2.2.20 allows it).
//
// ```text
// base               cursor          next            end
//  | sent, but not    | to be sent    | never sent    |
//  | acknowledged     | again         |               |
// ```
//
// A message gets its sequence number when it is first sent, so one that cannot be sent leaves no
// gap. When the link changes, the cursor returns to the base. The sender announces the base
// (`announceDue`), the receiver acknowledges what it has, and the rest is retransmitted before new
// messages.
//
// A live link loses nothing, so a late acknowledgement means a slow link or a slow handler, and a
// retransmission would only add to the delay. After a timeout of max(minRetryMs, 4 round trips) x
// 2^n with jitter, the sender therefore only probes. It retransmits after that timeout if the
// receiver has reported a drop, in bounded batches until the receiver has caught up.
//
// A message is abandoned after 1 + `retries` transmissions. Older messages were sent at least as
// often, so the abandoned ones are always the oldest.
//
// The round trip is measured on messages, with RFC 6298's smoothing and without retransmitted ones
// (Karn's algorithm). A receiver that acknowledges slowly therefore gets no extra retransmissions.

/**
 * Why delivery was abandoned. `restarted`: the receiver restarted, and its previous run may have
 * received the message.
 */
export type GiveUpReason = "retries" | "restarted" | "closed";

/** The limits and timeouts of a channel. */
export interface SendChannelOptions {
  /** The sequence of the first message. */
  readonly first: number;
  /** Maximum retransmissions of a message; Infinity for no limit. */
  readonly retries: number;
  /** Maximum buffered messages, sent or unsent. */
  readonly maxMessages: number;
  /** Maximum buffered bytes; a single message may exceed it. */
  readonly maxBytes: number;
  /** The minimum retransmission timeout, in ms. */
  readonly minRetryMs: number;
  /** The maximum retransmission timeout after backoff, in ms. */
  readonly maxRetryMs: number;
  /**
   * On a new link, wait for the receiver's acknowledgement before sending, in case it is ahead of
   * this sender.
   */
  readonly cautious: boolean;
  /**
   * A previous run of the sender may have sent sequence numbers below this; `first` if there was
   * none.
   */
  readonly sentBefore: number;
  /** A number in [0, 1), for jitter. */
  random(): number;
}

/** Receives the outcome of each message. Its methods must not throw or call the channel. */
export interface SendChannelHandler<T> {
  /** The receiver acknowledged the message. */
  acknowledged(item: T): void;
  /** Delivery of the message was abandoned. */
  gaveUp(item: T, reason: GiveUpReason): void;
}

/** The maximum retransmissions in flight after a timeout. */
const recoveryMessages = 256;
/** The maximum fraction added to a timeout, so that channels which fail together retry apart. */
const jitter = 0.25;
/** A receiver that answers no probe for this long is assumed to have dropped the messages. */
const maxSilenceMs = 60_000;

/** The sending side of a channel, which buffers and retransmits messages of type `T`. */
export class SendChannel<T> {
  /** The sequence number of the message that {@linkcode SendChannel.poll} returned last. */
  sequence = 0;
  /** Whether that message had been sent before. */
  redelivered = false;
  /** Whether the receiver may have that message already. */
  mayBeDuplicate = false;
  /** True when the receiver must be told {@linkcode SendChannel.base} before the next message. */
  announceDue = true;
  /** True when the receiver should get a probe. The caller that sends it resets this. */
  probeDue = false;
  /** The total number of retransmissions. */
  retransmitted = 0;

  readonly #options: SendChannelOptions;
  readonly #handler: SendChannelHandler<T>;
  #items: (T | undefined)[] = new Array(16).fill(undefined);
  #sizes: number[] = new Array(16).fill(0);
  #attempts: number[] = new Array(16).fill(0);
  #base: number;
  #cursor: number;
  #next: number;
  #end: number;
  #bytes = 0;
  #linked = false;
  #reportsDrops = false;
  /** The first message that the receiver has dropped since the last retransmission. */
  #dropped: number | undefined;
  /** The number of probes since the last progress or retransmission. */
  #probes = 0;
  /** When the oldest unanswered probe was due. */
  #probedAtMs: number | undefined;
  /** True while waiting for the receiver to answer the announcement. */
  #syncing = false;
  #recovering = false;
  #lastFresh = false;
  #dueMs = 0;
  #waits = 0;
  #roundTripMs: number | undefined;
  #sampled = -1;
  #sampledAtMs = 0;

  /** Creates an empty channel without a link. */
  constructor(options: SendChannelOptions, handler: SendChannelHandler<T>) {
    this.#options = options;
    this.#handler = handler;
    this.#base =
      this.#cursor =
      this.#next =
      this.#end =
        options.first;
  }

  /** The lowest sequence number that may still be sent, which is announced to the receiver. */
  get base(): number {
    return this.#base;
  }

  /** The sequence of the next message that was never sent. */
  get next(): number {
    return this.#next;
  }

  /** The messages below this sequence number have at most one retransmission left. */
  get finalEnd(): number {
    return this.#endOfAttempts(this.#options.retries);
  }

  /** The oldest buffered message. */
  get first(): T | undefined {
    return this.#items[this.#base & this.#items.length - 1];
  }

  /** Whether there is a link. */
  get hasLink(): boolean {
    return this.#linked;
  }

  /** Whether the receiver reports the messages that it drops on the current link. */
  get reportsDrops(): boolean {
    return this.#reportsDrops;
  }

  /** The number of buffered messages, sent or unsent. */
  get size(): number {
    return this.#end - this.#base;
  }

  /** Messages sent and not acknowledged. */
  get unacknowledged(): number {
    return this.#next - this.#base;
  }

  /** The number of buffered bytes. */
  get bytes(): number {
    return this.#bytes;
  }

  /** When to call {@linkcode SendChannel.handleTimer} next; undefined if nothing is pending. */
  get nextTimerMs(): number | undefined {
    const waits = this.#base < this.#next || this.#syncing && this.#base < this.#end;
    return this.#linked && waits ? this.#dueMs : undefined;
  }

  /** The smoothed time from sending to acknowledgement in ms, once measured. */
  get roundTripMs(): number | undefined {
    return this.#roundTripMs;
  }

  /** True if the buffer has room for a message of this size. */
  fits(bytes: number): boolean {
    const { maxMessages, maxBytes } = this.#options;
    const held = this.#end - this.#base;
    return held === 0 || held < maxMessages && this.#bytes + bytes <= maxBytes;
  }

  /** Buffers a message. Check {@linkcode SendChannel.fits} first, and poll afterwards. */
  offer(item: T, bytes: number): void {
    if (this.#end - this.#base === this.#items.length) this.#grow();
    const at = this.#end++ & this.#items.length - 1;
    this.#items[at] = item;
    this.#sizes[at] = bytes;
    this.#attempts[at] = 0;
    this.#bytes += bytes;
  }

  /**
   * Returns the next message to send and sets `sequence` and `redelivered`. Returns undefined if
   * nothing can be sent now.
   */
  poll(nowMs: number): T | undefined {
    if (!this.#linked || this.#syncing) return undefined;
    const cursor = this.#cursor;
    if (this.#recovering && cursor - this.#base >= recoveryMessages) return undefined;
    if (cursor === this.#end) return undefined;
    const fresh = this.#lastFresh = cursor === this.#next;
    if (cursor === this.#base) this.#arm(nowMs);
    const at = cursor & this.#items.length - 1;
    this.#cursor = cursor + 1;
    if (fresh) {
      this.#next = cursor + 1;
      this.#recovering = false;
      if (this.#sampled < 0) {
        this.#sampled = cursor;
        this.#sampledAtMs = nowMs;
      }
    } else this.retransmitted++;
    this.#attempts[at]++;
    this.sequence = cursor;
    this.redelivered = !fresh;
    this.mayBeDuplicate = this.#attempts[at] > 1;
    return this.#items[at];
  }

  /**
   * Puts back the last polled message, which the link rejected. With `drop`, removes it if it was
   * never sent, and returns true if so.
   */
  unpoll(drop: boolean): boolean {
    this.#cursor--;
    this.#attempts[this.#cursor & this.#items.length - 1]--;
    if (!this.#lastFresh) {
      this.retransmitted--;
      if (drop) {
        // It already has a sequence number, so it counts as retransmitted until it is abandoned.
        this.#attempts[this.#cursor++ & this.#items.length - 1]++;
      }
      return false;
    }
    this.#next--;
    if (this.#sampled === this.#next) this.#sampled = -1;
    if (drop) this.#remove(this.#next);
    return drop;
  }

  /** Removes an unsent message. Returns false if it was sent or is not buffered. */
  withdraw(item: T): boolean {
    for (let at = this.#next; at < this.#end; at++) {
      if (this.#items[at & this.#items.length - 1] !== item) continue;
      this.#remove(at);
      return true;
    }
    return false;
  }

  /**
   * Reports a new link, on which the channel's base must be announced.
   * @param reportsDrops whether the receiver answers probes and reports drops, as every node does.
   * If not, each timeout causes a retransmission.
   */
  linked(nowMs: number, reportsDrops = false): void {
    this.#linked = true;
    this.#reportsDrops = reportsDrops;
    this.#probedAtMs = undefined;
    this.announceDue = true;
    this.#rewind();
    this.#syncing = this.#options.cautious || this.#base < this.#next;
    this.#arm(nowMs);
  }

  /** Reports that the announcement was sent. */
  announced(nowMs: number): void {
    this.announceDue = false;
    if (this.#syncing) this.#arm(nowMs);
  }

  /** Reports that the link is down. */
  unlinked(): void {
    this.#linked = false;
    this.#rewind();
  }

  /**
   * Handles a cumulative acknowledgement of everything below `next`.
   * @param current whether it came over the current link, so that it can answer the announcement.
   * @returns false if it acknowledges unsent messages and is ignored.
   */
  handleAck(next: number, nowMs: number, current: boolean): boolean {
    if (next > this.#next) {
      // A previous run may have sent these messages without recording their acknowledgement.
      if (next > this.#options.sentBefore || next > this.#end) return false;
      this.#next = next;
    }
    this.#probedAtMs = undefined;
    if (next > this.#base) {
      if (this.#sampled >= 0 && this.#sampled < next) this.#measure(nowMs - this.#sampledAtMs);
      while (this.#base < next) this.#handler.acknowledged(this.#takeFirst());
      if (this.#cursor < next) this.#cursor = next;
      this.#waits = 0;
      this.#probes = 0;
      if (this.#dropped !== undefined && this.#dropped < next) this.#dropped = undefined;
      if (this.#base < this.#next) this.#arm(nowMs);
    }
    if (current && this.#syncing) {
      this.#syncing = false;
      this.#giveUpExhausted();
    }
    return true;
  }

  /** Handles the receiver's report that it has dropped the messages from `first` on. */
  handleDrop(first: number, nowMs: number): void {
    // The messages from the cursor on are going to be sent anyway.
    if (first >= this.#cursor) return;
    const earlier = this.#dropped;
    this.#dropped = Math.min(first, earlier ?? first);
    if (earlier !== undefined) return;
    this.#probes = 0;
    this.#arm(nowMs);
  }

  /**
   * Handles the receiver's request for the messages from `first` on, which it has discarded unread.
   * They are due at once, and the discarded transmissions do not count as attempts.
   */
  handleResend(first: number): void {
    if (first < this.#base || first >= this.#cursor) return;
    for (let at = first; at < this.#cursor; at++) this.#attempts[at & this.#items.length - 1]--;
    this.#rewind(first);
  }

  /** Returns the unacknowledged message with this sequence number. */
  sent(sequence: number): T | undefined {
    if (sequence < this.#base || sequence >= this.#next) return undefined;
    return this.#items[sequence & this.#items.length - 1];
  }

  /** Probes for, or retransmits, messages that timed out. Safe to call at any time. */
  handleTimer(nowMs: number): void {
    const due = this.nextTimerMs;
    if (due === undefined || nowMs < due) return;
    if (this.#mayBeOnTheirWay(nowMs)) {
      this.probeDue = true;
      this.#probedAtMs ??= nowMs;
      this.#probes++;
      this.#arm(nowMs);
      return;
    }
    // The answer to the announcement may be lost. Retransmissions also prompt an acknowledgement.
    this.#syncing = this.#options.cautious;
    this.#giveUpExhausted();
    this.announceDue = true;
    if (this.#base === this.#end) {
      this.#waits = 0;
      return;
    }
    this.#waits++;
    this.#recovering = true;
    this.#rewind(this.#dropped);
    this.#arm(nowMs);
  }

  /** Postpones the retransmission timer, because the messages are still queued locally. */
  postpone(nowMs: number): void {
    if (this.nextTimerMs !== undefined) this.#arm(nowMs);
  }

  /** Reports a failure to connect, which counts as a failed retry. */
  missed(): void {
    for (let at = this.#base; at < this.#next; at++) this.#attempts[at & this.#items.length - 1]++;
    this.#giveUpExhausted();
  }

  /**
   * Reports that the receiver restarted. Abandons messages that its previous run may have received.
   */
  restarted(): void {
    this.#giveUp(this.#next, "restarted");
    this.#waits = 0;
  }

  /** Removes all unsent messages. */
  dropUnsent(dropped: (item: T) => void): void {
    while (this.#end > this.#next) {
      const at = --this.#end & this.#items.length - 1;
      const item = this.#items[at]!;
      this.#items[at] = undefined;
      this.#bytes -= this.#sizes[at];
      dropped(item);
    }
  }

  /** Abandons all messages. */
  close(): void {
    this.#next = this.#end;
    this.#giveUp(this.#end, "closed");
  }

  /** True if nothing suggests that the unacknowledged messages are lost. */
  #mayBeOnTheirWay(nowMs: number): boolean {
    if (!this.#reportsDrops || this.#syncing || this.#dropped !== undefined) return false;
    return nowMs - (this.#probedAtMs ?? nowMs) < maxSilenceMs;
  }

  #rewind(to: number = this.#base): void {
    this.#cursor = Math.max(to, this.#base);
    this.#sampled = -1;
    this.#dropped = undefined;
    this.#probes = 0;
    this.probeDue = false;
  }

  #giveUpExhausted(): void {
    this.#giveUp(this.#endOfAttempts(this.#options.retries + 1), "retries");
  }

  /** Returns the first sequence number that has had fewer than so many attempts. */
  #endOfAttempts(attempts: number): number {
    let end = this.#base;
    while (end < this.#next && this.#attempts[end & this.#items.length - 1] >= attempts) end++;
    return end;
  }

  #giveUp(to: number, reason: GiveUpReason): void {
    if (to === this.#base) return;
    this.announceDue = true;
    while (this.#base < to) this.#handler.gaveUp(this.#takeFirst(), reason);
    if (this.#cursor < to) this.#cursor = to;
    this.#sampled = -1;
  }

  #takeFirst(): T {
    const at = this.#base++ & this.#items.length - 1;
    const item = this.#items[at]!;
    this.#items[at] = undefined;
    this.#bytes -= this.#sizes[at];
    return item;
  }

  #remove(position: number): void {
    const mask = this.#items.length - 1;
    this.#bytes -= this.#sizes[position & mask];
    for (let at = position; at < this.#end - 1; at++) {
      this.#items[at & mask] = this.#items[at + 1 & mask];
      this.#sizes[at & mask] = this.#sizes[at + 1 & mask];
    }
    this.#items[--this.#end & mask] = undefined;
  }

  #measure(ms: number): void {
    this.#sampled = -1;
    const before = this.#roundTripMs;
    this.#roundTripMs = before === undefined ? ms : before + (ms - before) / 8;
  }

  #arm(nowMs: number): void {
    const { minRetryMs, maxRetryMs, random } = this.#options;
    const timeouts = this.#waits + this.#probes;
    const wait = Math.max(minRetryMs, 4 * (this.#roundTripMs ?? 0)) * 2 ** timeouts;
    this.#dueMs = nowMs + Math.min(wait, maxRetryMs) * (1 + jitter * random());
  }

  #grow(): void {
    const mask = this.#items.length - 1;
    const length = this.#items.length * 2;
    const items: (T | undefined)[] = new Array(length).fill(undefined);
    const sizes: number[] = new Array(length).fill(0);
    const attempts: number[] = new Array(length).fill(0);
    for (let at = this.#base; at < this.#end; at++) {
      items[at & length - 1] = this.#items[at & mask];
      sizes[at & length - 1] = this.#sizes[at & mask];
      attempts[at & length - 1] = this.#attempts[at & mask];
    }
    this.#items = items;
    this.#sizes = sizes;
    this.#attempts = attempts;
  }
}
