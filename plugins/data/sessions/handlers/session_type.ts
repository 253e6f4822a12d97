/**
 * Runs the handlers of a session type on drafts, and turns their changes into row writes.
 *
 * A draft is a handler's `context`, with a decoded copy of the state. Afterwards that copy is
 * encoded and compared with the stored bytes, so that only a real change is validated and written.
 * A table's built-in methods, such as `put`, are its _standard_ methods.
 *
 * Most steps return an `Eventual`: a plain value, or a promise if a handler or schema is
 * asynchronous. So a synchronous call costs no promise. This class neither locks a key nor appends
 * to the log.
 *
 * `run` first finds the state that the handler starts from:
 *
 * | the session                    | starts from                                             |
 * |--------------------------------|---------------------------------------------------------|
 * | has this `stateVersion`        | its stored bytes                                        |
 * | has an older one               | the result of `migrate`, or `Unreadable` if that fails  |
 * | is new, with `create`          | the result of `create`                                  |
 * | is new, without `create`       | `noState`: reading the state throws until it is set     |
 * | is called by a standard method | `noState`                                               |
 *
 * A record's `usedAt` is the time from which its expiry counts, or 0 if it was stored without
 * `expireAfter`. A _touch_ is a write that only advances it, after a read.
 */
import { hash } from "node:crypto";
import { sameBytes } from "@mycnet/protocols/bytes";
import { decode, encode, encodeShared } from "@mycnet/protocols/codec";
import {
  appendEvents,
  deleteSession,
  type ReadRow,
  type Retention,
  type Row,
  type SessionRecord,
  type StoredTimer,
  writeRecord,
} from "@mycnet/protocols/sessions";
import {
  allocate as fromSlab,
  type AnySchema,
  asPromise,
  CallError,
  type CallFacts,
  checkStateSchema,
  copyOf,
  type Host,
  noRecord,
  type SessionDefinition,
  sessionLimits,
  stateVersionOf,
} from "../../../../core/mod.ts";
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import { strippedFields } from "../../../shared/records/unknown_fields.ts";
import { sentFieldsOf } from "../../../shared/fields/sent_fields.ts";
import { andThen, type Eventual } from "../../../shared/records/eventual.ts";
import type {
  ConvertedState,
  ConvertInput,
  KeyedState,
  VersionedState,
} from "../requests/states.ts";
import { fillDefaults } from "../../../shared/records/state_defaults.ts";
import type { OutboxReceiver } from "../../shards/outbox/receiver.ts";
import { checkLimit } from "../../shards/rows/limits.ts";
import { isParked } from "../../shards/rows/stored_timers.ts";
import type { Work } from "../../shards/term/running_handlers.ts";
import type { ShardType } from "../../shards/term/shard_type.ts";
import { checkHandlers } from "./check_handlers.ts";
import {
  Draft,
  type DraftSubject,
  type Effects,
  noteAssignments,
  readOnlyError,
  requireAssignment,
} from "./draft.ts";
import { declaredRule, type ExpiryRule, Lifetime, touchFraction } from "./lifetime.ts";
import { type Origin, parseState, validated } from "./state_parsing.ts";
import { parkedCheckMs } from "./timer_rules.ts";

/** The handlers of a session type, whose types were checked by `Sessions.host`. */
export type AnyHandlers = Readonly<Record<string, (...values: unknown[]) => unknown>>;

/** A method with its handler. */
export interface SessionMethod extends Work {
  readonly name: string;
  readonly input: AnySchema;
  readonly output: AnySchema;
  readonly timeout: number | string | undefined;
  /** As declared. See {@linkcode hasOutsideEffects}. */
  readonly outsideEffects: boolean | undefined;
  /** True if it may run on a backup. */
  readonly anyCopy: boolean;
  /** True for a method that every table has. */
  readonly isStandard: boolean;
  readonly handler: (input: unknown, draft: Draft) => unknown;
}

/** One run of a handler. */
export interface Invocation extends DraftSubject {
  readonly method: SessionMethod;
  readonly input: unknown;
  /** True for a repeating timer, which must not keep its session from expiring. */
  readonly keepsExpiry?: boolean;
  /** The id of the transaction that it is part of. */
  readonly transaction?: string;
}

/** The validated outcome of a handler. */
export interface Outcome {
  readonly result: unknown;
  /** The encoded state, or undefined if the handler changed nothing at all. */
  readonly state: Uint8Array | undefined;
  /** The unique values that the change has claimed. Dispose of them once it is stored or staged. */
  readonly claims?: Disposable | undefined;
}

/** What the indexes of a type add to the checks and conversions of its states. */
export interface StateIndexing {
  /** Throws if an index cannot hold a state. */
  check(type: SessionType, state: Uint8Array): void;
  /** Returns the conversion for `ConvertInput.index`, or undefined if the type lacks that index. */
  converter(type: SessionType, input: ConvertInput): StateConverter | undefined;
}

/** Returns a stored state as this host's code sees it. */
export type StateConverter = (stored: KeyedState) => Promise<ConvertedState>;

/** The handler of a method that every table has. It assigns only states that it has parsed. */
export type StandardHandler = (type: SessionType, input: unknown, draft: Draft) => unknown;

/** What a session type needs of the node. */
export interface TypeDependencies {
  readonly host: Host;
  /** Returns false while the host's wall time has yet to be compared with that of other nodes. */
  readonly isTimeKnown?: () => boolean;
  readonly receivers?: Iterable<OutboxReceiver>;
  readonly indexing?: StateIndexing;
  /** The handlers of the methods that every table has. */
  readonly standardHandlers?: Readonly<Record<string, StandardHandler>>;
}

/** A state that cannot be decoded or migrated. */
interface Unreadable {
  readonly error: unknown;
}

const retention: Retention = {
  count: sessionLimits.retainedEvents,
  bytes: sessionLimits.retainedEventBytes,
};
const hashLength = 12;
/** The state of a draft that has none until its handler assigns one. */
const noState = new Uint8Array();

/** True if a handler may tell others about the state, which must then not be rolled back. */
export function hasOutsideEffects(method: SessionMethod): boolean {
  return method.outsideEffects ?? !method.isSynchronous;
}

/** A session definition with its handlers. */
export class SessionType implements ShardType {
  readonly hasEngine = false;
  readonly name: string;
  readonly definition: SessionDefinition;
  readonly host: Host;
  readonly methods: ReadonlyMap<string, SessionMethod>;
  readonly receivers: Iterable<OutboxReceiver>;
  readonly indexing: StateIndexing | undefined;
  /** A hash of the source text of `migrate`, which shows whether two hosts convert alike. */
  readonly migrateHash: string;
  /** The expiry options as text. A backup serves reads only if its text equals the primary's. */
  readonly readOptions: string;
  /** The expiry rule of this host's code. A shard's may be longer during a deploy. */
  readonly rule: ExpiryRule;
  readonly lifetime: Lifetime;
  readonly isTimeKnown: () => boolean;
  /**
   * The top-level fields in which some stored state does not match the schema. It is cleared once
   * all states have passed the schema check. `""` stands for the state as a whole.
   */
  readonly mismatchedFields: Set<string> = new Set();
  readonly #handlers: AnyHandlers;
  readonly #stateVersion: number;

  /** @throws `invalid_argument` if a handler is missing. */
  constructor(
    definition: SessionDefinition,
    handlers: AnyHandlers,
    dependencies: TypeDependencies,
  ) {
    const { host, isTimeKnown = () => true, receivers = [], indexing, standardHandlers } =
      dependencies;
    const { stateVersion = 1 } = definition.session;
    this.name = definition.name;
    this.definition = definition;
    this.host = host;
    this.receivers = receivers;
    this.#handlers = handlers;
    this.#stateVersion = stateVersion;
    this.isTimeKnown = isTimeKnown;
    this.rule = declaredRule(definition);
    this.lifetime = new Lifetime({ ...this.rule, since: 0 });
    this.readOptions = this.expires ? `${this.rule.afterMs} ${this.rule.from}` : "";
    const declared = Object.entries(definition.methods).filter(([name]) => name !== "subscribe");
    checkStateSchema(definition.name, definition.session.state);
    checkHandlers(definition, handlers);
    this.indexing = indexing;
    this.migrateHash = hash("sha256", String(handlers.migrate), "base64url").slice(0, hashLength);
    this.methods = new Map(declared.map(([name, declaration]) => {
      const { input, output, timeout, readOnly = false, outsideEffects } = declaration;
      const isStandard = stateVersionOf(declaration) !== undefined;
      const handler = isStandard
        ? standardHandlers![name].bind(undefined, this)
        : handlers[name]!.bind(handlers);
      const method = {
        name,
        input,
        output,
        timeout,
        readOnly,
        outsideEffects,
        anyCopy: declaration.anyCopy === true,
        isStandard,
        handler,
      };
      return [name, { ...method, isSynchronous: undefined, recentMs: 0 }];
    }));
  }

  /** Orders the deploys of a type: it rises with `version` and with `stateVersion`. */
  get deployVersion(): number {
    return this.definition.version + this.#stateVersion;
  }

  /** The version of the states that this host stores. */
  get stateVersion(): number {
    return this.#stateVersion;
  }

  /** True if the type has `expireAfter`. */
  get expires(): boolean {
    return this.rule.afterMs !== Infinity;
  }

  /** True if a record was stored under a higher `stateVersion` than this host's. */
  isNewer({ stateVersion }: SessionRecord): boolean {
    return stateVersion > this.#stateVersion;
  }

  /** True if a record was stored under a lower `stateVersion` than this host's. */
  isOlder({ stateVersion }: VersionedState): boolean {
    return stateVersion < this.#stateVersion;
  }

  /** Returns an older record as this host would store it. It throws if `migrate` does. */
  async migrate<R extends VersionedState>(key: string, record: R): Promise<R> {
    const state = await this.#migrated(key, record);
    if (state instanceof Uint8Array) return { ...record, stateVersion: this.#stateVersion, state };
    throw state.error;
  }

  /** Converts a decoded state of an earlier version, and does not validate the result. */
  convert(state: unknown, stateVersion: number): Eventual<unknown> {
    const migrated = this.#handlers.migrate!(state, stateVersion);
    return asPromise(migrated) ?? migrated;
  }

  /**
   * Validates an operator's state, and returns it in the form to store. Unknown fields are kept.
   * @param isEdited true if it was made from a stored state. A table then keeps the unknown fields
   * that a strict schema would refuse.
   */
  accept(key: string, given: VersionedState, isEdited = false): Eventual<Uint8Array> {
    const kind = isEdited ? "supplied" : "imported";
    const { state, stateVersion } = given;
    if (stateVersion === this.#stateVersion) {
      return this.#encodeState(decodeState(state), "the state", { kind, state });
    }
    return andThen(this.#migrated(key, given, kind), (migrated) => {
      if (migrated instanceof Uint8Array) return migrated;
      throw migrated.error;
    });
  }

  /** Runs a handler. It throws if the handler does, or if any of its output is invalid. */
  run(invocation: Invocation, call: CallFacts): Eventual<Outcome> {
    const { record, method } = invocation;
    // A table's own handlers read the record themselves, since its layout may be the caller's.
    const startsEmpty = method.isStandard || (record === undefined && !this.#handlers.create);
    if (startsEmpty) return this.#runOn(noState, invocation, call);
    if (record?.stateVersion === this.#stateVersion) {
      return this.#runOn(record.state, invocation, call);
    }
    const state = record === undefined
      ? this.#created(invocation)
      : this.#migrated(invocation.key, record);
    return andThen(state, (it) => this.#runOn(it, invocation, call));
  }

  /**
   * Returns the writes that store an outcome. A read has none, unless it defers the expiry.
   * @param eventFloor new events get higher numbers, since lower ones may have been used and lost.
   */
  writesOf(
    invocation: Invocation,
    { state }: Outcome,
    time: number,
    read: ReadRow,
    eventFloor: number,
  ): Row[] {
    const { key, record, effects } = invocation;
    if (state === undefined) return this.touchOf(key, record, time);
    const rows = effects.sent?.rows(this.host, read) ?? [];
    const usedAt = this.#usedAtAfterChange(invocation, time);
    const events = effects.events === undefined
      ? record?.events
      : appendEvents(key, record?.events, effects.events, retention, read, rows, eventFloor);
    effects.lastEvent = events?.last ?? 0;
    if (effects.deleted) deleteSession(key, events, read, rows);
    else {
      const { timers } = effects;
      const stateVersion = this.#stateVersion;
      rows.push(this.write(key, { stateVersion, state, usedAt, timers, events, changedAt: time }));
    }
    return rows;
  }

  /** Returns the writes that renumber a session's events to above `floor`, if they are below it. */
  moveOfEvents(
    key: string,
    record: SessionRecord | undefined,
    read: ReadRow,
    floor: number,
  ): Row[] {
    if (record?.events === undefined || record.events.last >= floor) return [];
    const rows: Row[] = [];
    const events = appendEvents(key, record.events, [], retention, read, rows, floor);
    return [...rows, this.write(key, { ...record, events })];
  }

  /** Returns the time from which a session's expiry counts after a change. */
  #usedAtAfterChange(invocation: Invocation, time: number): number {
    const { record, method, keepsExpiry } = invocation;
    if (!this.expires) return 0;
    if (keepsExpiry) return record!.usedAt;
    if (this.rule.from !== "creation" || record === undefined) return time;
    // A life that counts from creation starts again only if a table's write replaces an ended one.
    const isReplaced = method.isStandard && method.name !== "update" && this.hasExpired(invocation);
    return isReplaced ? time : record.usedAt || time;
  }

  /** True if a fixed life has ended, although the session may not have been deleted yet. */
  hasExpired({ record, lifetime }: Pick<DraftSubject, "record" | "lifetime">): boolean {
    return this.expires && record !== undefined && lifetime.hasEnded(record, this.host.wallTime());
  }

  /** Returns the write that defers a session's expiry after a read, if one is due. */
  touchOf(key: string, record: SessionRecord | undefined, time: number): Row[] {
    const isDue = record !== undefined && this.#isTouchDue(record, time);
    return isDue ? [this.write(key, { ...record, usedAt: time })] : [];
  }

  /**
   * True if a backup must pass a read to the primary, because the answer depends on expiry. A
   * backup's clock may be ahead of the primary's, or so far behind that it would never find a touch
   * due.
   * @param ownerOptions the owner's `readOptions`, if they are known. A deploy may have changed
   * them.
   */
  needsOwner(record: SessionRecord, ownerOptions: string | undefined): boolean {
    // A `usedAt` shows that some host has had `expireAfter`, even if this one has not.
    if (ownerOptions === undefined) return this.expires || record.usedAt !== 0;
    if (ownerOptions !== this.readOptions) return true;
    if (!this.expires) return false;
    const time = this.host.wallTime();
    return time < record.usedAt || this.#isTouchDue(record, time) ||
      this.lifetime.hasEnded(record, time);
  }

  /** True if a read has to defer a session's expiry. */
  #isTouchDue({ usedAt }: SessionRecord, time: number): boolean {
    // A session from before `expireAfter` has no time yet.
    if (!this.expires || (this.rule.from !== "lastCall" && usedAt !== 0)) return false;
    return time - usedAt >= this.rule.afterMs * touchFraction;
  }

  /**
   * Returns the write that stores a record. Its bytes may share a slab: the memtable copies them.
   */
  write(
    key: string,
    record: SessionRecord,
    allocate: (bytes: number) => Uint8Array = fromSlab,
  ): Row {
    return this.writeUntil(key, record, this.lifetime.deletionOf(record), allocate);
  }

  /**
   * Like `write`, for a session that expires at another time than this host's code says. A session
   * with a parked timer, which waits for an operator, is also made due for a periodic check.
   */
  writeUntil(
    key: string,
    record: SessionRecord,
    expiresAt: number,
    allocate: (bytes: number) => Uint8Array = fromSlab,
  ): Row {
    const checkAt = record.timers.some(isParked) ? this.host.wallTime() + parkedCheckMs : Infinity;
    return writeRecord(key, record, Math.min(expiresAt, checkAt), allocate);
  }

  /** Returns the initial state. It is stored only if the handler then changes the session. */
  #created({ key, method }: Invocation): Eventual<Uint8Array> {
    const created = this.#handlers.create!(key);
    const later = asPromise(created);
    if (later !== undefined) method.isSynchronous = false;
    return andThen(later ?? created, (it) => this.#encodeState(it, "the state from create"));
  }

  /**
   * Returns a state in this host's version, or the error of `migrate` as `Unreadable`.
   * @throws `unavailable` for a newer state.
   */
  #migrated(
    key: string,
    { state, stateVersion }: VersionedState,
    kind: Origin["kind"] = "migrated",
  ): Eventual<Uint8Array | Unreadable> {
    if (stateVersion > this.#stateVersion) {
      const message = `${this.name}/${key} has state version ${stateVersion}, but its ` +
        `host has version ${this.#stateVersion}`;
      const remedy = "Deploy the newer code on all hosts.";
      throw new CallError("unavailable", message, { remedy });
    }
    try {
      const migrated = this.convert(decodeState(state), stateVersion);
      const encoded = this.#encodeState(migrated, "the state from migrate", { kind, state });
      return encoded instanceof Promise ? encoded.catch((error) => ({ error })) : encoded;
    } catch (error) {
      return { error };
    }
  }

  /** Runs the handler on a draft of `before`, with the schema's new defaults filled in. */
  #runOn(
    before: Uint8Array | Unreadable,
    invocation: Invocation,
    call: CallFacts,
  ): Eventual<Outcome> {
    const { key, method, input, effects } = invocation;
    const draft = new Draft(this, call, invocation);
    let hasNewDefaults = false;
    if (before instanceof Uint8Array && before !== noState) {
      try {
        draft.state = decodeState(before);
        hasNewDefaults = fillDefaults(this.definition.session.state, draft.state);
        if (hasNewDefaults) before = encode(draft.state, "state");
      } catch (error) {
        before = { error };
      }
    }
    if (before === noState) {
      requireAssignment(draft, effects, () => noRecord(this.name, key));
    } else if (!(before instanceof Uint8Array)) {
      forbidState(draft, before);
    } else if (invocation.record === undefined && !method.readOnly) {
      // Assigning a state creates the session, even if it equals the initial state.
      noteAssignments(draft, effects);
    }
    const result = method.handler(input, draft);
    const later = asPromise(result);
    if (later === undefined) {
      method.isSynchronous ??= true;
      return this.#finish(before, hasNewDefaults, draft, result, invocation);
    }
    method.isSynchronous = false;
    return later.then((result) => this.#finish(before, hasNewDefaults, draft, result, invocation));
  }

  /**
   * Compares the draft with the state that it started from, and validates what has changed.
   * @param hasNewDefaults true if `stored` has defaults that the session's record lacks.
   */
  #finish(
    stored: Uint8Array | Unreadable,
    hasNewDefaults: boolean,
    draft: Draft,
    result: unknown,
    invocation: Invocation,
  ): Eventual<Outcome> {
    const { method, record, effects } = invocation;
    effects.closed = true;
    if (stored === noState && !effects.deleted) return this.#finishEmpty(draft, result, invocation);
    const state = effects.deleted ? undefined : draft.state;
    // With an unreadable state, only a deletion gets here: reading `draft.state` has thrown.
    const before = stored instanceof Uint8Array ? stored : record!.state;
    const timers = record?.timers;
    const hasEffects = changesMoreThanState(effects, record);
    const isSame = effects.deleted || sameBytes(encodeShared(state, "state"), before);
    // A computed default, such as a random id, must be stored once a handler has seen it.
    const storesDefaults = hasNewDefaults && record !== undefined && !method.readOnly;
    if (isSame) {
      if (!hasEffects && !storesDefaults) return { result, state: undefined };
      if (storesDefaults && !effects.deleted) checkStateSize(before);
    } else if (method.readOnly) {
      if (!hasSameValue(before, state)) throw readOnlyError(draft, "changed the state");
      if (!hasEffects) return { result, state: undefined };
    }
    // The services layer checks the result too, but only after the change has been committed.
    let checked = validated(method.output, result, "the result");
    if (hasEffects) checked = andThen(checked, () => this.#checkEffects(effects, timers));
    const encoded = andThen(checked, () => {
      if (isSame) return before;
      return this.#encodeState(state, "the state", { kind: "handled", state: before });
    });
    return andThen(encoded, (state) => ({ result, state }));
  }

  /** Like `#finish`, for a draft that started without a state. */
  #finishEmpty(
    draft: Draft,
    result: unknown,
    invocation: Invocation,
  ): Eventual<Outcome> {
    const { key, method, record, effects } = invocation;
    if (!effects.creates) {
      const hasTimers = record === undefined && effects.timers.length > 0;
      if (hasTimers || (effects.events ?? effects.sent)) throw noRecord(this.name, key);
      return { result, state: undefined };
    }
    if (method.readOnly) throw readOnlyError(draft, "changed the state");
    // The standard handlers have parsed the state, and put the stored unknown fields back.
    if (method.isStandard) {
      const state = encodeState(draft.state);
      const isSame = record?.stateVersion === this.#stateVersion && sameBytes(state, record.state);
      return { result, state: isSame && !this.hasExpired(invocation) ? undefined : state };
    }
    const checked = andThen(
      validated(method.output, result, "the result"),
      () => this.#checkEffects(effects),
    );
    const encoded = andThen(checked, () => this.#encodeState(draft.state, "the state"));
    return andThen(encoded, (state) => ({ result, state }));
  }

  /** Validates the new events and timers, and stamps those timers with their origin. */
  #checkEffects(effects: Effects, old: readonly StoredTimer[] = []): Eventual<unknown> {
    const { events, timers } = effects;
    let checked: Eventual<unknown>;
    for (const event of events ?? []) {
      const schema = this.definition.session.events!;
      checked = andThen(checked, () => validated(schema, decode(event), "an event"));
    }
    for (const timer of timers.filter((it) => !old.includes(it))) {
      const schema = this.methods.get(timer.method)!.input;
      const what = `the input of timer "${timer.name}"`;
      checked = andThen(checked, () => validated(schema, decode(timer.input), what));
      checked = andThen(checked, (parsed) => this.#stampOrigin(effects, timer, schema, parsed));
    }
    return checked;
  }

  /** By a timer's origin, a host with other code notices that it would lose fields of the input. */
  #stampOrigin(effects: Effects, timer: StoredTimer, schema: AnySchema, parsed: unknown): void {
    const { name, due, method, input, failures, policy } = timer;
    const { version } = this.definition;
    const sent = decode(input);
    const sentFields = sentFieldsOf(schema, sent);
    // With the first version and no listed fields, a stamp would tell a reader nothing.
    if (version <= 1 && sentFields === undefined) return;
    const origin = { version, strippedFields: strippedFields(sent, parsed).length, sentFields };
    const stamped = { name, due, method, input, failures, policy, origin };
    effects.timers = effects.timers.map((it) => it === timer ? stamped : it);
  }

  #encodeState(state: Eventual<unknown>, what: string, origin?: Origin): Eventual<Uint8Array> {
    return andThen(
      state,
      (it) => andThen(parseState(this.definition, it, what, origin), encodeState),
    );
  }
}

/** True if a handler has published, sent, created or deleted anything, or changed the timers. */
function changesMoreThanState(effects: Effects, record: SessionRecord | undefined): boolean {
  if (effects.events !== undefined || effects.sent !== undefined) return true;
  if (effects.erasesHistory) return true;
  const changesExistence = effects.deleted ? record !== undefined : effects.creates;
  if (changesExistence) return true;
  return record === undefined ? effects.timers.length > 0 : effects.timers !== record.timers;
}

/** A state of an earlier release may encode differently although nothing has changed it. */
function hasSameValue(stored: Uint8Array, state: unknown): boolean {
  return sameBytes(encode(decodeState(stored)), encodeShared(state, "state"));
}

/** Makes every use of a draft's state throw. Its handler can then only delete the session. */
function forbidState(draft: Draft, { error }: Unreadable): void {
  const fail = (): never => {
    throw error;
  };
  Object.defineProperty(draft, "state", { get: fail, set: fail });
}

function encodeState(state: unknown): Uint8Array {
  const bytes = copyOf(encodeShared(state, "state"));
  checkStateSize(bytes);
  return bytes;
}

function checkStateSize({ length }: Uint8Array): void {
  checkLimit("the session's state", length, sessionLimits.stateBytes, "bytes");
}
