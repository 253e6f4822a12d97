/**
 * Streams the events of a shard's sessions to their subscribers, who only ever see committed
 * events.
 *
 * A stream starts with a _marker_, which gives its position. The retained events after that
 * position follow, and then the new ones. A subscriber that falls too far behind is ended with an
 * error.
 *
 * After a restore, events are stored under higher numbers than the _published_ ones that
 * subscribers know. `resumePosition` converts to a stored number, and `publishedNumber` converts
 * back.
 */
import { decode } from "@mycnet/protocols/codec";
import {
  decodeRecord,
  eventRow,
  publishedNumber,
  recordRow,
  resumePosition,
} from "@mycnet/protocols/sessions";
import {
  CallError,
  CancellableIterator,
  eventsMissed,
  type Host,
  sessionLimits,
  type SubscriptionMarker,
} from "../../../../core/mod.ts";
import type { Term } from "./term.ts";

/** An event, or a marker that only tells the subscriber its position. */
type Item = { sequence: number; value: unknown } | SubscriptionMarker;

/** The row whose events a subscriber gets. */
export interface FollowedRow {
  readonly key: string;
  /** Called once the subscriber is registered. True if no event will follow the committed ones. */
  hasEnded(): Promise<boolean>;
}

/** How far a subscriber may fall behind, as a multiple of what a session retains. */
const lagFactor = 4;

/** The events that one subscriber has not read yet. */
class Subscriber {
  /** Names its session in messages. */
  readonly session: string;
  /** The key whose events it follows. */
  readonly key: string;
  #queue: { readonly sequence: number; readonly value: Uint8Array }[] = [];
  #bytes = 0;
  /** Set once the stream has ended, with an error or without. */
  #end: { readonly error?: CallError | undefined } | undefined;
  #wake: (() => void) | undefined;

  constructor(session: string, key: string) {
    this.session = session;
    this.key = key;
  }

  get hasEnded(): boolean {
    return this.#end !== undefined;
  }

  push(sequence: number, value: Uint8Array): void {
    if (this.hasEnded) return;
    this.#queue.push({ sequence, value });
    const count = this.#queue.length;
    this.#bytes += value.length;
    this.#wake?.();
    const { retainedEvents, retainedEventBytes } = sessionLimits;
    if (count <= lagFactor * retainedEvents && this.#bytes <= lagFactor * retainedEventBytes) {
      return;
    }
    this.#queue = [];
    const message = `the subscriber fell ${count} events behind ${this.session}`;
    const remedy = "Read events faster. Read the session's state again, and subscribe again.";
    this.end(new CallError("overloaded", message, { remedy }));
  }

  /** Ends the stream after the queued events. */
  end(error?: CallError): void {
    this.#end ??= { error };
    this.#wake?.();
  }

  async next(): Promise<{ done?: boolean; value?: Item }> {
    while (this.#queue.length === 0) {
      if (this.#end?.error !== undefined) throw this.#end.error;
      if (this.hasEnded) return { done: true };
      await new Promise<void>((resolve) => this.#wake = resolve);
    }
    const { sequence, value } = this.#queue.shift()!;
    this.#bytes -= value.length;
    return { value: { sequence, value: decode(value) } };
  }
}

/** The subscriptions of one term. The services layer bounds their number. */
export class Subscriptions {
  readonly #type: string;
  readonly #term: Term;
  readonly #subscribers = new Map<string, Set<Subscriber>>();
  /**
   * By key: the id of its live stream, by which gateways share it. See `SubscriptionMarker.feed`.
   */
  readonly #feeds = new Map<string, string>();
  readonly #host: Host;

  constructor(host: Host, type: string, term: Term) {
    this.#host = host;
    this.#type = type;
    this.#term = term;
    term.primary.signal.addEventListener("abort", () => {
      for (const subscribers of this.#subscribers.values()) {
        for (const subscriber of subscribers) subscriber.end(term.notOwner(true));
      }
    }, { once: true });
  }

  /** The number of open subscriptions. */
  get size(): number {
    return this.#subscribers.values().reduce((sum, it) => sum + it.size, 0);
  }

  /**
   * Returns a marker with the starting position, and then the session's events after it.
   * @param row the row to follow, if that is not the session's own, as for an engine.
   */
  open(name: string, after: number | undefined, row?: FollowedRow): AsyncIterable<Item> {
    const subscriber = new Subscriber(`${this.#type}/${name}`, row?.key ?? name);
    let isStarted = false;
    return new CancellableIterator<Item>({
      next: async () => {
        if (!isStarted) {
          isStarted = true;
          return await this.#start(subscriber, after, row);
        }
        const item = await subscriber.next();
        // The consumer of a finished iterator does not call `close`.
        if (item.done) this.#remove(subscriber);
        return item;
      },
      close: () => {
        subscriber.end();
        this.#remove(subscriber);
        return Promise.resolve();
      },
    });
  }

  /** Registers a subscriber and returns its marker, or nothing if it was closed meanwhile. */
  async #start(
    subscriber: Subscriber,
    after: number | undefined,
    row: FollowedRow | undefined,
  ): Promise<{ value?: Item }> {
    await this.#term.untilCommitted(); // The marker's position must include all earlier events.
    if (this.#term.primary.signal.aborted) throw this.#term.notOwner(false);
    if (subscriber.hasEnded) return {};
    const sequence = this.#replayAndRegister(subscriber, after);
    const feed = this.#feeds.getOrInsertComputed(subscriber.key, () => this.#host.id());
    const isLive = !await row?.hasEnded();
    if (isLive) return { value: { sequence, marker: true, feed } };
    subscriber.end();
    return { value: { sequence, marker: true } };
  }

  /** Delivers committed events, of which the last has the number `last`. */
  publish(key: string, last: number, events: readonly Uint8Array[]): void {
    for (const subscriber of this.#subscribers.get(key) ?? []) {
      events.forEach((value, at) => subscriber.push(last - events.length + 1 + at, value));
    }
  }

  /** Ends the subscriptions of a deleted session. */
  end(key: string): void {
    if (this.#subscribers.size === 0) return; // The common case, which saves hashing the key.
    this.#feeds.delete(key);
    for (const subscriber of this.#subscribers.get(key) ?? []) subscriber.end();
  }

  /** Ends all subscriptions, because all sessions were deleted. */
  endAll(): void {
    for (const key of this.#subscribers.keys()) this.end(key);
  }

  #remove(subscriber: Subscriber): void {
    const { key } = subscriber;
    const subscribers = this.#subscribers.get(key);
    subscribers?.delete(subscriber);
    if (subscribers?.size !== 0) return;
    this.#subscribers.delete(key);
    this.#feeds.delete(key);
  }

  /**
   * Queues the retained events and registers the subscriber, atomically. Returns the marker's
   * position.
   */
  #replayAndRegister(subscriber: Subscriber, after: number | undefined): number {
    const { key } = subscriber;
    const { copy } = this.#term;
    const stored = copy.get(recordRow(key));
    const range = stored && decodeRecord(stored).events;
    const position = resumePosition(range, after);
    if (typeof position !== "number") {
      const why = position === "dropped"
        ? `the oldest event that it keeps is ${publishedNumber(range, range!.dropped + 1)}`
        : "the session has no such event, or was deleted since";
      throw eventsMissed(`${subscriber.session} cannot resume after ${after}: ${why}`);
    }
    for (let sequence = position + 1; sequence <= (range?.last ?? 0); sequence++) {
      const event = copy.get(eventRow(key, sequence))!;
      subscriber.push(publishedNumber(range, sequence), event.slice());
    }
    this.#subscribers.getOrInsert(key, new Set()).add(subscriber);
    // A first event need not have the number 1. Position 0 tells the subscriber that none is
    // missing.
    const hasAllEvents = after === 0 && position === range?.start;
    return hasAllEvents ? 0 : publishedNumber(range, position);
  }
}
