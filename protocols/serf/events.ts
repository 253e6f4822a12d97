/**
 * Serf user events. Each event is delivered and rebroadcast once, however often it arrives.
 *
 * As in Serf, events with the same Lamport time, name and payload are the same event. Coalescible
 * events are held for a quiet period, after which only the newest of each name are delivered. Other
 * events, and those from a push/pull, are delivered at once.
 */
import { sameBytes } from "../bytes.ts";
import { type Context, SerfError } from "./context.ts";
import { LamportBuffer, LamportClock } from "./lamport.ts";
import { encodeUserEvent, type EventsAtTime, type UserEventMessage } from "./wire/messages.ts";
import { utf8Length } from "../utf8.ts";

/** The maximum number of held event names. Beyond it, all held events are flushed. */
const maxHeldNames = 256;
/** The maximum number of held events with the same name and time. */
const maxHeldPerName = 64;

interface EventContent {
  readonly name: string;
  readonly payload: Uint8Array;
}

/** The user events of one machine. */
export class UserEvents {
  readonly clock: LamportClock;
  readonly #c: Context;
  readonly #recent: LamportBuffer<EventContent>;
  readonly #held: Map<string, UserEventMessage[]> = new Map();
  #quietMs = Infinity;
  #latestMs = Infinity;

  /** @param lastTime the Lamport time of the last event that a previous run saw. */
  constructor(context: Context, lastTime: number | undefined) {
    this.#c = context;
    const { eventBuffer, maxRemembered } = context.config;
    this.clock = new LamportClock(lastTime === undefined ? 1 : lastTime + 1);
    this.#recent = new LamportBuffer(eventBuffer, maxRemembered, sameEvent, (lastTime ?? -1) + 1);
  }

  /** When to call `timer`. Infinity if nothing is held back. */
  get nextMs(): number {
    return Math.min(this.#quietMs, this.#latestMs);
  }

  /**
   * Sends an event to all members, including this node.
   * @throws {SerfError} `too_large`.
   */
  send(name: string, payload: Uint8Array, coalesce: boolean): void {
    const { maxEventBytes } = this.#c.config;
    const bytes = utf8Length(name) + payload.length;
    if (bytes > maxEventBytes) {
      throw new SerfError(
        "too_large",
        `the event's name and payload have ${bytes} bytes; the limit is ${maxEventBytes}: ` +
          "send a reference instead",
      );
    }
    const event = { time: this.clock.tick(), name, payload: payload.slice(), coalesce };
    this.#c.broadcast("events", encodeUserEvent(this.#c.writer, event));
    this.#accept(event);
  }

  /** Handles an incoming event. Returns true if it is new and should be rebroadcast. */
  handle(event: UserEventMessage, maxJump: number): boolean {
    if (!this.clock.admits(event.time, maxJump)) {
      this.#c.counters.clockJumps++;
      return false;
    }
    this.clock.witness(event.time);
    return this.#accept(event);
  }

  /** Ignores events before this Lamport time. */
  ignoreBefore(time: number): void {
    this.#recent.ignoreBefore(time);
  }

  /** Returns the buffered events, for a push/pull. */
  remembered(): EventsAtTime[] {
    return Array.from(this.#recent.all(), ({ time, items }) => ({ time, events: items }));
  }

  /** Flushes the held events if they are due. */
  timer(): void {
    if (this.#c.nowMs >= this.nextMs) this.flush();
  }

  /** Delivers all held events. */
  flush(): void {
    const held = [...this.#held.values()];
    this.#held.clear();
    this.#quietMs = this.#latestMs = Infinity;
    for (const events of held) for (const event of events) this.#deliver(event);
  }

  #accept(event: UserEventMessage): boolean {
    const { name, payload } = event;
    const result = this.#recent.add(event.time, { name, payload }, this.clock.time);
    if (result === "old") this.#c.counters.old++;
    if (result !== "new") return false;
    this.#c.counters.events++;
    if (event.coalesce && this.#c.config.coalesceQuietMs > 0) this.#hold(event);
    else this.#deliver(event);
    return true;
  }

  #hold(event: UserEventMessage): void {
    const { nowMs, config } = this.#c;
    const held = this.#held.get(event.name);
    if (held === undefined || held[0]!.time < event.time) {
      if (held === undefined && this.#held.size >= maxHeldNames) this.flush();
      this.#held.set(event.name, [event]);
    } else if (held[0]!.time === event.time && held.length < maxHeldPerName) held.push(event);
    this.#quietMs = nowMs + config.coalesceQuietMs;
    if (this.#latestMs === Infinity) this.#latestMs = nowMs + config.coalesceMaxMs;
  }

  #deliver(event: UserEventMessage): void {
    this.#c.emit({ type: "user_event", ...event });
  }
}

function sameEvent(a: EventContent, b: EventContent): boolean {
  return a.name === b.name && sameBytes(a.payload, b.payload);
}
