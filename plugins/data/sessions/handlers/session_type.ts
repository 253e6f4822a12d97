/**
 * Runs the handlers of a session type on drafts, and turns their changes into row writes.
 *
 * A draft is a handler's `context`, with a decoded copy of the state. Afterwards that copy is
 * encoded and compared with the stored bytes, so that only a real change is validated and written.
 * A table's built-in methods, such as `put`, are its _standard_ methods. They need no draft.
 *
 * This class neither locks a key nor appends to the log. A draft starts from this state:
 *
 * | the session                    | starts from                                             |
 * |--------------------------------|---------------------------------------------------------|
 * | has this `stateVersion`        | its stored bytes                                        |
 * | has an older one               | the result of `migrate`, or `Unreadable` if that fails  |
 * | is new, with `create`          | the result of `create`                                  |
 * | is new, without `create`       | `noState`: reading the state throws until it is set     |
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
  checkStateSchema,
  copyOf,
  type Host,
  noRecord,
  type SessionDefinition,
  sessionLimits,
  stateVersionOf,
} from "../../../../core/mod.ts";
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import { oldestFormat } from "../../../shared/node/cluster_format.ts";
import { strippedFields } from "../../../shared/records/unknown_fields.ts";
import { isAllDeclared } from "../../../shared/records/known_fields.ts";
import { sentFieldsOf } from "../../../shared/fields/sent_fields.ts";
import { andThen, type Eventual } from "../../../shared/records/eventual.ts";
import type {
  ConvertedState,
  ConvertInput,
  KeyedState,
  VersionedState,
} from "../requests/states.ts";
import { fillDefaults } from "../../../shared/records/state_defaults.ts";
import { pinDefaults } from "../../../shared/records/stored_defaults.ts";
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
import type { HandlerRun } from "./handler_run.ts";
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
  /** The stored and the new state, where the handler has them decoded, so that no index has to. */
  readonly decoded?: DecodedStates | undefined;
}

/** Each is undefined, or exactly what its bytes decode to. */
export interface DecodedStates {
  readonly before: unknown;
  readonly after: unknown;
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

/** The handler of a method that every table has. It parses the states that it returns. */
export type StandardHandler = (type: SessionType, invocation: Invocation) => Promise<Outcome>;

/** What a session type needs of the node. */
export interface TypeDependencies {
  readonly host: Host;
  /** Returns false while the host's wall time has yet to be compared with that of other nodes. */
  readonly isTimeKnown?: () => boolean;
  /** Returns the cluster's format, as far as this node knows it. */
  readonly clusterFormat?: () => number;
  readonly receivers?: Iterable<OutboxReceiver>;
  readonly indexing?: StateIndexing;
  /** The handlers of the methods that every table has. */
  readonly standardHandlers?: Readonly<Record<string, StandardHandler>>;
}

/** A state that cannot be decoded or migrated. */
interface Unreadable {
  readonly error: unknown;
}

/** The state that a draft has started from. */
interface DraftStart {
  readonly state: Uint8Array;
  /** True if it has defaults that the session's record lacks. */
  readonly hasNewDefaults: boolean;
  /** True unless the schema is known to declare all its fields. */
  readonly mayHaveUnknownFields?: boolean;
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
  readonly clusterFormat: () => number;
  /**
   * The top-level fields in which some stored state does not match the schema. It is cleared once
   * all states have passed the schema check. `""` stands for the state as a whole.
   */
  readonly mismatchedFields: Set<string> = new Set();
  readonly #handlers: AnyHandlers;
  readonly #standardHandlers: TypeDependencies["standardHandlers"];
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
    this.#standardHandlers = standardHandlers;
    this.#stateVersion = stateVersion;
    this.isTimeKnown = isTimeKnown;
    this.clusterFormat = dependencies.clusterFormat ?? (() => oldestFormat);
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
      const method = {
        name,
        input,
        output,
        timeout,
        readOnly,
        outsideEffects,
        anyCopy: declaration.anyCopy === true,
        isStandard,
      };
      return [name, { ...method, isSynchronous: isStandard ? true : undefined, recentMs: 0 }];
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
    this.#checkNotNewer(key, record);
    const state = await this.#migrated(record, "migrated");
    return { ...record, stateVersion: this.#stateVersion, state };
  }

  /** Converts a decoded state of an earlier version, and does not validate the result. */
  async convert(state: unknown, stateVersion: number): Promise<unknown> {
    return await this.#handlers.migrate!(state, stateVersion);
  }

  /**
   * Validates an operator's state, and returns it in the form to store. Unknown fields are kept.
   * @param isEdited true if it was made from a stored state. It then keeps the unknown fields
   * that a strict schema would refuse.
   */
  accept(key: string, given: VersionedState, isEdited = false): Eventual<Uint8Array> {
    const kind = isEdited ? "supplied" : "imported";
    const { state, stateVersion } = given;
    if (stateVersion === this.#stateVersion) {
      return this.#encodeState(decodeState(state), "the state", { kind, state });
    }
    this.#checkNotNewer(key, given);
    return this.#migrated(given, kind);
  }

  /** Runs a handler. It throws if the handler does, or if any of its output is invalid. */
  async run(invocation: Invocation, run: HandlerRun): Promise<Outcome> {
    const { key, method, input, record, effects } = invocation;
    using _run = run;
    if (method.isStandard) return await this.#standardHandlers![method.name](this, invocation);

    let before: Uint8Array | Unreadable = record?.state ?? noState;
    if (record === undefined && this.#handlers.create !== undefined) {
      before = await this.#created(invocation);
    } else if (record !== undefined && record.stateVersion !== this.#stateVersion) {
      this.#checkNotNewer(key, record);
      before = await this.#migrated(record, "migrated").catch((error) => ({ error }));
    }
    const draft = new Draft(this, run, invocation);
    const start = this.#fillDraft(draft, before, invocation);

    let result: unknown;
    try {
      result = this.#handlers[method.name](input, draft);
      const later = asPromise(result);
      method.isSynchronous = later === undefined && method.isSynchronous !== false;
      // Nothing that a synchronous handler has left for later may count as a part of it.
      if (later !== undefined) result = await later;
    } finally {
      effects.closed = true;
      run.finish();
    }

    const change = this.#changeOf(draft, start, invocation);
    if (change === "none") return { result, state: undefined };
    const origin = start.mayHaveUnknownFields
      ? { kind: "handled" as const, state: start.state }
      : undefined;
    // The state is taken before any await, since it may share objects with the next handler's.
    const [state] = await Promise.all([
      change === "effects" ? start.state : this.#encodeState(draft.state, "the state", origin),
      this.#checkOutput(invocation, result),
    ]);
    return { result, state };
  }

  /** The services layer checks the result too, but only after the change has been committed. */
  async #checkOutput({ method, effects, record }: Invocation, result: unknown): Promise<void> {
    await validated(method.output, result, "the result");
    await this.#checkEffects(effects, record?.timers ?? []);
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

  /** See `ShardType`. The rule in force on a shard may be longer than that of this host's code. */
  mayHaveExpired(record: SessionRecord): boolean {
    return this.expires && this.lifetime.endOf(record) <= this.host.wallTime();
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
  async #created({ key, method }: Invocation): Promise<Uint8Array> {
    const created = this.#handlers.create!(key);
    if (asPromise(created) !== undefined) method.isSynchronous = false;
    return await this.#encodeState(await created, "the state from create");
  }

  /** @throws `unavailable` for a state that newer code has stored. */
  #checkNotNewer(key: string, { stateVersion }: VersionedState): void {
    if (stateVersion <= this.#stateVersion) return;
    const message = `${this.name}/${key} has state version ${stateVersion}, but its ` +
      `host has version ${this.#stateVersion}`;
    throw new CallError("unavailable", message, { remedy: "Deploy the newer code on all hosts." });
  }

  /** Returns an older state in this host's version. */
  async #migrated(older: VersionedState, kind: Origin["kind"]): Promise<Uint8Array> {
    const { state, stateVersion } = older;
    const migrated = await this.convert(decodeState(state), stateVersion);
    return await this.#encodeState(migrated, "the state from migrate", { kind, state });
  }

  /** Gives a draft its state, with the schema's new defaults filled in. */
  #fillDraft(draft: Draft, before: Uint8Array | Unreadable, invocation: Invocation): DraftStart {
    const { key, method, record, effects } = invocation;
    if (before === noState) {
      requireAssignment(draft, effects, () => noRecord(this.name, key));
      return { state: noState, hasNewDefaults: false };
    }
    try {
      if (!(before instanceof Uint8Array)) throw before.error;
      draft.state = decodeState(before);
      const schema = this.definition.session.state;
      const hasNewDefaults = fillDefaults(schema, draft.state);
      const mayHaveUnknownFields = !method.readOnly && !isAllDeclared(schema, draft.state);
      const state = hasNewDefaults ? encode(draft.state, "state") : before;
      // Assigning a state creates the session, even if it equals the initial state.
      if (record === undefined && !method.readOnly) noteAssignments(draft, effects);
      return { state, hasNewDefaults, mayHaveUnknownFields };
    } catch (error) {
      forbidState(draft, error);
      return { state: record?.state ?? noState, hasNewDefaults: false };
    }
  }

  /**
   * Returns what a handler has changed: nothing, only other things than the state, or the state.
   * @throws if it must not make that change.
   */
  #changeOf(draft: Draft, start: DraftStart, invocation: Invocation): "none" | "effects" | "state" {
    const { key, method, record, effects } = invocation;
    const hasEffects = changesMoreThanState(effects, record);
    if (effects.deleted) return hasEffects ? "effects" : "none";
    if (start.state === noState && !effects.creates) {
      if (hasEffects) throw noRecord(this.name, key);
      return "none";
    }
    // This throws for an unreadable state, which a handler can only delete.
    const { state } = draft;
    const isSame = sameBytes(encodeShared(state, "state"), start.state);
    if (!isSame && !method.readOnly) return "state";
    if (!isSame && (start.state === noState || !hasSameValue(start.state, state))) {
      throw readOnlyError(draft, "changed the state");
    }
    // A computed default, such as a random id, must be stored once a handler has seen it.
    const storesDefaults = start.hasNewDefaults && record !== undefined && !method.readOnly;
    if (storesDefaults) checkStateSize(start.state);
    return hasEffects || storesDefaults ? "effects" : "none";
  }

  /** Validates the new events and timers, and stamps those timers with their origin. */
  async #checkEffects(effects: Effects, old: readonly StoredTimer[]): Promise<void> {
    for (const event of effects.events ?? []) {
      await validated(this.definition.session.events!, decode(event), "an event");
    }
    for (const timer of effects.timers) {
      if (old.includes(timer)) continue;
      const stamped = await this.#stamped(timer);
      effects.timers = effects.timers.map((it) => it === timer ? stamped : it);
    }
  }

  /**
   * Validates a new timer, and returns it with its input's defaults and its origin. By that, a host
   * with other code notices that it would lose fields of the input.
   */
  async #stamped(timer: StoredTimer): Promise<StoredTimer> {
    const { name, due, method, failures, policy } = timer;
    const { version } = this.definition;
    const schema = this.methods.get(method)!.input;
    const sent = decode(timer.input);
    const output = await validated(schema, sent, `the input of timer "${name}"`);
    const parsed = { bytes: timer.input, input: sent, output };
    // Each firing of a repeating timer needs defaults of its own, such as a new id.
    const { bytes: input } = policy?.everyMs ? parsed : await pinDefaults(schema, parsed);
    const sentFields = sentFieldsOf(schema, sent);
    // With the first version and no listed fields, a stamp would tell a reader nothing.
    if (version <= 1 && sentFields === undefined) return { ...timer, input };
    const origin = { version, strippedFields: strippedFields(sent, output).length, sentFields };
    return { name, due, method, input, failures, policy, origin };
  }

  #encodeState(state: unknown, what: string, origin?: Origin): Eventual<Uint8Array> {
    return andThen(parseState(this.definition, state, what, origin), encodeState);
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
function forbidState(draft: Draft, error: unknown): void {
  const fail = (): never => {
    throw error;
  };
  Object.defineProperty(draft, "state", { get: fail, set: fail });
}

/** Returns the bytes to store for a parsed state. @throws `too_large`. */
export function encodeState(state: unknown): Uint8Array {
  const bytes = copyOf(encodeShared(state, "state"));
  checkStateSize(bytes);
  return bytes;
}

function checkStateSize({ length }: Uint8Array): void {
  checkLimit("the session's state", length, sessionLimits.stateBytes, "bytes");
}
