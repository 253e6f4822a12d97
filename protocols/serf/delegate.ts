/** Serf's implementation of memberlist's delegate, through which the SWIM machine calls Serf. */
import type { SwimDelegate } from "../swim/context.ts";
import type { SwimMember } from "../swim/table.ts";
import type { Context } from "./context.ts";
import type { Coordinates } from "./coordinates.ts";
import type { UserEvents } from "./events.ts";
import type { LamportClock } from "./lamport.ts";
import type { Members } from "./members.ts";
import type { IncomingQueries, OutgoingQueries } from "./queries.ts";
import {
  decodeIntent,
  decodePushPull,
  decodeQuery,
  decodeQueryResponse,
  decodeRelay,
  decodeTags,
  decodeUserEvent,
  encodeIntent,
  encodePushPull,
  type IntentMessage,
  maxMessageBytes,
  type PushPullMessage,
  serfMessage,
} from "./wire/messages.ts";

/** The components of the machine that the dispatcher uses. */
export interface DispatcherDependencies {
  readonly clock: LamportClock;
  readonly queryClock: LamportClock;
  readonly members: Members;
  readonly events: UserEvents;
  readonly outgoing: OutgoingQueries;
  readonly incoming: IncomingQueries;
  /** False once this node has started to leave. */
  active(): boolean;
  /** True while a join without replay is in flight. */
  ignoresPast(): boolean;
  /** True if a newcomer ignores past events, whichever side has begun the push/pull. */
  skipsOldEvents?(): boolean;
  /** Broadcasts a join intent for this node. */
  refute(): void;
}

/**
 * Decodes and validates incoming messages and push/pulls, passes them to the responsible component,
 * and rebroadcasts new ones.
 *
 * A push/pull is fully decoded before any of it is applied, and all its clocks must be within the
 * allowed jump. Members that left are applied first. A push/pull shows only that a leave came after
 * the given status time, so the leave gets that time plus one, and a join in the same exchange must
 * not be applied before it.
 */
export class Dispatcher {
  readonly #c: Context;
  readonly #dependencies: DispatcherDependencies;
  #hasMerged = false;

  constructor(context: Context, dependencies: DispatcherDependencies) {
    this.#c = context;
    this.#dependencies = dependencies;
  }

  /** Handles a user message. The bytes are valid only during the call. */
  receive(bytes: Uint8Array): void {
    const { counters } = this.#c;
    counters.messages++;
    if (bytes.length === 0 || bytes.length > maxMessageBytes) return void counters.malformed++;
    try {
      this.#dispatch(bytes);
    } catch (error) {
      if (!isMalformed(error)) throw error;
      counters.malformed++;
    }
  }

  /** Merges the remote state of a push/pull. */
  merge(bytes: Uint8Array, join: boolean): void {
    const { counters, config } = this.#c;
    if (bytes[0] !== serfMessage.pushPull) return void counters.malformed++;
    let state: PushPullMessage;
    try {
      state = decodePushPull(bytes, 2 * config.maxMembers);
    } catch (error) {
      if (!isMalformed(error)) throw error;
      return void counters.malformed++;
    }
    this.#apply(state, join);
  }

  #dispatch(bytes: Uint8Array): void {
    const { events, outgoing, incoming } = this.#dependencies;
    const c = this.#c;
    switch (bytes[0]) {
      case serfMessage.leave:
        if (this.#intent(decodeIntent(bytes, "leave"), c.config.maxClockJump)) {
          c.rebroadcast("intents", bytes);
        }
        return;
      case serfMessage.join:
        if (this.#intent(decodeIntent(bytes, "join"), c.config.maxClockJump)) {
          c.rebroadcast("intents", bytes);
        }
        return;
      case serfMessage.userEvent:
        if (events.handle(decodeUserEvent(bytes), c.config.maxClockJump)) {
          c.rebroadcast("events", bytes);
        }
        return;
      case serfMessage.query:
        if (incoming.handle(decodeQuery(bytes))) c.rebroadcast("queries", bytes);
        return;
      case serfMessage.queryResponse:
        return outgoing.handleResponse(decodeQueryResponse(bytes));
      case serfMessage.relay:
        return incoming.relay(decodeRelay(bytes));
    }
    c.counters.unknown++;
  }

  /** Applies an intent. Returns true if it is new and should be rebroadcast. */
  #intent(intent: IntentMessage, maxJump: number): boolean {
    const { clock, members, active, refute } = this.#dependencies;
    const { counters, nowMs } = this.#c;
    if (!clock.admits(intent.time, maxJump)) {
      counters.clockJumps++;
      return false;
    }
    clock.witness(intent.time);
    const result = members.handleIntent(intent, active(), nowMs);
    if (result === "refute") {
      counters.refutations++;
      refute();
    }
    return result === "news";
  }

  #apply(state: PushPullMessage, join: boolean): void {
    const { clock, queryClock, events } = this.#dependencies;
    const { config, counters } = this.#c;
    const { time, eventTime, queryTime, statusTimes } = state;
    const jump = config.maxSyncClockJump;
    const clocks = [[clock, time], [events.clock, eventTime], [queryClock, queryTime]] as const;
    if (!clocks.every(([clock, time]) => clock.admits(time, jump))) {
      for (const [clock, time] of clocks) clock.approach(time, jump);
      return void counters.clockJumps++;
    }
    const isNewcomer = this.#isNewTo(state) && this.#dependencies.skipsOldEvents?.();
    this.#hasMerged = true;
    // The remote clocks hold the next times to be used, so the last used times are one less.
    for (const [clock, time] of clocks) clock.witness(time - 1);
    const left = new Set(state.left);
    for (const node of left) {
      const after = (statusTimes.get(node) ?? 0) + 1;
      this.#intent({ kind: "leave", time: after, node, prune: false }, jump);
    }
    for (const [node, statusTime] of statusTimes) {
      if (left.has(node)) continue;
      this.#intent({ kind: "join", time: statusTime, node, prune: false }, jump);
    }
    this.#repeatPrunes(statusTimes.keys());
    if (isNewcomer || (join && this.#dependencies.ignoresPast())) events.ignoreBefore(eventTime);
    for (const { time, events: items } of state.events) {
      for (const { name, payload } of items) {
        events.handle({ time, name, payload, coalesce: false }, jump);
      }
    }
  }

  /** True at the first push/pull, and if this node has so far met only other newcomers. */
  #isNewTo({ statusTimes }: PushPullMessage): boolean {
    if (!this.#hasMerged) return true;
    const hasSeenNoEvent = this.#dependencies.events.clock.time === 1;
    return hasSeenNoEvent && statusTimes.size > 1 && !statusTimes.has(this.#c.name);
  }

  /** A push/pull carries no prunes, so they are gossiped again if the other side has missed them. */
  #repeatPrunes(names: Iterable<string>): void {
    const { clock, members } = this.#dependencies;
    const c = this.#c;
    for (const node of names) {
      if (!members.wasPruned(node)) continue;
      const intent = { kind: "leave", time: clock.tick(), node, prune: true } as const;
      members.handleIntent(intent, true, c.nowMs);
      c.broadcast("intents", encodeIntent(c.writer, intent));
    }
  }
}

/**
 * True for a decoder's WireError. Compares by name, because `instanceof` fails for a second copy of
 * the class.
 */
function isMalformed(error: unknown): boolean {
  return error instanceof Error && error.name === "WireError";
}

/** The components of the machine that the delegate uses. */
export interface DelegateDependencies extends DispatcherDependencies {
  readonly coordinates: Coordinates;
}

const announcementOf = ({ name, meta, incarnation }: SwimMember) => ({
  name,
  tags: decodeTags(meta),
  incarnation,
});

/** The delegate of one machine. */
export class Delegate implements SwimDelegate {
  readonly #c: Context;
  readonly #dependencies: DelegateDependencies;
  readonly #dispatcher: Dispatcher;

  constructor(context: Context, dependencies: DelegateDependencies) {
    this.#c = context;
    this.#dependencies = dependencies;
    this.#dispatcher = new Dispatcher(context, dependencies);
  }

  /** Handles a user message. */
  notifyMsg(bytes: Uint8Array, nowMs: number): void {
    this.#c.enter(nowMs);
    this.#dispatcher.receive(bytes);
  }

  /** True if any broadcasts are queued. */
  hasBroadcasts(): boolean {
    return this.#c.queued > 0;
  }

  /** Takes broadcasts to piggyback on a packet. */
  getBroadcasts(overhead: number, limit: number): readonly Uint8Array[] {
    return this.#c.takeBroadcasts(overhead, limit, Math.max(1, this.#dependencies.members.size));
  }

  /** Returns the local state for a push/pull. */
  localState(_join: boolean): Uint8Array {
    const { clock, queryClock, members, events } = this.#dependencies;
    return encodePushPull(this.#c.writer, {
      time: clock.time,
      statusTimes: members.statusTimes(),
      left: members.leftNames(),
      eventTime: events.clock.time,
      events: events.remembered(),
      queryTime: queryClock.time,
    });
  }

  /** Merges the remote state of a push/pull. */
  mergeRemoteState(bytes: Uint8Array, join: boolean, nowMs: number): void {
    this.#c.enter(nowMs);
    this.#dispatcher.merge(bytes, join);
  }

  /** Returns the payload for acks. */
  ackPayload(): Uint8Array {
    return this.#dependencies.coordinates.payload();
  }

  /** A probe was answered. */
  pingComplete(member: SwimMember, rttMs: number, payload: Uint8Array, nowMs: number): void {
    this.#c.enter(nowMs);
    this.#c.handler.answered?.(member.name, nowMs);
    if (this.#dependencies.members.get(member.name) === undefined) return;
    this.#dependencies.coordinates.measured(member.name, rttMs, payload);
  }

  /** Returns the reason to reject a member, if any. */
  notifyAlive(member: SwimMember): string | undefined {
    return this.#admit(member, false);
  }

  /** Returns the reason to reject a push/pull, if any. */
  notifyMerge(members: readonly SwimMember[]): string | undefined {
    for (const member of members) {
      const reason = this.#admit(member, true);
      if (reason !== undefined) return reason;
    }
    return undefined;
  }

  /** Returns whether a member at another address is newer than the known member of that name. */
  succeeds(other: SwimMember, known: SwimMember): boolean | undefined {
    return this.#c.handler.succeeds?.(announcementOf(other), announcementOf(known));
  }

  #admit({ name, address, meta }: SwimMember, merge: boolean): string | undefined {
    const { handler } = this.#c;
    if (handler.admit === undefined) return undefined;
    return handler.admit({ name, address, tags: decodeTags(meta) }, merge);
  }
}
