/** What a call to a session carries besides its input. The services and sessions plugins share it. */
import type { CallContext, CallOptions, ServiceDefinition } from "../contracts/services.ts";
import { sessionLimits } from "../contracts/sessions.ts";
import type { ParentCall } from "./call_context.ts";
import { isSessionType } from "./define_service.ts";
import type { ErrorReason } from "./error_reason.ts";
import { CallError } from "./failure.ts";

/** The session fields of a call. A retry has the same `client` and `sequence`. */
export interface SessionCall {
  /** Set by the host if `authorize` has refused the call, which then may only get a stored result. */
  readonly refusal?: unknown;
  /** The session's key. */
  readonly key: string;
  /** True if the caller's key had a mark that `key` lacks. See marked_keys.ts. */
  readonly isKeyMarked?: boolean | undefined;
  /** A random id of one series of calls. A node has a few for each type. */
  readonly client: string;
  /** The call's number among the calls of that client, from 1. */
  readonly sequence: number;
  /** The client will never retry a call with a lower number. */
  readonly acknowledged: number;
  /** The sessions whose handlers are waiting for this call, as `type/key`, outermost first. */
  readonly chain: readonly string[];
  /** The caller's `idempotencyKey`, if any. */
  readonly idempotencyKey: string | undefined;
  /** True if `@mycnet/client` has made up that key, and so repeats it only for minutes. */
  readonly isKeyAutomatic?: boolean | undefined;
  /** The transaction that the call belongs to, if any. */
  readonly transaction: string | undefined;
  /** The lowest `version` of the type that may run the call. Absent: any. */
  readonly version?: number | undefined;
  /** For a method that every table has: the layout of the caller's records. Absent: the host's. */
  readonly stateVersion?: number | undefined;
  /** For such a method. Absent for a gateway or the command line: the host's schema stands in. */
  readonly tableCaller?: TableCaller | undefined;
  /** Set by the host if the caller, or its gateway's client, may update a record, but not read it. */
  readonly hidesRecord?: boolean | undefined;
  /** Set by the host for a gateway's call whose `authorize` function may have read the session. */
  readonly permit?: Permit | undefined;
  /** For a table's `get`: further keys on the same host. The answer has a result for each key. */
  readonly otherKeys?: readonly string[] | undefined;
  /** Set by the host for such a read: how many bytes of states its answer may still take. */
  readonly room?: { bytes: number } | undefined;
  /** The number of the client's previous call to the key, if that is unfinished. */
  readonly after?: number | undefined;
  /** True if the client's next call to the key may be sent before this one is answered. */
  readonly isPipelined?: boolean | undefined;
}

/** The decision of an `authorize` function, which holds for one state of a session. */
export interface Permit {
  /** How long the decision took, in ms. */
  readonly tookMs: number;
  /** True if the decision holds for this encoded state, which is undefined without a session. */
  covers(state: Uint8Array | undefined): boolean;
  /** Has the function decide on the committed state. Never rejects: see `refusal`. */
  renew(state: Uint8Array | undefined): Promise<void>;
  /** Set once the function has refused the call, or has failed. */
  readonly refusal: { readonly error: unknown } | undefined;
}

/** What the caller of a table's method says about its own schema. */
export interface TableCaller {
  /** The fingerprint of its schema. With it, results are whole records. */
  readonly digest?: string | undefined;
  /** The `FieldMask` of its schema, once a host has had another one. */
  readonly mask?: readonly object[] | undefined;
  /** With the mask: the input as that schema parses it, in a list that is empty if it is the same. */
  readonly parsed?: readonly unknown[] | undefined;
  /** The fields that an update removes, even if they allow null. */
  readonly removed?: readonly string[] | undefined;
  /** The digest that the whole record must still have. */
  readonly expected?: string | undefined;
  /** The fields to which the caller has added defaults. A default may differ each time it is made. */
  readonly defaults?: Readonly<Record<string, unknown>> | undefined;
  /**
   * Set if the caller's schema has rules for the whole record: the digest of the record with which
   * it has checked an update, or "". The host answers any other with a {@linkcode RecordToCheck}.
   */
  readonly checked?: string | undefined;
}

/** The `details` of the failure with which a host has its caller check an update, and repeat it. */
export interface RecordToCheck {
  /** The encoded record, in the caller's layout. */
  readonly recordToCheck: Uint8Array;
  readonly digest: string;
}

/** The first item of each attempt of a subscription. */
export interface SubscriptionMarker {
  /** The sequence number after which the events start. */
  readonly sequence: number;
  readonly marker: true;
  /**
   * A random id. Subscriptions that have the same one get the same events and the same end, so a
   * gateway needs only one of them. Absent where middleware wraps the stream.
   */
  readonly feed?: string | undefined;
}

/** Returns true if an item of a subscription is a marker and not an event. */
export function isMarker(item: unknown): item is SubscriptionMarker {
  return (item as Partial<SubscriptionMarker>).marker === true;
}

/**
 * Returns the failure of a subscription that is resumed at a later position than its own. A session
 * without events is at position 0, where `after` asks for whatever is kept, so its owner cannot tell.
 */
export function gapBetween(own: number | undefined, resumed: number): CallError | undefined {
  if (own !== 0 || resumed === 0) return undefined;
  return eventsMissed("the session no longer keeps its first events, which the subscriber missed");
}

/** Returns the error of a subscription that cannot go on without a gap. */
export function eventsMissed(message: string): CallError {
  return new CallError("not_found", message, {
    remedy: "Read the session's state again, and subscribe without `after`.",
    details: { reason: "events_missed" },
  });
}

/** The error of a shareable subscription whose owner has changed. Its readers subscribe again. */
export const feedInterrupted = { code: "unavailable", details: { feedInterrupted: true } } as const;

/** Returns true for the `details` of a {@linkcode feedInterrupted} error. */
export function isFeedInterrupted(details: unknown): boolean {
  return details === feedInterrupted.details;
}

/** The hidden method of every session type: for prepare, commit and abort, and to move a shard. */
export const controlMethod = "mycnetTransaction";

/** The hidden stream of tables and queues that says when something may have changed (watch.ts). */
export const changesMethod = "mycnetChanges";

/** The error with which a host has the caller look up the key's owner again and retry. */
export function notOwner(message: string, mayHaveRun: boolean, reason?: ErrorReason): CallError {
  const details = { notOwner: true, ...reason && { reason } };
  return new CallError("unavailable", message, { ...mayHaveRun && { mayHaveRun }, details });
}

/** Returns true for the `details` of a {@linkcode notOwner} error. */
export function isNotOwner(details: unknown): boolean {
  return (details as { notOwner?: unknown } | null | undefined)?.notOwner === true;
}

/** The error with which a host has the caller send a call again once the previous one is over. */
export function outOfTurn(): CallError {
  const details = { notOwner: true, outOfTurn: true };
  return new CallError("unavailable", "the call is ahead of its turn", { details });
}

/** What is known of a call or a timer's run. A session's handler gets this, and a log of its own. */
export type CallFacts = Omit<CallContext, "log">;

/** The context that `services.serve` gives to the handlers of a session definition. */
export interface SessionCallContext extends CallContext {
  /** The validated session fields of the call. */
  readonly sessionCall: SessionCall;
  /** The input before parsing, in canonical form. Only a call with an idempotency key has it. */
  readonly sentInput?: Uint8Array | undefined;
  /** The input before parsing stripped any field. Only a method that every table has gets it. */
  readonly unparsedInput?: unknown;
  /** The served call, whose deadline and metadata nested calls inherit. */
  readonly ambient: ParentCall;
  /** Like `signal.aborted`, but does not create the signal. */
  readonly isAborted: boolean;
  /** Lets the caller's next call to the key start, because this one's outcome is in the log. */
  endTurn(): void;
}

/** A table's record that was read without a call. */
export interface DirectRecord {
  /** The encoded record, or undefined if the key has none. */
  readonly state: Uint8Array | undefined;
  /** Set if the caller gets the record only after this, so that other work has its turn. */
  readonly pause: Promise<void> | undefined;
}

/** The outcome of a read without a call. Undefined means that it needs a call. */
export type DirectRead = DirectRecord | undefined | Promise<DirectRecord | undefined>;

/** What a session type's host decides about a call before it passes through middleware. */
export interface SessionAdmission {
  /** True if the caller's next call should wait on this node for this one, and not be refused. */
  isPipelined(method: string, call: SessionCall): boolean;
  /** True if a call with `after` may start now. It is then not refused for being ahead. */
  mayRunAhead(method: string, call: SessionCall): boolean;
  /** True if a node that is short of memory refuses the call. Others finish work, or only read. */
  isNewWork(method: string, call: SessionCall): boolean;
  /** True if an earlier attempt of the call has stored its result. */
  hasResult?(method: string, call: SessionCall): Promise<boolean>;
  /** Returns what an `authorize` function could read of a key now, for a {@linkcode Permit}. */
  stateOf?(key: string): Promise<Uint8Array | undefined>;
  /** Returns the id of the node that leads a key's shard, if that is known. */
  ownerOf?(key: string): string | undefined;
  /**
   * Answers a table's `get` from this node's copy, with the whole record in the host's layout.
   * Gives undefined if that needs the disk or the primary.
   * @param mayWait allows a promise, which never rejects, while the copy catches up.
   */
  getAtOnce?(key: string, mayWait: boolean): DirectRead;
}

/** The key of the {@linkcode SessionAdmission} among the handlers that `services.serve` gets. */
export const admissionKey: unique symbol = Symbol.for("mycnet.session_admission");

/** Returns why a value is not a session key, or undefined if it is one. */
export function keyProblem(key: unknown): string | undefined {
  if (typeof key !== "string") return `the session key is ${typeof key}; it must be a string`;
  if (!key.isWellFormed()) return "the session key has a lone surrogate; it must be valid Unicode";
  const { keyBytes } = sessionLimits;
  // A UTF-16 code unit takes at most three bytes.
  const bytes = 3 * key.length <= keyBytes ? key.length : new TextEncoder().encode(key).length;
  if (bytes >= 1 && bytes <= keyBytes) return undefined;
  return `the session key has ${bytes} bytes; it must have 1 to ${keyBytes}`;
}

/** Returns why a value is not the name of a partition, or undefined if it is one. */
export function partitionProblem(name: unknown): string | undefined {
  const isName = typeof name === "string" && !name.includes("/") && keyProblem(name) === undefined;
  return isName ? undefined : 'the name must be the part of a key before its first "/"';
}

/** The session that a call goes to. */
export interface SessionAddress {
  readonly key: string;
  readonly transaction?: string | undefined;
  /** See {@linkcode SessionCall.isKeyAutomatic}. */
  readonly isKeyAutomatic?: boolean | undefined;
  /** Reads of a table that are made together with the same object share a request for each host. */
  readonly batch?: object | undefined;
  /** For a subscription that goes on after a reload: the position that it has reached. */
  readonly position?: number | undefined;
  /** See {@linkcode SessionCall.otherKeys}. */
  readonly otherKeys?: readonly string[] | undefined;
}

/** The client of all sessions of a type, as `services.client` returns it with the option `keyed`. */
export type KeyedClient = Readonly<
  Record<string, (input: unknown, options?: CallOptions, session?: SessionAddress) => unknown>
>;

/** Returns the client of one session. @throws `invalid_argument` for an invalid key. */
export function bindSession(client: KeyedClient, session: SessionAddress): unknown {
  const problem = keyProblem(session.key);
  if (problem !== undefined) throw new CallError("invalid_argument", problem);
  const bound: Record<string, unknown> = {};
  for (const name in client) {
    const call = client[name];
    bound[name] = (input: unknown, options?: CallOptions) => call(input, options, session);
  }
  return bound;
}

/** @throws `invalid_argument` unless `defineSession` created the definition. */
export function checkSessionType(method: string, definition: ServiceDefinition): void {
  if (isSessionType(definition)) return;
  const message = `${method}: ${definition?.name ?? "the first argument"} is not a session type; ` +
    "create one with defineSession, or use node.serve and node.client for a service";
  throw new CallError("invalid_argument", message);
}
