/**
 * Runs calls on a shard's primary: in order, at most once, and answered only when committed.
 * `call` has all the steps of a plain call. Timers reuse `run`, `admit` and `store`.
 */
import { createHash } from "node:crypto";
import { sameBytes } from "@mycnet/protocols/bytes";
import { decode, encode } from "@mycnet/protocols/codec";
import {
  type Change,
  decodeRecord,
  idempotencyRow,
  recordRow,
  type Row,
  type SessionRecord,
} from "@mycnet/protocols/sessions";
import {
  BackgroundCall,
  CallError,
  logLimits,
  markedKeyError,
  notOwner,
  runInBox,
  type SessionCall,
  type SessionCallContext,
} from "../../../../core/mod.ts";
import {
  checkSameClient,
  claimsDigest,
  differentClaims,
  nestedClientDigest,
} from "../../../shared/calls/gateway_client.ts";
import { kindOfWork, RecentDurations } from "../../../shared/calls/recent_durations.ts";
import { workRefused } from "../../../shared/node/refused_work.ts";
import { causeOfHandler, causeOfTransaction } from "../handlers/causes.ts";
import { Effects } from "../handlers/draft.ts";
import { HandlerRun } from "../handlers/handler_run.ts";
import { bytesOfResult } from "../../../shared/encoding/encoded_result.ts";
import {
  hasOutsideEffects,
  type Invocation,
  type Outcome,
  type SessionMethod,
  type SessionType,
} from "../handlers/session_type.ts";
import type { Outbox } from "../../shards/outbox/outbox.ts";
import { messageRowsIn } from "../../shards/outbox/outbox_rows.ts";
import type { PrimaryBase } from "../../shards/primary/primary.ts";
import { receiptOf } from "../../shards/term/receipts.ts";
import type { Counters } from "../../shards/term/shard_type.ts";
import type { Subscriptions } from "../../shards/term/subscriptions.ts";
import type { Term } from "../../shards/term/term.ts";
import type { Staging } from "../../shards/transactions/staging.ts";
import type { ShardExpiry } from "../expiry/shard_expiry.ts";
import {
  encodeKeyedResult,
  endOfKeyedResult,
  type KeyedResult,
  keyedResultOf,
} from "../../shards/rows/keyed_results.ts";
import { type Admission, admitAll } from "./admission.ts";
import { KeyLock } from "./key_lock.ts";
import { GrowthCredit } from "./growth_credit.ts";
import { decodeOutcome, encodeError, encodeResult } from "./stored_outcomes.ts";

/** The short life of an idempotency key, in ms: of an automatic one, or one that is only in memory. */
export const idempotencyMs: number = 10 * 60_000;
/** How long a user's idempotency key lasts on disk, in ms. A job may be retried hours later. */
const userKeyMs = 24 * 3600_000;
/** Pipelined calls do not run ahead while this many bytes are uncommitted, to prevent overload. */
const maxAheadBytes = 1024 * 1024;
/** A running backup saves a state of this size before its handler runs. See `#saveForBackup`. */
const largeStateBytes = 16 * 1024;

/** A call's result, and the outbox rows that must be delivered before its caller gets it. */
interface Answer {
  readonly result: unknown;
  readonly messages: readonly string[];
}

/** The calls of one shard, on its primary. */
export class Calls {
  /** A feature may replace it before the shard serves. */
  admission: Admission = admitAll;
  readonly expiry: ShardExpiry;
  readonly #type: SessionType;
  readonly #term: Term;
  readonly #outbox: Outbox;
  readonly #subscriptions: Subscriptions;
  readonly #counters: Counters;
  readonly #credit: GrowthCredit;
  /** The running times of calls that had to wait for their keys, for load shedding. */
  readonly #durations = new RecentDurations();

  constructor(primary: PrimaryBase<SessionType>, expiry: ShardExpiry) {
    const { type, term, outbox, subscriptions, counters } = primary;
    this.expiry = expiry;
    this.#type = type;
    this.#term = term;
    this.#outbox = outbox;
    this.#subscriptions = subscriptions;
    this.#counters = counters;
    this.#credit = new GrowthCredit(term);
  }

  /** Runs a call when its turn comes, and answers once its outcome is committed. */
  async call(method: SessionMethod, input: unknown, context: SessionCallContext): Promise<unknown> {
    const term = this.#term;
    const { host } = this.#type;
    const { key, chain, permit } = context.sessionCall;
    const arrivedMs = host.now();

    // With nothing to wait for, the handler starts at once, and so counts for the server's time slice.
    using lock = new KeyLock(host, term, context);
    const locking = lock.acquire();
    if (locking !== undefined) await locking;
    const loading = term.prefetch(key);
    if (loading !== undefined) await loading;
    this.#deleteIfExpired(key);
    if (permit !== undefined) await lock.renewPermit();
    // Handlers pause while the shard moves, but not nested ones: the move may await their parent.
    const moving = chain.length === 0 ? term.handlers.hold(method, context.deadline()) : undefined;
    if (moving !== undefined) await moving;
    if (term.isOpen && this.#mustAwaitCommit(method, key)) await term.untilCommitted();
    this.#checkStillWanted(context);
    if (lock.wasBusy) this.#checkTimeLeft(method, context, arrivedMs);

    const startedMs = host.now();
    let answer: Answer;
    try {
      answer = await this.#runOnce(method, input, context);
    } catch (error) {
      return term.fail(error);
    } finally {
      // The key's next call may start before this one is committed.
      lock.release();
      context.endTurn();
    }

    await term.untilCommitted();
    if (answer.messages.length > 0) {
      await this.#outbox.untilDelivered(answer.messages, context.deadline());
    }
    if (lock.wasBusy) this.#durations.record(kindOfWork(method.name, key), startedMs, host.now());
    return answer.result;
  }

  /** Runs the handler and stores its outcome. A retry gets the outcome of the first attempt. */
  async #runOnce(
    method: SessionMethod,
    input: unknown,
    context: SessionCallContext,
  ): Promise<Answer> {
    const { key, permit } = context.sessionCall;
    const earlier = this.#earlierResult(method, input, context);
    if (earlier !== undefined) {
      this.#counters.duplicates++;
      // The first attempt's messages may still be in the outbox.
      return { result: decodeOutcome(this.#type.name, earlier), messages: this.#outbox.lastRows() };
    }
    if (permit?.refusal !== undefined) throw permit.refusal.error;
    const record = this.#term.recordOf(key);
    if (record !== undefined && record.state.length >= largeStateBytes) this.#saveForBackup(key);
    const invocation = this.invocationOf(method, input, context, record);

    let outcome: Outcome;
    let claims: Disposable | undefined;
    try {
      outcome = await this.run(invocation, context);
      const claiming = this.admit(invocation, outcome);
      claims = claiming && await claiming;
    } catch (error) {
      // The error of an aborted attempt is not the call's outcome: its retry runs the handler.
      if (needsReceipt(method, context) && !context.isAborted) {
        this.#storeReceipt(encodeError(this.#type.name, error), context);
      }
      throw error;
    }
    using _claims = claims;
    const { result, state } = outcome;
    const rows = this.store(invocation, outcome, context);
    if (state === undefined && needsReceipt(method, context)) {
      this.#storeReceipt(encodeResult(result), context);
    }
    return { result, messages: messageRowsIn(rows) };
  }

  /** Returns what a handler needs to run on a record. */
  invocationOf(
    method: SessionMethod,
    input: unknown,
    call: SessionCallContext,
    record: SessionRecord | undefined,
  ): Invocation {
    const { key } = call.sessionCall;
    const effects = new Effects(record?.timers ?? []);
    return { key, method, input, call, record, effects, lifetime: this.expiry.lifetime };
  }

  /** A handler that may call others must not tell them about changes that could still be lost. */
  #mustAwaitCommit(method: SessionMethod, key: string): boolean {
    return hasOutsideEffects(method) && this.#term.isChanging(key);
  }

  /** Renews the outdated permit of a read, and returns the committed record that it now covers. */
  async permittedRecord(context: SessionCallContext): Promise<SessionRecord | undefined> {
    const term = this.#term;
    const { key, permit } = context.sessionCall;
    using lock = new KeyLock(this.#type.host, term, context);
    await lock.acquire();
    await lock.renewPermit();
    if (permit?.refusal !== undefined) throw permit.refusal.error;
    if (term.isChanging(key)) await term.untilCommitted();
    return term.recordOf(key);
  }

  /** Deletes an expired session, so that a call does not revive it. It needs the key's lock. */
  #deleteIfExpired(key: string): void {
    if (!this.#type.expires) return;
    const term = this.#term;
    const record = term.recordOf(key);
    if (this.expiry.isOver(record) && !term.growth.refusesDeletions) {
      this.expiry.delete(key, record!);
    }
  }

  /** Runs a call of a transaction, which holds the key. Its writes are staged until the commit. */
  async stage(
    method: SessionMethod,
    input: unknown,
    context: SessionCallContext,
    staging: Staging,
  ): Promise<unknown> {
    const { key, permit } = context.sessionCall;
    // A permit covers the stored state, so that state must not be deleted under it.
    if (permit === undefined && !staging.hasChanged(recordRow(key))) {
      staging.checkLive();
      this.#deleteIfExpired(key);
    }
    if (this.#mustAwaitCommit(method, key)) await this.#term.untilCommitted();
    staging.checkLive();
    const hasMovedEvents = !method.readOnly && this.#moveEvents(key, staging);
    if (hasMovedEvents) {
      await this.#term.untilCommitted();
      staging.checkLive();
    }
    const stored = staging.read(recordRow(key));
    const invocation = {
      ...this.invocationOf(method, input, context, stored && decodeRecord(stored)),
      transaction: staging.id,
    };
    const outcome = await this.run(invocation, context);
    const claiming = this.admit(invocation, outcome);
    using _claims = claiming && await claiming;
    staging.checkLive();
    this.#stageOutcome(invocation, outcome, staging);
    return outcome.result;
  }

  /** Like `store`, for a call of a transaction. */
  #stageOutcome(invocation: Invocation, outcome: Outcome, staging: Staging): void {
    const { key, effects } = invocation;
    this.#outbox.checkRoom(effects.sent);
    const time = this.#type.host.wallTime();
    const { lostEventFloor } = this.#term;
    const rows = this.#type.writesOf(invocation, outcome, time, staging.read, lostEventFloor);
    this.#credit.charge(invocation, rows, staging.read);
    const { result, state } = outcome;
    const { events = [], lastEvent, deleted } = effects;
    const hasNotice = state !== undefined && (events.length > 0 || deleted);
    const hasCause = state !== undefined && this.#term.keepsHistory;
    staging.stage({
      result,
      rows,
      notice: hasNotice ? { key, lastEvent, events, deleted } : undefined,
      cause: hasCause ? causeOfTransaction(invocation, staging.cause) : undefined,
    });
  }

  /**
   * Renumbers a session's events after a recovery, in a log entry of its own: inside a transaction,
   * the events of a few sessions would exceed its size limit. Returns true if it has written
   * anything.
   */
  #moveEvents(key: string, staging: Staging): boolean {
    const term = this.#term;
    const { read, lostEventFloor } = term;
    // The floor is 0 unless a recovery may have lost events, whose numbers must not be used again.
    if (lostEventFloor === 0 || staging.hasChanged(recordRow(key))) return false;
    const rows = this.#type.moveOfEvents(key, term.recordOf(key), read, lostEventFloor);
    term.write(rows);
    return rows.length > 0;
  }

  /** True if a call that is sent ahead of its turn may start now. */
  mayRunAhead(call: SessionCall): boolean {
    return this.#term.pendingBytes < maxAheadBytes && this.#term.isInOrder(call);
  }

  /**
   * Runs a handler on a draft, within its deadline. Unless the method is read-only, the caller
   * holds the key's lock.
   * @param context the context of the call, or undefined for a timer.
   * @param onStart gets the promise of the handler, which may outlast its deadline.
   */
  async run(
    invocation: Invocation,
    context: SessionCallContext | undefined,
    onStart?: (handler: Promise<unknown>) => void,
  ): Promise<Outcome> {
    const { key, method, effects } = invocation;
    this.#checkRunnable(invocation, context);
    const run = this.#newRun(invocation, context);
    const running = runInBox(run.box, () => this.#type.run(invocation, run));
    onStart?.(running);
    try {
      return await this.#term.handlers.limit(key, method, run, running);
    } finally {
      effects.closed = true;
    }
  }

  /** @throws if the handler must not start. A host with newer code may then take the shard. */
  #checkRunnable(invocation: Invocation, context: SessionCallContext | undefined): void {
    const { key, record } = invocation;
    const type = this.#type;
    const { primary } = this.#term;
    if (record !== undefined && type.isNewer(record) && primary.requestNewerHost()) {
      throw notRun(`${type.name}/${key} has a newer state, and waits for a newer host`);
    }
    const isCallerNewer = (context?.sessionCall.stateVersion ?? 0) > type.stateVersion;
    if (isCallerNewer && primary.requestNewerHost()) {
      throw notRun(`the caller of ${type.name} has newer records, and waits for a newer host`);
    }
    if (record === undefined && context?.sessionCall.isKeyMarked) throw markedKeyError();
    this.#credit.checkHandler(invocation);
  }

  /** Returns the run of a handler, which passes the locked keys on to its nested calls. */
  #newRun({ key, method, call }: Invocation, context: SessionCallContext | undefined): HandlerRun {
    const { host, name } = this.#type;
    const lockedByCallers = context?.sessionCall.chain ?? [];
    const isPlainCall = context !== undefined && context.sessionCall.transaction === undefined;
    const runsWithoutLock = method.readOnly && isPlainCall;
    const locked = runsWithoutLock ? lockedByCallers : [...lockedByCallers, `${name}/${key}`];
    return new HandlerRun(host, call, context?.ambient ?? new BackgroundCall(undefined), locked);
  }

  /**
   * Has the indexes check a changed state. Store it without an `await` in between, or else hold the
   * claims until it is stored.
   * @returns the promise of the claims, if the state has new values of a unique index.
   */
  admit(invocation: Invocation, { state, decoded }: Outcome): Promise<Disposable> | undefined {
    const { key, method, record: before, effects, call, transaction } = invocation;
    if (state === undefined || effects.deleted || !this.admission.isNeeded) return undefined;
    const after = { state, stateVersion: this.#type.stateVersion };
    const claiming = this.admission.admit({ key, before, after, decoded, transaction, call });
    if (claiming === undefined) return undefined;
    // A call that is given up stores nothing, so its claims are released when they arrive.
    const abort = () => void claiming.then((claims) => claims[Symbol.dispose](), () => {});
    const run = { service: call.service, deadline: () => call.deadline(), abort };
    return this.#term.handlers.limit(key, method, run, claiming);
  }

  /**
   * Defers the expiry of a session that was read without its lock. Returns true if that takes a
   * write.
   */
  touch(key: string): boolean {
    const term = this.#term;
    if (!this.#type.expires || !term.isOpen || term.locks.isHeld(key)) return false;
    const time = this.#type.host.wallTime();
    const record = term.recordOf(key);
    const rows = this.expiry.isOver(record) ? [] : this.#type.touchOf(key, record, time);
    if (rows.length > 0) this.#appendIfPossible({ time, rows });
    return rows.length > 0;
  }

  /** Appends a handler's changes, with the result for retries of `context`, and returns them. */
  store(invocation: Invocation, outcome: Outcome, context: SessionCallContext | undefined): Row[] {
    const time = this.#type.host.wallTime();
    this.#outbox.checkRoom(invocation.effects.sent);
    const { read, lostEventFloor } = this.#term;
    const rows = this.#type.writesOf(invocation, outcome, time, read, lostEventFloor);
    const isKeyed = context?.sessionCall.idempotencyKey !== undefined;
    if (outcome.state === undefined) {
      // The result is stored anyway: a repeat with this key might find another state, and change
      // it.
      if (isKeyed && !invocation.method.readOnly) {
        rows.push(keyedRow(this.#type, invocation, context, bytesOfResult(outcome.result), time));
      }
      if (rows.length > 0) this.#appendIfPossible({ time, rows });
      return rows;
    }
    this.#credit.charge(invocation, rows, this.#term.read);
    const result = context && bytesOfResult(outcome.result);
    // Release 10 reads no entry whose receipt names a row.
    const namesRow = result === outcome.state && this.#type.clusterFormat() >= 11;
    const stateOf = namesRow ? recordRow(invocation.key) : undefined;
    const receipt = context && receiptOf(context, result!, time, stateOf);
    const onCommit = this.#notifierOf(invocation.key, invocation.effects);
    if (isKeyed) rows.push(keyedRow(this.#type, invocation, context, receipt!.result, time));
    const kind = context === undefined ? "timer" : "call";
    const cause = this.#term.keepsHistory ? causeOfHandler(kind, invocation) : undefined;
    this.#term.append({ time, rows, receipt, onCommit }, cause);
    this.#counters.changes++;
    return rows;
  }

  /** @throws if the term, the call's deadline or its caller has ended during a wait. */
  #checkStillWanted(context: SessionCallContext): void {
    if (!this.#term.isOpen) throw this.#term.notOwner(false);
    if (context.deadline() <= 0) {
      const { key } = context.sessionCall;
      const message = `the deadline passed while the call waited for ${this.#type.name}/${key}`;
      throw new CallError("deadline_exceeded", message);
    }
    if (context.isAborted) throw context.signal.reason;
  }

  /** @throws `overloaded` if a call that has waited for its key could not finish any more. */
  #checkTimeLeft(method: SessionMethod, context: SessionCallContext, arrivedMs: number): void {
    const { client, sequence, key } = context.sessionCall;
    const kind = kindOfWork(method.name, key);
    const isRetry = this.#term.resultOf(client, sequence) !== undefined;
    const nowMs = this.#type.host.now();
    const refusal = this.#durations.refusal(kind, context.deadline(), nowMs, nowMs - arrivedMs);
    if (refusal === undefined || isRetry) return;
    this.#type.host.emit(workRefused, `calls of ${this.#type.name}/${method.name}`);
    throw refusal;
  }

  /**
   * Has a running backup save a large state before the handler changes it. Many such saves can fill
   * the log, and only a call whose handler has not run yet can be refused safely.
   */
  #saveForBackup(key: string): void {
    const { hooks, pendingBytes } = this.#term;
    if (hooks.saveForCut !== undefined && pendingBytes > logLimits.pendingBytes / 2) {
      throw notRun("the shard is saving large states for a backup");
    }
    hooks.saveForCut?.(recordRow(key));
  }

  /** Stores the outcome of a call that changed nothing, so that the next one may run ahead. */
  #storeReceipt(outcome: Uint8Array | undefined, context: SessionCallContext): void {
    const time = this.#type.host.wallTime();
    if (outcome !== undefined) {
      this.#appendIfPossible({ time, rows: [], receipt: receiptOf(context, outcome, time) });
    }
  }

  /** Returns the result of an earlier attempt, or of a call with the same idempotency key. */
  #earlierResult(
    method: SessionMethod,
    input: unknown,
    context: SessionCallContext,
  ): Uint8Array | undefined {
    const { sessionCall: { key, client, sequence, idempotencyKey }, sentInput } = context;
    const found = this.#term.resultOf(client, sequence);
    if (found === "gone") {
      const message = `this call to ${this.#type.name}/${key} is a late duplicate, and the ` +
        "result of its first attempt is no longer kept";
      throw new CallError("answer_gone", message);
    }
    // No receipt means a new call, which may still repeat an earlier one's idempotency key.
    if (found !== undefined || idempotencyKey === undefined) return found;
    const stored = this.#term.read(idempotencyRow(key, idempotencyKey));
    if (stored === undefined) return undefined;
    const keyed = keyedResultOf(decode(stored));
    const { fingerprint, result, sentFingerprint } = keyed;
    checkSameCaller(`${this.#type.name}/${key}`, keyed, context);
    // Parsing may add values that differ each time, so the input as it was sent is compared first.
    const isSentAlike = sentFingerprint && sentInput &&
      sameBytes(sentFingerprint, fingerprintOf(method, sentInput));
    if (isSentAlike) return result;
    if (sameBytes(fingerprint, fingerprintOf(method, input))) return result;
    const message = `idempotencyKey: "${idempotencyKey}" was already used for ` +
      `${this.#type.name}/${key} with another method or input`;
    throw new CallError("invalid_argument", message, { remedy: "Use a new key for a new call." });
  }

  /** Appends an entry for a call that changed nothing. A full disk must not fail such a call. */
  #appendIfPossible(change: Change): void {
    try {
      this.#term.append(change);
    } catch {
      // Nothing is lost: the next call touches the session, or waits instead of running ahead.
    }
  }

  /** Returns what tells a session's subscribers of its events or its deletion, after the commit. */
  #notifierOf(key: string, { events, lastEvent, deleted }: Effects): (() => void) | undefined {
    if (events === undefined && !deleted) return undefined;
    return () => {
      if (events !== undefined) this.#subscriptions.publish(key, lastEvent, events);
      if (deleted) this.#subscriptions.end(key);
    };
  }
}

/**
 * True if a call stores its outcome even for no change, so that the caller's next call may run
 * ahead. None runs ahead of an asynchronous handler that may have outside effects.
 */
function needsReceipt(method: SessionMethod, { sessionCall }: SessionCallContext): boolean {
  if (!sessionCall.isPipelined) return false;
  return method.isSynchronous !== false || method.outsideEffects === false;
}

/** Returns the write that stores the result of a call with an idempotency key. */
function keyedRow(
  { definition }: SessionType,
  { key, method, input }: Invocation,
  { sessionCall, sentInput, metadata, ambient: { depth } }: SessionCallContext,
  result: Uint8Array,
  time: number,
): Row {
  const isShort = sessionCall.isKeyAutomatic || definition.session.durability === "memory";
  const keyed: KeyedResult = {
    fingerprint: fingerprintOf(method, input),
    result,
    expires: time + idempotencyMs,
    keptUntil: isShort ? undefined : time + userKeyMs,
    sentFingerprint: sentInput && fingerprintOf(method, sentInput),
    claimsDigest: claimsDigest(metadata, depth),
    nestedClientDigest: nestedClientDigest(metadata, depth),
  };
  const row = idempotencyRow(key, sessionCall.idempotencyKey!);
  return { key: row, value: encodeKeyedResult(keyed), due: endOfKeyedResult(keyed) };
}

/** @throws unless a stored result is for the gateway client that now repeats its key. */
function checkSameCaller(
  session: string,
  stored: KeyedResult,
  { metadata, ambient: { depth } }: SessionCallContext,
): void {
  const identity = stored.claimsDigest;
  if (identity !== undefined && identity !== claimsDigest(metadata, depth)) {
    throw differentClaims(session);
  }
  checkSameClient(session, stored.nestedClientDigest, nestedClientDigest(metadata, depth));
}

/** Returns the error for a call whose handler has not run, and which is safe to send again. */
function notRun(message: string): CallError {
  return notOwner(message, false);
}

function fingerprintOf({ name }: SessionMethod, input: unknown): Uint8Array {
  const digest = createHash("sha256").update(encode([name, input], "input")).digest();
  return new Uint8Array(digest.subarray(0, 16));
}
