/**
 * The context of a running handler. A handler may fail halfway, so it works on a draft: its own
 * copy of the state, and a list of its other effects. They are stored together after it has
 * returned.
 */
import { encode } from "@mycnet/protocols/codec";
import type { Priority } from "@mycnet/protocols/frame";
import type { Principal } from "@mycnet/protocols/identity";
import type { SessionRecord, StoredTimer } from "@mycnet/protocols/sessions";
import {
  bindMethods,
  CallError,
  type CallFacts,
  clientOf,
  type DeleteSessionOptions,
  handlerLog,
  type Host,
  type JobOptions,
  type Logger,
  option,
  type QueueDefinition,
  type RepeatingSessionTimer,
  requestIdOf,
  type SessionCallContext,
  type SessionContext,
  type SessionDefinition,
  sessionLimits,
  type SessionMethods,
  type SessionTimer,
  validateOptions,
  type WorkflowDefinition,
} from "../../../../core/mod.ts";
import { SentMessages } from "../../shards/outbox/outbox_rows.ts";
import {
  openOutbox,
  type OutboxReceiver,
  type OutboxWriter,
  receiverOf,
} from "../../shards/outbox/receiver.ts";
import { checkLimit } from "../../shards/rows/limits.ts";
import { addJobInHandler } from "../../shared/jobs.ts";
import { runInHandler, type RunSender } from "../../shared/run_messages.ts";
import type { Lifetime } from "./lifetime.ts";
import { repeats, scheduleOf, timerRules } from "./timer_rules.ts";

/** A handler's changes besides those to the state. */
export class Effects {
  /** The session's timers. The array is replaced, never modified. */
  timers: readonly StoredTimer[];
  /** The encoded events that the handler published. */
  events: Uint8Array[] | undefined;
  /** The number of the last of those events, once their writes have been prepared. */
  lastEvent = 0;
  /** The jobs and workflow messages for the outbox. */
  sent: SentMessages | undefined;
  /** True if the handler has assigned the state of a session that is not stored yet. */
  creates = false;
  deleted = false;
  erasesHistory = false;
  /** True once the handler has returned or has been given up. */
  closed = false;

  constructor(timers: readonly StoredTimer[]) {
    this.timers = timers;
  }
}

/** The settings of a session type that a draft needs. */
export interface DraftOwner {
  readonly definition: SessionDefinition;
  readonly host: Pick<Host, "wallTime" | "log">;
  readonly receivers: Iterable<OutboxReceiver>;
}

/** The call and the session that a draft is for. */
export interface DraftSubject {
  readonly key: string;
  /** A timer's call has no `sessionCall`. */
  readonly call: CallFacts & Partial<Pick<SessionCallContext, "sessionCall">>;
  /** The session before the call, or undefined if it does not exist. */
  readonly record: SessionRecord | undefined;
  readonly effects: Effects;
  /** The expiry rule that is in force on the session's shard. */
  readonly lifetime: Lifetime;
}

/** The context that a handler gets. */
export class Draft implements SessionContext<unknown, SessionMethods, unknown> {
  static {
    bindMethods(this);
  }

  readonly key: string;
  state: unknown;
  readonly #owner: DraftOwner;
  readonly #call: CallFacts;
  readonly #effects: Effects;
  readonly #subject: DraftSubject;

  constructor(owner: DraftOwner, call: CallFacts, subject: DraftSubject) {
    this.key = subject.key;
    this.state = undefined;
    this.#owner = owner;
    this.#call = call;
    this.#effects = subject.effects;
    this.#subject = subject;
  }

  get exists(): boolean {
    return this.#subject.record !== undefined;
  }

  get service(): string {
    return this.#call.service;
  }

  get method(): string {
    return this.#call.method;
  }

  get caller(): Principal {
    return this.#call.caller;
  }

  get signal(): AbortSignal {
    return this.#call.signal;
  }

  get metadata(): Readonly<Record<string, string>> {
    return this.#call.metadata;
  }

  get client(): CallFacts["client"] {
    return clientOf(this.metadata);
  }

  get priority(): Priority {
    return this.#call.priority;
  }

  get affinity(): string | undefined {
    return this.#call.affinity;
  }

  get fencingEpoch(): number | undefined {
    return this.#call.fencingEpoch;
  }

  get log(): Logger {
    const { service, method, key } = this;
    return handlerLog(this.#owner.host.log, { service, method, key, requestId: requestIdOf(this) });
  }

  deadline(): number {
    return this.#call.deadline();
  }

  publish(event: unknown): void {
    const effects = this.#writableEffects("publish");
    if (this.#owner.definition.session.events === undefined) {
      throw new TypeError(`${this.service} cannot publish: declare \`events\` in defineSession`);
    }
    const value = encode(event, "event");
    checkLimit("the event", value.length, sessionLimits.eventBytes, "bytes");
    const events = effects.events ??= [];
    checkLimit("the call", events.length + 1, sessionLimits.retainedEvents, "events");
    const bytes = events.reduce((sum, it) => sum + it.length, value.length);
    checkLimit("the call", bytes, sessionLimits.retainedEventBytes, "bytes of events");
    events.push(value);
  }

  setTimer(
    name: string,
    timer: SessionTimer<SessionMethods> | RepeatingSessionTimer<SessionMethods>,
  ): void {
    const { method, input } = timer;
    const effects = this.#writableEffects("setTimer");
    if (typeof name !== "string") throw new TypeError("setTimer: the name must be a string");
    validateOptions("setTimer", timer, timerRules);
    if (method === "subscribe" || !Object.hasOwn(this.#owner.definition.methods, method)) {
      throw new TypeError(`setTimer: ${this.service} has no method "${method}"`);
    }
    const { due, policy } = scheduleOf(timer, this.#owner.host.wallTime());
    const isOneShot = policy === undefined || !repeats(policy);
    if (isOneShot && due > this.#endOfFixedLife) return this.#refuseLateTimer(name);
    const bytes = encode(input, "input");
    checkLimit("the timer", name.length + bytes.length, sessionLimits.timerBytes, "bytes");
    const others = effects.timers.filter((it) => it.name !== name);
    checkLimit("the session", others.length + 1, sessionLimits.timers, "timers");
    effects.timers = [...others, { name, due, method, input: bytes, failures: 0, policy }];
  }

  /** The time at which `expireFrom: "creation"` ends the session, or `Infinity`. */
  get #endOfFixedLife(): number {
    const { record, lifetime } = this.#subject;
    if (lifetime.rule.from !== "creation") return Infinity;
    // A session that is new, or was stored without `expireAfter`, starts its life now.
    return lifetime.endOf({ usedAt: record?.usedAt || this.#owner.host.wallTime() });
  }

  /**
   * Throws for a timer that would be due after its session has expired. If a timer's handler sets
   * it, this only warns: that handler has no caller to see the error, and would be retried for
   * ever.
   */
  #refuseLateTimer(name: string): void {
    if (this.#subject.call.sessionCall === undefined) {
      this.log.warn("A timer was not set, because the session's fixed life ends first", { name });
      return this.clearTimer(name);
    }
    const message = `setTimer: "${name}" would be due after the fixed life of its session`;
    throw new CallError("invalid_argument", message, {
      remedy: 'Set an earlier time, raise expireAfter, or remove expireFrom: "creation".',
    });
  }

  clearTimer(name: string): void {
    const effects = this.#writableEffects("clearTimer");
    const others = effects.timers.filter((it) => it.name !== name);
    if (others.length < effects.timers.length) effects.timers = others;
  }

  queue(
    definition: QueueDefinition,
  ): { add(input: unknown, options?: JobOptions): { id: string } } {
    return { add: (input, options) => addJobInHandler(this, definition, input, options) };
  }

  workflow(definition: WorkflowDefinition, id: string): RunSender<void> {
    return runInHandler(this, definition, id);
  }

  /** See `outboxOf`. */
  [openOutbox](operation: string): OutboxWriter {
    this.#writableEffects(operation);
    const { receivers } = this.#owner;
    return {
      receivers,
      send: (destination, message) => {
        const effects = this.#writableEffects(operation);
        const receiver = receiverOf(receivers, destination);
        effects.sent ??= new SentMessages();
        effects.sent.add(receiver, destination, message);
      },
    };
  }

  delete(options?: DeleteSessionOptions): void {
    validateOptions("delete", options, { eraseHistory: option.boolean });
    const effects = this.#writableEffects("delete");
    effects.deleted = true;
    if (options?.eraseHistory) effects.erasesHistory = true;
  }

  /** Returns the effects to add to. Throws if the method is read-only or its handler has ended. */
  #writableEffects(what: string): Effects {
    if (this.#owner.definition.methods[this.method]?.readOnly) {
      throw readOnlyError(this, `called ${what}`);
    }
    if (!this.#effects.closed) return this.#effects;
    throw new TypeError(`${what} was called after ${this.service}/${this.method} had ended`);
  }
}

/** Makes reading a draft's state throw until one is assigned. */
export function requireAssignment(draft: Draft, effects: Effects, error: () => unknown): void {
  let state: unknown;
  Object.defineProperty(draft, "state", {
    get() {
      if (effects.creates) return state;
      throw error();
    },
    set(assigned: unknown): void {
      state = assigned;
      effects.creates = true;
    },
  });
}

/** Makes an assignment to a new session's state count as a change, whatever its value. */
export function noteAssignments(draft: Draft, effects: Effects): void {
  let { state } = draft;
  Object.defineProperty(draft, "state", {
    get: () => state,
    set(assigned: unknown): void {
      state = assigned;
      effects.creates = true;
    },
  });
}

/** Returns the error for a change by a read-only method. */
export function readOnlyError({ service, method }: CallFacts, what: string): CallError {
  return new CallError("internal", `${service}/${method} is read-only, but ${what}`, {
    remedy: "Nothing was changed. Remove the change from the handler, or readOnly from the method.",
  });
}
