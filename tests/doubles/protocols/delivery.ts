/**
 * A minimal model of a sender, a receiver and their links, for property tests of delivery.
 *
 * A link is one queue in each direction. A broken link may still deliver some of its frames late.
 * Frames may be lost or duplicated even on a live link, which is harsher than a real one. Either
 * side may restart. The model records what the application would observe.
 */
import { type ReceiveChannel, SendChannel, Senders } from "../../../protocols/delivery/delivery.ts";

/** A numbered message. */
export interface Item {
  readonly id: number;
  transmitted: boolean;
}

interface Frame {
  readonly announce?: number;
  readonly sequence?: number;
  readonly redelivered?: boolean;
  readonly id?: number;
  readonly epoch: bigint;
}

interface Ack {
  readonly epoch: bigint;
  readonly next: number;
}

class Wire {
  readonly frames: Frame[] = [];
  readonly acks: Ack[] = [];
  /** The channels that the sender announced on this link. */
  channels: ReturnType<Senders["announced"]>;
  durable: ReceiveChannel | undefined;
  constructor(readonly generation: number, readonly receiver: number) {}
}

/** The model's options. */
export interface WorldOptions {
  /** If true, sequence numbers survive restarts and accepted messages are handled later. */
  readonly durable: boolean;
  readonly retries: number;
}

/** A test model of a sender and a receiver over links that can break, lose and duplicate frames. */
export class World {
  /** The delivered messages, with the generations of their sender and receiver. */
  readonly received: { id: number; sender: number; receiver: number; redelivered: boolean }[] = [];
  readonly acknowledged: Set<number> = new Set();
  readonly gaveUp: Map<number, string> = new Map();
  readonly items: Map<number, Item & { readonly sender: number }> = new Map();
  nowMs = 0;
  generation = 1;
  receiver = 1;
  /** While true, the receiver accepts no messages. */
  busy = false;
  readonly #options: WorldOptions;
  #send: SendChannel<Item>;
  #senders = new Senders(() => 4, () => true);
  /** The receiver's persisted position. */
  #kept: { epoch: bigint; next: number } | undefined;
  /** The receiver's durable channel, restored from the persisted position. */
  #channel: ReceiveChannel | undefined;
  /** Messages that are accepted but not yet handled. */
  #taken: { id: number; sender: number; redelivered: boolean }[] = [];
  /** The sender's persisted messages. */
  #outbox: Item[] = [];
  #base = 1;
  /** Outbox messages whose acknowledgement is not yet persisted, and is lost in a crash. */
  #unnoted = 0;
  #wire: Wire | undefined;
  #known: number | undefined;
  readonly #stale: Wire[] = [];
  #ids = 0;
  readonly #makeChannel: (first: number) => ReceiveChannel;

  constructor(options: WorldOptions, makeChannel: (first: number) => ReceiveChannel) {
    this.#options = options;
    this.#makeChannel = makeChannel;
    this.#send = this.#newSendChannel(1);
  }

  get #epoch(): bigint {
    return this.#options.durable ? 7n : BigInt(this.generation);
  }

  /** Hands a message to the sender. */
  offer(): void {
    const item = { id: ++this.#ids, transmitted: false, sender: this.generation };
    this.items.set(item.id, item);
    if (this.#options.durable) this.#outbox.push(item);
    this.#send.offer(item, 10);
    this.pump();
  }

  /** Opens a new link. The previous one is broken, but keeps its queued frames. */
  link(): void {
    this.cut();
    this.#wire = new Wire(this.generation, this.receiver);
    // A restart matters only for volatile channels.
    if (!this.#options.durable && this.#known !== undefined && this.#known !== this.receiver) {
      this.#send.restarted();
    }
    this.#known = this.receiver;
    this.#send.linked(this.nowMs);
    this.pump();
  }

  /** Breaks the current link. */
  cut(): void {
    if (this.#wire === undefined) return;
    this.#stale.push(this.#wire);
    if (this.#stale.length > 3) this.#stale.shift();
    this.#wire = undefined;
    this.#send.unlinked();
  }

  /** Sends everything that the channel allows. */
  pump(): void {
    if (this.#wire === undefined) return;
    const { frames } = this.#wire;
    if (this.#send.announceDue && this.#send.size > 0) {
      frames.push({ announce: this.#send.base, epoch: this.#epoch });
      this.#send.announced(this.nowMs);
    }
    for (let item = this.#send.poll(this.nowMs); item; item = this.#send.poll(this.nowMs)) {
      const { sequence, redelivered } = this.#send;
      item.transmitted = true;
      frames.push({ sequence, redelivered, id: item.id, epoch: this.#epoch });
    }
  }

  /**
   * Delivers the next frame of a link: 0 is the current link, and higher numbers are broken ones.
   */
  deliver(which: number, twice = false): void {
    const wire = this.#wireAt(which);
    const frame = wire?.frames.shift();
    if (frame === undefined || wire!.receiver !== this.receiver) return;
    this.#arrive(wire!, frame);
    if (twice) this.#arrive(wire!, frame);
  }

  /** Drops the next frame of the current link. */
  lose(): void {
    this.#wire?.frames.shift();
  }

  /** Delivers or drops the next acknowledgement of a link. */
  ack(which: number, lost = false): void {
    const wire = this.#wireAt(which);
    const ack = wire?.acks.shift();
    if (ack === undefined || lost || wire!.generation !== this.generation) return;
    if (ack.epoch !== this.#epoch) return;
    this.#send.handleAck(ack.next, this.nowMs, wire === this.#wire);
    this.pump();
  }

  /** Finishes up to `count` accepted durable messages. */
  handle(count: number): void {
    for (const { id, sender, redelivered } of this.#taken.splice(0, count)) {
      this.received.push({ id, sender, receiver: this.receiver, redelivered });
      this.#channel!.finish();
      this.#kept = { epoch: 7n, next: this.#channel!.done };
    }
    const wire = this.#wire;
    if (wire?.durable === this.#channel && wire !== undefined && this.#channel !== undefined) {
      wire.acks.push({ epoch: 7n, next: this.#channel.done });
    }
  }

  /** Persists the acknowledgements that the durable sender has received. */
  note(): void {
    this.#outbox.splice(0, this.#unnoted);
    this.#base += this.#unnoted;
    this.#unnoted = 0;
  }

  /** Advances time. */
  pass(ms: number): void {
    this.nowMs += ms;
    this.#send.handleTimer(this.nowMs);
    this.pump();
  }

  /** Simulates a failed dial. */
  miss(): void {
    if (this.#wire === undefined) this.#send.missed();
  }

  /** Crashes and restarts the sender. */
  restartSender(): void {
    this.cut();
    this.generation++;
    this.#known = undefined;
    this.#send = this.#newSendChannel(this.#options.durable ? this.#base : 1);
    for (const item of this.#outbox) this.#send.offer(item, 10);
    this.#unnoted = 0;
  }

  /** Crashes and restarts the receiver. */
  restartReceiver(): void {
    this.cut();
    this.receiver++;
    this.#senders = new Senders(() => 4, () => true);
    this.#channel = undefined;
    this.#taken = [];
  }

  /** Runs without faults until the sender's buffer is empty; with `relink`, over a new link. */
  settle(relink = true): void {
    this.busy = false;
    if (relink) this.link();
    for (let round = 0; round < 60; round++) {
      for (let at = 0; at < 400; at++) {
        this.deliver(0);
        this.handle(1);
        this.ack(0);
      }
      if (this.#send.size === 0) return;
      this.pass(20_000);
    }
  }

  /** The number of messages in the sender's buffer. */
  get held(): number {
    return this.#send.size;
  }

  #wireAt(which: number): Wire | undefined {
    return which === 0 ? this.#wire : this.#stale[(which - 1) % 3];
  }

  #arrive(wire: Wire, frame: Frame): void {
    if (frame.announce !== undefined) {
      if (this.#options.durable) {
        this.#channel ??= this.#makeChannel(Math.max(frame.announce, this.#kept?.next ?? 0));
        this.#channel.announced(frame.announce);
        wire.durable = this.#channel;
      } else {
        wire.channels = this.#senders.announced(
          "s",
          wire.generation,
          frame.epoch,
          2,
          frame.announce,
        );
      }
    }
    const channels = wire.channels?.retired ? undefined : wire.channels;
    const channel = this.#options.durable ? wire.durable : channels?.channels[2];
    if (channel === undefined) return;
    if (frame.sequence !== undefined) {
      const judged = channel.judge(frame.sequence);
      if (judged === "gap" || judged === "next" && this.busy) return;
      if (judged === "next") {
        channel.take();
        const redelivered = frame.redelivered!;
        if (this.#options.durable) {
          this.#taken.push({ id: frame.id!, sender: wire.generation, redelivered });
        } else {
          channel.finish();
          const { generation: sender } = wire;
          this.received.push({ id: frame.id!, sender, receiver: this.receiver, redelivered });
        }
      }
    }
    wire.acks.push({ epoch: frame.epoch, next: channel.done });
  }

  #newSendChannel(first: number): SendChannel<Item> {
    const { durable, retries } = this.#options;
    return new SendChannel<Item>({
      first,
      retries: durable ? Infinity : retries,
      maxMessages: 1000,
      maxBytes: 1e9,
      minRetryMs: 200,
      maxRetryMs: 10_000,
      cautious: durable,
      sentBefore: durable ? first + this.#outbox.length : first,
      random: () => 0.5,
    }, {
      acknowledged: ({ id }) => {
        // A durable sender that crashed before persisting an acknowledgement receives it again.
        if (this.acknowledged.has(id) && !durable) throw new Error(`${id} was acknowledged twice`);
        this.acknowledged.add(id);
        if (durable) this.#unnoted++;
      },
      gaveUp: ({ id }, reason) => {
        if (this.gaveUp.has(id) || this.acknowledged.has(id)) throw new Error(`${id} ended twice`);
        this.gaveUp.set(id, reason);
      },
    });
  }
}
