/** Runs one subscription's handler, one value at a time, behind a bounded backlog. */
import { decodeViews } from "@mycnet/protocols/codec";
import {
  asPromise,
  copyOf,
  errorFields,
  formatIssues,
  type Host,
  inCleanContext,
  parseValue,
  type RateLimitedLogger,
  runCallback,
  textOf,
  type TopicGap,
  type TopicSubject,
  type TopicSubscriber,
} from "../../../core/mod.ts";
import { hungAfterMs } from "../../shared/calls/hung_handlers.ts";
import type { TopicCounters } from "./counters.ts";

const defaultBacklog = 10_000;
const maxBacklogBytes = 16 * 1024 * 1024;
/** How many waiting values are handled before other work gets a turn. */
const valuesPerTurn = 4096;

/** What all subscriptions of a node share. */
export interface SubscriptionDependencies {
  readonly host: Pick<Host, "barrier" | "now">;
  readonly log: RateLimitedLogger;
  readonly counters: TopicCounters;
}

/** A value in a backlog, which is a linked list. */
class WaitingValue {
  readonly subject: TopicSubject;
  readonly value: Uint8Array;
  readonly from: string;
  next: WaitingValue | undefined;
  /** The publishers whose gaps are reported before this value. */
  gaps: Set<string> | undefined;

  constructor(subject: TopicSubject, value: Uint8Array, from: string) {
    this.subject = subject;
    this.value = value;
    this.from = from;
  }
}

/** One call of `node.subscribe`. */
export class Subscription {
  readonly id: number;
  readonly subscriber: TopicSubscriber;
  /** True once `subscribe` has resolved. Earlier values were never promised to it. */
  isEstablished = false;
  readonly #dependencies: SubscriptionDependencies;
  /**
   * `busy`: the handler runs, or the backlog is being worked off. `finishing`: the same, but it takes
   * no more values.
   */
  #phase: "idle" | "busy" | "finishing" | "ended" = "idle";
  /** Resolves when the latest busy phase is over. */
  #drained: Promise<void> | undefined;
  /** When the handler that is awaited has started. */
  #handlingSinceMs: number | undefined;
  #first: WaitingValue | undefined;
  #last: WaitingValue | undefined;
  #length = 0;
  #bytes = 0;
  /** The values that the backlog has dropped since the last report. */
  #dropped = 0;
  /** The publishers whose gaps come after the whole backlog. */
  #trailingGaps: Set<string> | undefined;

  constructor(id: number, subscriber: TopicSubscriber, dependencies: SubscriptionDependencies) {
    this.id = id;
    this.subscriber = subscriber;
    this.#dependencies = dependencies;
  }

  /** True while its handler runs, or values wait for it. */
  get isBusy(): boolean {
    return this.#phase === "busy" || this.#phase === "finishing";
  }

  /** True if its handler has been at one value for too long. */
  get isHung(): boolean {
    return this.#handlingSinceMs !== undefined &&
      this.#dependencies.host.now() - this.#handlingSinceMs >= hungAfterMs;
  }

  /** Handles a value now if possible. Call it in a clean context. The bytes are only borrowed. */
  receive(subject: TopicSubject, value: Uint8Array, from: string): void {
    if (this.#phase !== "idle") return this.enqueue(subject, new Uint8Array(value), from);
    const running = this.#handle(subject, value, from);
    if (running !== undefined) this.#startDraining(running);
  }

  /** Adds a value to the backlog, which keeps the bytes. */
  enqueue(subject: TopicSubject, value: Uint8Array, from: string): void {
    if (this.#phase === "finishing" || this.#phase === "ended") return;
    const waiting = new WaitingValue(subject, value, from);
    waiting.gaps = this.#trailingGaps;
    this.#trailingGaps = undefined;
    if (this.#last === undefined) this.#first = waiting;
    else this.#last.next = waiting;
    this.#last = waiting;
    this.#length++;
    this.#bytes += value.length;
    const { backlog = defaultBacklog } = this.subscriber;
    while (this.#length > 1 && (this.#length > backlog || this.#bytes > maxBacklogBytes)) {
      this.#dropOldest();
    }
    this.#startDraining();
  }

  /** Reports that values of a publisher may be missing, after those that have arrived. */
  noteGap(from: string): void {
    this.#trailingGaps ??= new Set();
    this.#trailingGaps.add(from);
    this.#startDraining();
  }

  /** Takes no more values, and resolves when those that have arrived are handled. */
  async finish(): Promise<void> {
    if (this.#phase === "idle") return this.end();
    if (this.#phase === "busy") this.#phase = "finishing";
    await this.#drained;
  }

  /** Discards the backlog. A running handler is not awaited, because it may hang. */
  end(): void {
    this.#phase = "ended";
    this.#first = undefined;
    this.#last = undefined;
  }

  #shift(): WaitingValue | undefined {
    const first = this.#first;
    if (first === undefined) return undefined;
    this.#first = first.next;
    if (first.next === undefined) this.#last = undefined;
    first.next = undefined;
    this.#length--;
    this.#bytes -= first.value.length;
    return first;
  }

  #dropOldest(): void {
    const { gaps } = this.#shift()!;
    const next = this.#first!;
    if (gaps !== undefined) next.gaps = next.gaps?.union(gaps) ?? gaps;
    this.#dropped++;
    this.#dependencies.counters.droppedByBacklog++;
  }

  #startDraining(running?: Promise<unknown>): void {
    if (this.#phase !== "idle") return;
    this.#phase = "busy";
    this.#drained = inCleanContext(() => this.#drain(running));
  }

  async #drain(running: Promise<unknown> | undefined): Promise<void> {
    // Waiting for a turn keeps a handler that publishes to itself from starving the event loop.
    const { host } = this.#dependencies;
    if (running !== undefined) this.#handlingSinceMs = host.now();
    await (running ?? host.barrier());
    this.#handlingSinceMs = undefined;
    for (let handled = 1; this.#phase !== "ended"; handled++) {
      const waiting = this.#shift();
      if (waiting === undefined) {
        const gaps = this.#trailingGaps;
        this.#trailingGaps = undefined;
        this.#phase = this.#phase === "finishing" ? "ended" : "idle";
        return this.#reportGaps(gaps);
      }
      this.#reportGaps(waiting.gaps);
      const handling = this.#handle(waiting.subject, waiting.value, waiting.from);
      if (handling !== undefined) {
        this.#handlingSinceMs = host.now();
        await handling;
        this.#handlingSinceMs = undefined;
      }
      if (handled % valuesPerTurn === 0) await host.barrier();
    }
  }

  #reportGaps(publishers: Set<string> | undefined): void {
    const dropped = this.#dropped;
    this.#dropped = 0;
    if (dropped > 0) this.#report({ reason: "backlog", dropped });
    if (publishers === undefined) return;
    for (const from of publishers) this.#report({ reason: "link", from });
  }

  #report(gap: TopicGap): void {
    const { onGap } = this.subscriber;
    this.#dependencies.counters.gaps++;
    if (onGap === undefined) this.#warn("A subscription has missed values.", gap);
    else runCallback(() => onGap(gap), this.#failed);
  }

  /** Returns a promise, which never rejects, if the schema or the handler is asynchronous. */
  #handle(subject: TopicSubject, bytes: Uint8Array, from: string): Promise<unknown> | undefined {
    let parsed: ReturnType<typeof parseValue>;
    try {
      parsed = parseValue(this.subscriber.definition.schema, decodeViews(copyOf(bytes)));
    } catch (error) {
      return void this.#refuse(textOf(error), from);
    }
    if (parsed instanceof Promise) return parsed.then((it) => this.#call(it, subject, from));
    return this.#call(parsed, subject, from);
  }

  #call(
    parsed: Awaited<ReturnType<typeof parseValue>>,
    subject: TopicSubject,
    from: string,
  ): Promise<unknown> | undefined {
    if (this.#phase === "ended") return undefined;
    if (parsed.issues !== undefined) return void this.#refuse(formatIssues(parsed.issues), from);
    const { definition: { params: names }, handler } = this.subscriber;
    const params: Record<string, string> = {};
    for (let at = 0; at < names.length; at++) params[names[at]!] = subject[at + 1]!;
    this.#dependencies.counters.delivered++;
    try {
      return asPromise(handler(parsed.value, { params, from }))?.catch(this.#failed);
    } catch (error) {
      return void this.#failed(error);
    }
  }

  #refuse(problem: string, from: string): void {
    this.#dependencies.counters.invalid++;
    this.#warn("A published value does not match the topic's schema.", { from, problem });
  }

  readonly #failed = (error: unknown): void => {
    this.#dependencies.counters.handlerErrors++;
    this.#warn("A subscription's handler failed.", errorFields(error));
  };

  #warn(message: string, fields: object): void {
    const topic = this.subscriber.definition.name;
    this.#dependencies.log.say("warn", message, { topic, ...fields }, topic);
  }
}
