/**
 * The receiving channel for the guaranteed messages of one sender and priority.
 *
 * Messages are handled one at a time, so one sequence number records the progress. That number is
 * committed in the same transaction (store.ts) as the handler's `context.transaction` writes, and
 * acknowledged once it is on disk. After a crash, either both are stored or neither is. A handler
 * that uses no transaction may have run without being recorded, and the message is then
 * redelivered. On an ephemeral node, an acknowledgement also waits for those of the guaranteed
 * messages that the handler has sent.
 *
 * A message whose handler fails or is missing is retried with exponential backoff. Later messages
 * wait, to keep their order.
 * - A message that can never succeed, or that the policy refuses, is dead-lettered at once
 *   (retry_rules.ts, dead_letters.ts).
 * - A message without a handler, or whose name has a full quota, is dead-lettered after
 *   `handlerWaitMs`.
 * - A message waits in the channel while earlier ones of its name drain from the dead letters.
 * - Any other is dead-lettered after `attempts` failures. The count is on disk and survives
 *   restarts.
 * - An outage does not count, so a handler should throw `unavailable` while a dependency is down.
 *   The message then waits for up to `maxAge`.
 * - A message whose `ttl` has passed is not handled.
 * - A message whose handler keeps ending the process is dead-lettered (start_records.ts). Only the
 *   redelivered messages with which a channel begins can have done so, and only they are recorded.
 *
 * Buffered messages are bounded per channel and in total, and each sender has a share of the total.
 * They can be dropped safely, because the sender has them on disk and retransmits them. For a
 * sender without a link, only the message that is being handled is kept.
 */
import { type NoticeKind, ReceiveChannel } from "@mycnet/protocols/delivery";
import { type MessageFields, messageTypeName } from "@mycnet/protocols/frame";
import type { NodeDescription } from "@mycnet/protocols/identity";
import {
  type ArrivedMessage,
  backoffMs,
  copyOf,
  type DeadReason,
  errorFields,
  type FairShareQuota,
  type Host,
  type MessageVerdict,
  MycnetError,
  type PeerLink,
  type SqlDatabase,
  type Timer,
} from "../../../../core/mod.ts";
import {
  type HoldableMessage,
  LostFieldError,
  NameFullError,
} from "../../../shared/calls/guaranteed.ts";
import { lossLimits, setAsideReason, type Suspects } from "../../../shared/calls/suspects.ts";
import { type Counters, type DeliveryConfig, expiredMs } from "./config.ts";
import type { DeadLetters, QueuePhase } from "./dead_letters.ts";
import { firstRetryMs, hasKilledOthers, isInvalid, isOutage } from "./retry_rules.ts";
import { StartRecord } from "./start_records.ts";
import type { DeliveryStore } from "./store.ts";

/** Limits on the messages that one channel buffers. */
const maxChannelMessages = 2048;
const maxChannelBytes = 8 * 1024 * 1024;
/** The fixed cost charged per message. It bounds the number of small messages. */
const overheadBytes = 1024;
/** How long names without a handler hold up others. A starting program registers them meanwhile. */
const handlerWaitMs = 5000;

/** The notices that ask for a retransmission: after a backoff, or at once. */
export type DropKind = Extract<NoticeKind, "dropped" | "resend">;

interface GuaranteedSetup {
  readonly host: Host;
  readonly config: DeliveryConfig;
  readonly counters: Counters;
  readonly store: DeliveryStore;
  readonly suspects: Suspects;
  /** The bytes that all channels hold, by sender. */
  readonly held: FairShareQuota;
  readonly sender: string;
  /** The index of the priority lane. */
  readonly index: number;
  readonly epoch: bigint;
  readonly dead: DeadLetters;
  /** The first sequence number to handle. */
  readonly first: number;
  /** The number of failed attempts at that first message so far. */
  readonly failures: number;
  receive(message: ArrivedMessage): MessageVerdict;
  /** Sends a notice about a message. */
  notify(link: PeerLink, kind: NoticeKind, sequence: number): void;
  /** Schedules an acknowledgement on a link. */
  acknowledge(link: PeerLink): void;
  /** May drop other senders' buffered messages, so that this sender can buffer `bytes` more. */
  makeRoom(bytes: number): void;
  /** Called when the channel is empty and has no link. */
  idle(): void;
}

/** A buffered message. */
interface QueuedMessage {
  readonly from: NodeDescription;
  readonly type: number;
  readonly fields: MessageFields;
  readonly body: Uint8Array;
  /** When the message arrived, on the host's monotonic clock. */
  readonly arrivedMs: number;
  /** When the message expires, on the same clock. */
  readonly endMs: number;
  /** Unsuccessful attempts since the message arrived. */
  tries: number;
  /** True once a handler has failed on the message. A wait for a handler does not count. */
  hasFailed: boolean;
}

/** One attempt to handle a message. */
class Attempt implements HoldableMessage {
  readonly level = "guaranteed";
  over = false;
  /**
   * True once the handler's transaction has succeeded. The message then counts as handled, even if
   * the handler throws.
   */
  noted = false;
  readonly from: NodeDescription;
  readonly type: number;
  readonly fields: MessageFields;
  readonly body: Uint8Array;
  readonly redelivered: boolean;

  constructor(
    waiting: QueuedMessage,
    readonly transaction: <T>(work: (database: SqlDatabase) => T) => T,
    readonly holdAcknowledgement: () => () => void,
  ) {
    this.from = waiting.from;
    this.type = waiting.type;
    this.fields = waiting.fields;
    this.body = waiting.body;
    this.redelivered = waiting.fields.redelivered === true || waiting.hasFailed;
  }
}

/** Delivers the guaranteed messages of one sender and priority to handlers, one at a time. */
export class GuaranteedChannel {
  readonly epoch: bigint;
  readonly window: ReceiveChannel;
  closed = false;
  readonly #setup: GuaranteedSetup;
  /** The first message is being handled, or is next. */
  #queue: QueuedMessage[] = [];
  /** The total cost of the queue. */
  #bytes = 0;
  #attempt: Attempt | undefined;
  #running = false;
  #retry: Timer | undefined;
  #link: PeerLink | undefined;
  /** All lower sequence numbers are handled. The next commit stores this value. */
  #handled: number;
  /** The number of holds on each message whose acknowledgement is held back. */
  readonly #holds = new Map<number, number>();
  /** The failed attempts at the current message. */
  #failures: number;
  /** When the first attempt at the current message started. */
  #sinceMs: number | undefined;
  #committing = false;
  /**
   * The end of the latest wait for a handler. All messages that arrive before then share that wait,
   * so that several missing handlers do not add up.
   */
  #handlerDueMs = -Infinity;
  /** True from a drop until the sender has retransmitted, or moved to another link. */
  #hasDropped = false;
  /** Undefined from the first message that no earlier process can have seen. */
  #starts: StartRecord | undefined;
  /** Set while the first message waits for its start to be recorded. */
  #starting: AbortController | undefined;
  readonly #note = () => {
    const { store, sender, index } = this.#setup;
    const handled = { next: this.#handled, failures: this.#failures };
    store.setHandled(sender, index, this.epoch, handled);
  };

  /** @param generation The sender's latest known incarnation. */
  constructor(setup: GuaranteedSetup, public generation: number) {
    this.#setup = setup;
    this.epoch = setup.epoch;
    this.window = new ReceiveChannel(setup.first);
    this.#handled = setup.first;
    this.#failures = setup.failures;
    this.#starts = new StartRecord(setup, `${setup.index} ${setup.sender}`, `${setup.epoch}`);
  }

  /** True while there is nothing to handle. */
  get idle(): boolean {
    return this.size === 0 && !this.#committing && this.#holds.size === 0;
  }

  /** The cumulative acknowledgement: all lower sequence numbers are handled, and not held back. */
  get acknowledged(): number {
    return Math.min(this.window.done, ...this.#holds.keys());
  }

  /**
   * When the first attempt at the current message started, on the host's clock. Undefined if the
   * queue is empty.
   */
  get sinceMs(): number | undefined {
    return this.size === 0 ? undefined : this.#sinceMs;
  }

  /** The number of messages that are being handled or waiting. */
  get size(): number {
    return this.#queue.length;
  }

  /**
   * Handles the sender's announcement that it uses `link` from now on, starting at sequence number
   * `base`.
   */
  announced(link: PeerLink, base: number): void {
    if (link !== this.#link) this.#hasDropped = false;
    this.#link = link;
    if (base <= this.window.expected) return;
    // The sender is ahead of this channel, so the local state was lost.
    this.#clear();
    this.window.announced(base);
    this.#moveTo(base);
  }

  /** Handles the sender's probe. Repeats the report of a drop, which may have been lost. */
  probed(link: PeerLink, base: number): void {
    const hasMissedAnnouncement = link !== this.#link || base > this.window.expected;
    this.announced(link, base);
    if (hasMissedAnnouncement || this.#hasDropped) this.reportDrop();
  }

  /** Asks the sender to retransmit, starting with the next expected message. */
  reportDrop(kind: DropKind = "dropped"): void {
    this.#hasDropped = true;
    this.#notify(kind, this.window.expected);
  }

  linkDown(link: PeerLink): void {
    if (link === this.#link) this.#link = undefined;
  }

  /** Buffers the next message. Returns false if a limit is reached. */
  take(from: NodeDescription, type: number, fields: MessageFields, body: Uint8Array): boolean {
    const { held, host, sender, makeRoom } = this.#setup;
    const cost = costOf(body);
    const fits = this.size === 0 ||
      this.size < maxChannelMessages && this.#bytes + cost <= maxChannelBytes;
    if (!fits) return false;
    if (!held.fits(sender, cost)) makeRoom(cost);
    if (!held.take(sender, cost)) return false;
    this.window.take();
    this.#bytes += cost;
    this.#hasDropped = false;
    const arrivedMs = host.now();
    this.#queue.push({
      from,
      type,
      fields,
      body: copyOf(body),
      arrivedMs,
      endMs: arrivedMs + (fields.deadlineMs ?? Infinity) - expiredMs,
      tries: 0,
      hasFailed: false,
    });
    this.#run();
    return true;
  }

  /** Retries a postponed message at once. Called when a handler is registered. */
  retry(): void {
    if (this.#retry === undefined) return;
    this.#cancelRetry();
    this.#run();
  }

  /** Drops all messages except the one being handled. The sender retransmits them. */
  letGo(): void {
    const dropped = this.#queue.splice(this.#attempt === undefined ? 0 : 1);
    this.window.forget(this.window.expected - dropped.length);
    this.#release(dropped);
    if (dropped.length > 0) this.reportDrop();
    this.#cancelRetry();
    if (this.#attempt === undefined) this.#endStart();
  }

  /** Stops handling. Messages handled in this event loop turn are still committed. */
  close(): void {
    this.closed = true;
    this.#clear();
    this.#link = undefined;
  }

  /** Handles queued messages until a handler fails or returns a promise. */
  #run(): void {
    if (this.#running || this.#attempt !== undefined || this.#starting !== undefined) return;
    this.#running = true;
    while (this.size > 0 && this.#retry === undefined) {
      const waiting = this.#queue[0];
      const sequence = this.#handled;
      const attempt: Attempt = new Attempt(
        waiting,
        (work) => this.#transaction(attempt, work),
        () => this.#hold(sequence),
      );
      const { host, counters } = this.#setup;
      if (waiting.endMs <= host.now()) {
        counters.expired++;
        this.#done(attempt);
        continue;
      }
      this.#sinceMs ??= host.now();
      if (waiting.fields.redelivered !== true) {
        this.#starts?.clear();
        this.#starts = undefined;
      }
      if (this.#losses >= lossLimits.setAside) {
        this.#putOff(waiting, attempt, setAsideReason(this.#losses));
        continue;
      }
      if (this.#starts?.covers(this.#handled) === false) {
        void this.#runRecorded(this.#starts);
        break;
      }
      this.#attempt = attempt;
      const taken = this.#dispatch(waiting, attempt);
      if (taken instanceof Promise) {
        taken.then(
          () => this.#ended(attempt, waiting),
          (error) => this.#ended(attempt, waiting, error ?? "nothing"),
        );
        break;
      }
      // The transaction may have failed and cleared the queue.
      if (this.#attempt !== attempt) continue;
      this.#attempt = undefined;
      if (taken === "refused" && waiting.tries === 0) this.#notify("refused", this.#handled);
      if (taken === "taken") this.#done(attempt);
      else this.#putOff(waiting, attempt, taken);
    }
    this.#running = false;
    if (this.#attempt === undefined && this.#starting === undefined) this.#endStart();
  }

  /** The number of processes that have ended while they handled the first message. */
  get #losses(): number {
    return this.#starts?.lossesOf(this.#handled) ?? 0;
  }

  /** Continues once the start of the first message is on disk. */
  async #runRecorded(starts: StartRecord): Promise<void> {
    const { signal } = this.#starting = new AbortController();
    // A redelivered message may have had one loss. This fails only if the signal aborts.
    await starts.begin(this.#handled, 1, signal).catch(() => {});
    if (signal.aborted) return;
    this.#starting = undefined;
    this.#run();
  }

  /** Records that no handler is running, so that a crash now is not a message's loss. */
  #endStart(): void {
    this.#starting?.abort();
    this.#starting = undefined;
    this.#starts?.end(this.#handled);
  }

  #notify(kind: NoticeKind, sequence: number): void {
    if (this.#link !== undefined) this.#setup.notify(this.#link, kind, sequence);
  }

  /** Passes a message to its handler, unless it must follow dead letters of its name. */
  #dispatch(waiting: QueuedMessage, attempt: Attempt): MessageVerdict {
    const phase = this.#letterPhase(waiting);
    if (phase === undefined) return this.#receive(attempt);
    if (phase === "awaitingRoom") return Promise.reject(new NameFullError());
    return phase === "draining" ? "busy" : "unhandled";
  }

  #receive(attempt: Attempt): MessageVerdict {
    const { receive, sender } = this.#setup;
    if (this.#starts === undefined) return receive(attempt);
    const label = () =>
      `the message "${messageTypeName(attempt.type, attempt.fields.route)}" from ${sender}`;
    return this.#starts.run(label, () => receive(attempt));
  }

  #ended(attempt: Attempt, waiting: QueuedMessage, error?: unknown): void {
    if (this.#attempt !== attempt) return;
    this.#attempt = undefined;
    if (error === undefined || attempt.noted) this.#done(attempt);
    else if (NameFullError.is(error) || LostFieldError.is(error)) {
      this.#putOff(waiting, attempt, error);
    } else {
      this.#setup.counters.failures++;
      waiting.hasFailed = true;
      this.#putOff(waiting, attempt, error);
    }
    this.#run();
  }

  /** Removes the first message, which has been handled. */
  #done(attempt: Attempt): void {
    this.#setup.host.mark?.("message.handled");
    attempt.over = true;
    this.#release(this.#queue.splice(0, 1));
    if (!attempt.noted) this.#handledOne();
  }

  /** Returns the phase of the earlier messages with the same name in the dead-letter queue. */
  #letterPhase({ type, fields }: QueuedMessage): QueuePhase | undefined {
    const { dead, sender } = this.#setup;
    return dead.phaseOf(sender, type, fields.route);
  }

  /** Counts a failure. Returns the reason to dead-letter the message, or undefined to retry it. */
  #judge(waiting: QueuedMessage, why: unknown): DeadReason | undefined {
    if (why === "busy") return undefined;
    if (why === "refused") return "refused";
    // Only a deploy brings the field, so other names do not wait for it.
    if (LostFieldError.is(why)) return "unhandled";
    const { host, config } = this.#setup;
    const nowMs = host.now();
    if (lacksHandler(why)) {
      if (this.#letterPhase(waiting) !== undefined) return "unhandled";
      if (waiting.arrivedMs > this.#handlerDueMs) this.#handlerDueMs = nowMs + handlerWaitMs;
      return nowMs < this.#handlerDueMs ? undefined : "unhandled";
    }
    if (isOutage(why)) return nowMs - this.#sinceMs! < config.maxAge ? undefined : "failed";
    this.#failures++;
    if (isInvalid(why, waiting.fields)) return "invalid";
    if (this.#losses >= lossLimits.setAside || hasKilledOthers(why)) return "failed";
    return this.#failures < config.attempts ? undefined : "failed";
  }

  /** Dead-letters the first message. Returns false if that fails, and the message stays queued. */
  #setAside(waiting: QueuedMessage, reason: DeadReason, why: unknown): boolean {
    const { type, from, body, fields, endMs } = waiting;
    const { dead, sender, index, host, store } = this.#setup;
    const isStored = dead.add({
      ...{ type, from, body, fields, reason },
      expiresAt: endMs === Infinity ? undefined : store.clockMs + Math.floor(endMs - host.now()),
      node: sender,
      lane: index,
      error: textOfVerdict(why) ?? why,
      attempts: this.#failures,
    });
    if (isStored && NameFullError.is(why)) dead.retryWhenRoom(sender, type, fields.route);
    if (dead.isFull(sender, type, fields.route)) this.#notify("full", this.#handled);
    return isStored;
  }

  #putOff(waiting: QueuedMessage, attempt: Attempt, why: unknown): void {
    attempt.over = true;
    const { host, config, sender, store } = this.#setup;
    const before = this.#failures;
    const reason = this.#judge(waiting, why);
    if (reason !== undefined && this.#setAside(waiting, reason, why)) {
      this.#done(attempt);
      return;
    }
    try {
      if (this.#failures > before) store.beforeCommit(this.#note, () => {});
    } catch {
      // The store has logged the write error. Losing the count of one attempt is harmless.
    }
    // "busy" (a pause, or letters that drain) is temporary and is not logged. The health check
    // reports it if it lasts.
    if (waiting.tries++ === 0 && why !== "busy") {
      const error = textOfVerdict(why);
      host.log.warn("Guaranteed message was not handled; it and later messages wait for a retry", {
        name: messageTypeName(waiting.type, waiting.fields.route),
        from: sender,
        ...(error === undefined ? errorFields(why) : { error }),
      });
    }
    if (this.#link === undefined) {
      this.letGo();
      this.#setup.idle();
      return;
    }
    const backoff = { initial: firstRetryMs, cap: config.maxBackoff, least: 1 };
    const delayMs = backoffMs(backoff, waiting.tries - 1, 0);
    const awaitsHandler = lacksHandler(why) && reason === undefined;
    const maxDelayMs = awaitsHandler ? Math.ceil(this.#handlerDueMs - host.now()) : Infinity;
    this.#retry = host.after(Math.min(delayMs, maxDelayMs), () => {
      this.#retry = undefined;
      this.#run();
    });
  }

  #transaction<T>(attempt: Attempt, work: (database: SqlDatabase) => T): T {
    if (attempt.over || this.closed) {
      throw new MycnetError("closed", "the message has already been handled or abandoned");
    }
    if (attempt.noted) {
      throw new MycnetError(
        "invalid_argument",
        "a message can have only one transaction, and it has already run",
      );
    }
    const result = this.#setup.store.transaction(work);
    attempt.noted = true;
    this.#handledOne();
    return result;
  }

  /** See `HoldableMessage`. */
  #hold(sequence: number): () => void {
    const isAcknowledged = sequence < this.acknowledged;
    if (isAcknowledged) return () => {};
    this.#holds.set(sequence, (this.#holds.get(sequence) ?? 0) + 1);
    return () => {
      const left = this.#holds.get(sequence)! - 1;
      if (left > 0) return void this.#holds.set(sequence, left);
      this.#holds.delete(sequence);
      this.#acknowledge();
    };
  }

  #acknowledge(): void {
    if (this.#link !== undefined) this.#setup.acknowledge(this.#link);
    else if (this.idle) this.#setup.idle();
  }

  /** Makes another message the current one. */
  #moveTo(sequence: number): void {
    this.#handled = sequence;
    this.#failures = 0;
    this.#sinceMs = undefined;
  }

  #handledOne(): void {
    this.#moveTo(this.#handled + 1);
    if (this.#committing) return;
    this.#committing = true;
    const { store } = this.#setup;
    try {
      store.beforeCommit(this.#note, (error) => this.#committed(error));
    } catch (error) {
      this.#committed(error as MycnetError);
    }
  }

  #committed(error: MycnetError | undefined): void {
    this.#committing = false;
    if (error === undefined) {
      while (this.window.done < this.#handled) this.window.finish();
      return this.#acknowledge();
    }
    // The commit was rolled back, so all buffered messages must be retransmitted.
    this.#clear();
    this.#moveTo(this.window.done);
    this.window.forget();
    this.reportDrop();
  }

  /** Drops all buffered messages. */
  #clear(): void {
    this.#release(this.#queue.splice(0));
    if (this.#attempt !== undefined) this.#attempt.over = true;
    this.#attempt = undefined;
    this.#cancelRetry();
    this.#endStart();
  }

  #release(messages: readonly QueuedMessage[]): void {
    const { held, sender } = this.#setup;
    for (const { body } of messages) {
      this.#bytes -= costOf(body);
      held.give(sender, costOf(body));
    }
  }

  #cancelRetry(): void {
    this.#retry?.[Symbol.dispose]();
    this.#retry = undefined;
  }
}

/** True if the message's name has no handler, or none with room for it. */
function lacksHandler(why: unknown): boolean {
  return why === "unhandled" || NameFullError.is(why);
}

/** Describes why no handler was called. Returns undefined for a handler's error. */
function textOfVerdict(why: unknown): string | undefined {
  if (why === "unhandled") return "no handler is registered for the message";
  if (why === "refused") return "plugins.policy.allow does not let its sender send the message";
  return undefined;
}

function costOf(body: Uint8Array): number {
  return body.length + overheadBytes;
}
