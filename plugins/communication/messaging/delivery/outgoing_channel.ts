/**
 * The sending channels for one destination and priority.
 *
 * The window (protocols/delivery) holds the messages that may be in flight. Further `high` messages
 * wait in memory and block their senders. Further guaranteed messages wait on disk, and are loaded
 * as the window empties.
 */
import {
  abortedError,
  type DeliveredFields,
  type Host,
  MycnetError,
} from "../../../../core/mod.ts";
import type { Priority } from "@mycnet/protocols/frame";
import {
  type GiveUpReason,
  lanes,
  SendChannel,
  type SequenceSpace,
} from "@mycnet/protocols/delivery";
import { type Rejection, rejectionError } from "./rejections.ts";
import type { Counters, DeliveryConfig } from "./config.ts";
import { waiterBytes } from "./waiting.ts";
import { HandlingWaiters } from "./handling_waiters.ts";
import type { DeadLetters } from "./dead_letters.ts";
import type { DeliveryStore, OutboxMessage } from "./store.ts";

/** The fixed cost charged per message. It bounds the number of small messages. */
const overheadBytes = 64;
/** The window size for guaranteed messages. */
const durableMessages = 1024;
const durableBytes = 4 * 1024 * 1024;
/** The delay before a failed read from the outbox is retried. */
const rereadMs = 1000;
/** How often a channel checks whether the previous epoch's messages have left the disk. */
const epochWaitMs = 100;
/** How long an acknowledged message waits for the outcome of its fencing check. */
const fenceCheckMs = 30_000;
/** The maximum number of such messages in one channel. */
const maxFenceChecks = 16_384;
const noBody = new Uint8Array(0);

/** A message in a sending channel. */
export interface OutgoingMessage {
  readonly type: number;
  readonly fields: DeliveredFields;
  readonly body: Uint8Array;
  /** True if an earlier process run may have sent it. */
  readonly redelivered: boolean;
  /** For a guaranteed message: when it was queued, on the host's monotonic clock. */
  readonly sinceMs?: number;
  /** For a message with a `ttl`: when it expires, on the same clock. */
  readonly endMs?: number;
  /** Settle the sender's promise. Undefined for a guaranteed message. */
  readonly resolve: (() => void) | undefined;
  readonly reject: ((error: MycnetError) => void) | undefined;
  /** Removes the listener from the sender's abort signal. */
  unlisten: (() => void) | undefined;
  /** True once the receiver has admitted or rejected the message. */
  hasVerdict?: boolean;
}

/** An acknowledged message whose fencing token the receiver is still checking. */
interface FenceCheck {
  readonly message: OutgoingMessage;
  /** When the send fails if no outcome has arrived, on the host's monotonic clock. */
  readonly dueMs: number;
}

/** A guaranteed message before it is written to the outbox. */
export interface NewMessage extends Omit<OutboxMessage, "at"> {
  /** When it was sent, on the host's monotonic clock. It ages while it waits for the outbox. */
  readonly sinceMs: number;
}

export interface ChannelSetup {
  readonly node: string;
  readonly host: Host;
  readonly config: DeliveryConfig;
  readonly counters: Counters;
}

/** Resolves the sender's promise. */
function succeed(message: OutgoingMessage): void {
  message.unlisten?.();
  message.unlisten = undefined;
  message.resolve?.();
}

/** Counts the failure and rejects the sender's promise. */
export function fail(message: OutgoingMessage, error: MycnetError, counters: Counters): void {
  counters.failed++;
  message.unlisten?.();
  message.unlisten = undefined;
  message.reject?.(error);
}

/** Fails a message when its sender's signal aborts. */
export function listen(
  signal: AbortSignal,
  channel: VolatileChannel,
  message: OutgoingMessage,
  counters: Counters,
): void {
  const abort = () => {
    channel.withdraw(message);
    fail(message, abortedError(signal), counters);
  };
  signal.addEventListener("abort", abort, { once: true });
  message.unlisten = () => signal.removeEventListener("abort", abort);
}

/** The interface shared by the volatile and the durable channel. */
export interface OutgoingChannel {
  readonly space: SequenceSpace;
  /** The index of the priority lane. */
  readonly index: number;
  readonly priority: Priority;
  readonly epoch: bigint;
  readonly window: SendChannel<OutgoingMessage>;
  /**
   * The number of unacknowledged messages, including those being written to disk. The channel must
   * be kept while there are any. `high` messages that wait for space in the window are not counted.
   */
  readonly size: number;
  /** When the channel's next timer is due, on the host's clock; undefined if there is none. */
  readonly nextTimerMs: number | undefined;
  /** Moves waiting messages into the window. */
  refill(): void;
  /** Handles a cumulative acknowledgement of all sequence numbers below `next`. */
  acknowledged(next: number, nowMs: number, current: boolean): void;
  /** Fails all messages that are not on disk. */
  close(error: MycnetError): void;
}

/** Reports a new link to a channel's window. Every node reports the messages that it drops. */
export function linkWindow({ window }: OutgoingChannel, nowMs: number): void {
  window.linked(nowMs, true);
}

/** The queue's array is compacted only after at least this many messages have left it. */
const minCompaction = 1024;

/**
 * A FIFO queue of `high` messages that wait for space in the window.
 *
 * Waiting blocks a sender only if it awaits its sends, so the queue's total size is bounded too.
 */
export class WindowQueue<T extends { readonly body: Uint8Array }> {
  readonly #maxBytes: () => number;
  #messages: T[] = [];
  /** The index of the first message. Earlier entries have left the queue. */
  #head = 0;
  #bytes = 0;

  /** @param maxBytes The size limit of the queue, read at each use. */
  constructor(maxBytes: () => number) {
    this.#maxBytes = maxBytes;
  }

  get empty(): boolean {
    return this.#head === this.#messages.length;
  }

  get first(): T | undefined {
    return this.#messages[this.#head];
  }

  /** Returns true if a body of this size fits. An empty queue accepts any size. */
  takes(bytes: number): boolean {
    return this.empty || this.#bytes + bytes + waiterBytes <= this.#maxBytes();
  }

  push(message: T): void {
    this.#messages.push(message);
    this.#bytes += message.body.length + waiterBytes;
  }

  /** Removes the first message. */
  shift(): void {
    this.#bytes -= this.first!.body.length + waiterBytes;
    this.#head++;
    if (this.#head < Math.max(minCompaction, this.#messages.length / 2) && !this.empty) return;
    this.#messages = this.#messages.slice(this.#head);
    this.#head = 0;
  }

  /** Removes a message. Returns false if it was not in the queue. */
  withdraw(message: T): boolean {
    const at = this.#messages.indexOf(message, this.#head);
    if (at < 0) return false;
    this.#messages.splice(at, 1);
    this.#bytes -= message.body.length + waiterBytes;
    return true;
  }

  /** Removes and returns all messages. */
  clear(): T[] {
    const all = this.#messages.slice(this.#head);
    this.#messages = [];
    this.#head = this.#bytes = 0;
    return all;
  }
}

/** The channel for `high` messages, which are kept in memory only. */
export class VolatileChannel implements OutgoingChannel {
  readonly space = "volatile";
  readonly priority: Priority;
  readonly window: SendChannel<OutgoingMessage>;
  readonly #setup: ChannelSetup;
  readonly #line: WindowQueue<OutgoingMessage>;
  /** By sequence number, oldest first. They have left the window, so they hold up no others. */
  readonly #checks = new Map<number, FenceCheck>();

  /** @param epoch Identifies this series of sequence numbers. */
  constructor(setup: ChannelSetup, readonly index: number, readonly epoch: bigint) {
    this.#setup = setup;
    this.priority = lanes[index];
    const { host, config, counters } = setup;
    this.#line = new WindowQueue(() => config.waitingBytes);
    this.window = new SendChannel({
      // Start at random, so that frames of an earlier epoch that are still on a link do not match
      // this one.
      first: 1 + Math.floor(host.random() * 2 ** 40),
      get retries() {
        return config.retries;
      },
      get maxMessages() {
        return config.window.messages;
      },
      get maxBytes() {
        return config.window.bytes;
      },
      get minRetryMs() {
        return config.ackTimeout;
      },
      get maxRetryMs() {
        return config.maxBackoff;
      },
      cautious: false,
      sentBefore: 0,
      random: () => host.random(),
    }, {
      acknowledged: (message) => {
        counters.acknowledged++;
        if (message.fields.fencingEpoch === undefined) succeed(message);
        else this.#awaitCheck(message, this.window.base - 1);
      },
      gaveUp: (message, reason) => this.#abandon(message, reason),
    });
  }

  get size(): number {
    return this.window.size + this.#checks.size;
  }

  get nextTimerMs(): number | undefined {
    const { nextTimerMs } = this.window;
    if (this.#checks.size === 0) return nextTimerMs;
    const [oldest] = this.#checks.values();
    return Math.min(oldest.dueMs, nextTimerMs ?? Infinity);
  }

  /** True if a message would have to wait. */
  full(bytes: number): boolean {
    return !this.#line.empty || !this.window.fits(bytes + overheadBytes);
  }

  /** Returns true if the wait queue can take a message of this size. */
  mayWait(bytes: number): boolean {
    return this.#line.takes(bytes);
  }

  /** Adds a message to the window, or to the wait queue if the window is full. */
  offer(message: OutgoingMessage): void {
    const { length } = message.body;
    if (this.full(length)) this.#line.push(message);
    else this.window.offer(message, length + overheadBytes);
  }

  refill(): void {
    if (this.#checks.size > 0) this.#abandonChecks(this.#setup.host.now(), "unchecked");
    for (let next; (next = this.#line.first) !== undefined;) {
      const bytes = next.body.length + overheadBytes;
      if (!this.window.fits(bytes)) return;
      this.#line.shift();
      this.window.offer(next, bytes);
    }
  }

  acknowledged(next: number, nowMs: number, current: boolean): void {
    if (!this.window.handleAck(next, nowMs, current)) this.#setup.counters.refused++;
    this.refill();
  }

  /** Fails a message that the receiver has rejected. The receiver still acknowledges it. */
  rejected(sequence: number, why: Rejection): void {
    const { node, counters } = this.#setup;
    const message = this.#takeForVerdict(sequence);
    if (message === undefined) return;
    if (why === "busy") counters.undelivered++;
    fail(message, rejectionError(node, why), counters);
  }

  /** Resolves the send of a message whose fencing token the receiver has accepted. */
  admitted(sequence: number): void {
    const message = this.#takeForVerdict(sequence);
    if (message !== undefined) succeed(message);
  }

  /** Removes an unsent message. Returns false if it may have been transmitted already. */
  withdraw(message: OutgoingMessage): boolean {
    return this.#line.withdraw(message) || this.window.withdraw(message);
  }

  /** Fails the messages that were never transmitted. */
  failUnsent(error: MycnetError): void {
    const { counters } = this.#setup;
    this.window.dropUnsent((message) => fail(message, error, counters));
    for (const message of this.#line.clear()) fail(message, error, counters);
  }

  close(error: MycnetError): void {
    this.failUnsent(error);
    this.window.close();
    this.#abandonChecks(Infinity, "closed");
  }

  /** Keeps the send of an acknowledged, fenced message pending until its verdict arrives. */
  #awaitCheck(message: OutgoingMessage, sequence: number): void {
    if (message.hasVerdict) return;
    if (this.#checks.size >= maxFenceChecks) return this.#abandon(message, "unchecked");
    const dueMs = this.#setup.host.now() + fenceCheckMs;
    this.#checks.set(sequence, { message: { ...message, body: noBody }, dueMs });
  }

  /** Returns the message that a verdict is about, which then awaits no other. */
  #takeForVerdict(sequence: number): OutgoingMessage | undefined {
    const message = this.window.sent(sequence) ?? this.#checks.get(sequence)?.message;
    this.#checks.delete(sequence);
    if (message !== undefined) message.hasVerdict = true;
    return message;
  }

  /** Fails the sends whose verdict was due by `untilMs`. */
  #abandonChecks(untilMs: number, reason: "unchecked" | "closed"): void {
    for (const [sequence, { message, dueMs }] of this.#checks) {
      if (dueMs > untilMs) return;
      this.#checks.delete(sequence);
      this.#abandon(message, reason);
    }
  }

  #abandon(message: OutgoingMessage, reason: GiveUpReason | "unchecked"): void {
    const { node, counters } = this.#setup;
    counters.undelivered++;
    fail(message, undelivered(node, reason), counters);
  }
}

/**
 * The channel for guaranteed messages, which are kept in the outbox.
 *
 * Each process run numbers its messages in a new epoch. The receiver therefore never sees one
 * sequence number for two messages, even if the database was restored from a backup. Messages left
 * by earlier runs are sent first, in their own epoch. The next epoch starts when they are
 * acknowledged and deleted.
 */
export class DurableChannel implements OutgoingChannel {
  readonly space = "durable";
  readonly priority: Priority;
  readonly waiters: HandlingWaiters;
  /** The epoch of the messages in the window. */
  epoch: bigint;
  window: SendChannel<OutgoingMessage>;
  readonly #setup: ChannelSetup;
  readonly #store: DeliveryStore;
  /** The next sequence to move from the disk into the window. */
  #loaded: number;
  /** All lower sequence numbers are committed to disk. */
  #committed: number;
  /** The number of messages that are being written to disk. */
  #writing = 0;
  /** An earlier process run or window may have transmitted the sequence numbers below this one. */
  #old: number;
  /** When to read from the outbox again, if no acknowledgement will prompt that. */
  #rereadMs: number | undefined;
  #acknowledged = 0;
  #acknowledgedBytes = 0;
  /** When a message was last acknowledged, in monotonic ms. */
  acknowledgedMs = -Infinity;

  /**
   * @param first The first unacknowledged sequence number.
   * @param next All lower sequence numbers are on disk.
   */
  constructor(
    setup: ChannelSetup,
    store: DeliveryStore,
    readonly index: number,
    first: number,
    next: number,
  ) {
    this.#setup = setup;
    this.#store = store;
    this.priority = lanes[index];
    this.waiters = new HandlingWaiters(setup.host, setup.node);
    this.epoch = store.epoch;
    this.#loaded = first;
    this.#committed = this.#old = next;
    this.window = this.#newWindow(first);
    this.refill();
  }

  get size(): number {
    return this.#committed - this.window.base + this.#writing;
  }

  get nextTimerMs(): number | undefined {
    return this.window.nextTimerMs ?? this.#rereadMs;
  }

  /** Writes a message to the outbox. `committed` runs when the write is durable or has failed. */
  append(message: NewMessage, committed: (sequence: number, error?: MycnetError) => void): void {
    const waitedMs = Math.floor(this.#setup.host.now() - message.sinceMs);
    const kept = { ...message, at: this.#store.clockMs - waitedMs };
    const sequence = this.#store.append(this.#setup.node, this.index, kept, (error) => {
      this.#writing--;
      if (error === undefined) {
        this.#committed = sequence + 1;
        if (sequence === this.#loaded) this.#take(kept, sequence, this.#store.epoch);
      }
      committed(sequence, error);
    });
    this.#writing++;
  }

  refill(): void {
    this.#rereadMs = undefined;
    // Wait until the window is half empty, so that messages are read in batches.
    while (this.#loaded < this.#committed && this.window.size <= durableMessages / 2) {
      const limit = Math.min(durableMessages / 2, this.#committed - this.#loaded);
      const kept = this.#store.load(this.#setup.node, this.index, this.#loaded, limit);
      if (kept.length === 0) {
        // Set a timer: there may be no further acknowledgement to trigger a refill.
        this.#rereadMs = this.#setup.host.now() + rereadMs;
        return;
      }
      for (const message of kept) {
        if (!this.#take(message, message.sequence, message.epoch)) return;
      }
    }
  }

  acknowledged(next: number, nowMs: number, current: boolean): void {
    if (!this.window.handleAck(next, nowMs, current)) {
      this.#beyond(next, current);
      return;
    }
    if (this.#acknowledged > 0) {
      this.acknowledgedMs = nowMs;
      const { node } = this.#setup;
      const { base } = this.window;
      this.#store.done(node, this.index, base, this.#acknowledged, this.#acknowledgedBytes);
      this.#acknowledged = this.#acknowledgedBytes = 0;
      this.waiters.acknowledged(base);
    }
    this.refill();
  }

  /** When the oldest message was queued, in wall-clock ms; undefined if there is none. */
  get since(): number | undefined {
    const sinceMs = this.window.first?.sinceMs;
    if (sinceMs === undefined) return undefined;
    const { host } = this.#setup;
    return Math.round(host.wallTime() - (host.now() - sinceMs));
  }

  /**
   * Removes expired messages, up to the first one that has not expired. Called only while there is
   * no link.
   */
  expire(dead: DeadLetters): void {
    const { node, config, counters } = this.#setup;
    const { base } = this.window;
    const fresh = this.#store.fresh(node, this.index, this.#committed, config.maxAge);
    let to = base;
    let useless = 0;
    while (to < fresh) {
      const [kept] = this.#store.load(node, this.index, to, 1);
      if (kept === undefined) break;
      // A message whose own `ttl` has passed is counted, and is not dead-lettered.
      if (kept.ttl !== undefined && kept.ttl <= config.maxAge) useless++;
      else if (!this.#setAside(kept, dead)) break;
      to = kept.sequence + 1;
    }
    if (this.drop(to) > 0) counters.expired += useless;
  }

  /**
   * Deletes all messages below a sequence number. Default: all messages.
   * @returns The number of deleted messages; 0 if the write fails.
   */
  drop(below: number = this.#committed): number {
    const { node } = this.#setup;
    const count = below - this.window.base;
    if (count <= 0 || !this.#store.drop(node, this.index, this.window.base, below)) return 0;
    this.#old = Math.max(this.#old, this.window.next);
    this.waiters.dropped(below);
    this.#restart(below);
    this.refill();
    return count;
  }

  #setAside(message: OutboxMessage, dead: DeadLetters): boolean {
    const { node } = this.#setup;
    const error = "not delivered within plugins.delivery.maxAge";
    const why = { reason: "expired", error, attempts: 0 } as const;
    const expiresAt = message.ttl === undefined ? undefined : message.at + message.ttl;
    return dead.add({ ...message, ...why, node, lane: this.index, from: undefined, expiresAt });
  }

  close(): void {
    this.waiters.close();
  }

  /**
   * Handles an acknowledgement beyond the window: an earlier process run sent those messages, and
   * did not record their acknowledgement.
   */
  #beyond(next: number, current: boolean): void {
    const { node, counters } = this.#setup;
    const { base, unacknowledged } = this.window;
    const neverSent = this.epoch === this.#store.epoch && next > this.#old;
    if (!current || unacknowledged > 0 || neverSent) {
      counters.refused++;
      return;
    }
    this.#store.flush();
    // A restored backup may lack some messages that were sent in the epoch.
    const end = Math.min(next, this.#store.epochEnd(node, this.index, this.epoch));
    if (end <= base) return;
    const { messages, bytes } = this.#store.size(node, this.index, base, end);
    this.#store.done(node, this.index, end, messages, bytes);
    this.waiters.acknowledged(end);
    this.#restart(end);
    this.refill();
  }

  /** Starts a new window at `first`, which is announced to the receiver. */
  #restart(first: number): void {
    const { hasLink } = this.window;
    this.#loaded = first;
    this.window = this.#newWindow(first);
    if (hasLink) linkWindow(this, this.#setup.host.now());
  }

  #newWindow(first: number): SendChannel<OutgoingMessage> {
    const { host, config, counters } = this.#setup;
    return new SendChannel({
      first,
      retries: Infinity,
      maxMessages: durableMessages,
      maxBytes: durableBytes,
      get minRetryMs() {
        return config.ackTimeout;
      },
      get maxRetryMs() {
        return config.maxBackoff;
      },
      cautious: true,
      sentBefore: this.#old,
      random: () => host.random(),
    }, {
      acknowledged: ({ body }) => {
        counters.acknowledged++;
        this.#acknowledged++;
        this.#acknowledgedBytes += body.length;
      },
      gaveUp: () => {},
    });
  }

  /**
   * Puts the next message into the window. Returns false if the window is full, or messages of
   * another epoch remain.
   */
  #take({ type, fields, body, at, ttl }: OutboxMessage, sequence: number, epoch: bigint): boolean {
    if (epoch !== this.epoch) {
      if (this.window.size > 0) return false;
      if (this.#store.isDeleting(this.#setup.node, this.index)) {
        this.#rereadMs = this.#setup.host.now() + epochWaitMs;
        return false;
      }
      this.epoch = epoch;
      this.#restart(sequence);
    }
    const bytes = body.length + overheadBytes;
    if (!this.window.fits(bytes)) return false;
    const sinceMs = this.#setup.host.now() - (this.#store.clockMs - at);
    const message: OutgoingMessage = {
      ...{ type, fields, body, sinceMs },
      endMs: ttl === undefined ? undefined : sinceMs + ttl,
      redelivered: sequence < this.#old,
      ...{ resolve: undefined, reject: undefined, unlisten: undefined },
    };
    this.window.offer(message, bytes);
    this.#loaded++;
    return true;
  }
}

function undelivered(node: string, reason: GiveUpReason | "unchecked"): MycnetError {
  switch (reason) {
    case "unchecked":
      return new MycnetError(
        "undelivered",
        `node "${node}" did not confirm the message's fencing token, but may have handled it`,
      );
    case "closed":
      return new MycnetError(
        "closed",
        `this node is stopping or reloading; node "${node}" may have handled the message`,
      );
    case "restarted":
      return new MycnetError(
        "undelivered",
        `node "${node}" restarted before acknowledging the message; it may have handled it ` +
          "before the restart",
      );
    case "retries":
      return new MycnetError(
        "undelivered",
        `node "${node}" did not acknowledge the message, but may have handled it`,
      );
  }
}
