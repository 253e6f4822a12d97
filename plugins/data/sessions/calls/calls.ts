/**
 * Runs calls on a shard's primary: in order, at most once, and answered only when committed.
 *
 * A call takes its key's lock, runs its handler on a draft, and appends the changes with a receipt.
 * The receipt holds the result, so a retry gets that result without running the handler again. The
 * lock is released before the commit, and `term.answer` then waits for the commit.
 *
 * - A pipelined call is sent before the caller's previous call has been answered. It may run ahead
 *   only if that call has a receipt, so even a pipelined call that changes nothing stores one.
 * - A permit is a gateway's authorization of a call for one state of the session. If the state has
 *   changed since, the permit is renewed before the handler runs.
 * - Claims reserve a new state's unique values, from the handler's end until the append.
 * - The `term` is this node's time as the shard's primary. `term.isChanging(key)` is true while a
 *   change of the key is not committed.
 *
 * A plain call goes through `call`, `#runLater` if it has to wait, `#runAndRelease`, `#runOnce`
 * (which answers duplicates), `run` and `store`. A timer uses only `run` and `store`, and a
 * transaction's call uses `stage`. A `turn` is the promise of a busy key's lock, and is undefined
 * if the lock was free.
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
import { causeOfHandler, causeOfTransaction } from "../handlers/causes.ts";
import { Effects } from "../handlers/draft.ts";
import { HandlerRun } from "../handlers/handler_run.ts";
import { andThen, type Eventual } from "../../../shared/records/eventual.ts";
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
  type KeyedResult,
  keyedResultOf,
} from "../../shards/rows/keyed_results.ts";
import { type Admission, admitAll } from "./admission.ts";
import { renewPermit } from "./permits.ts";
import { GrowthCredit } from "./growth_credit.ts";
import { decodeOutcome, encodeError, encodeResult } from "./stored_outcomes.ts";

/** How long an idempotency key is remembered, in ms. */
export const idempotencyMs: number = 10 * 60_000;
/** Pipelined calls do not run ahead while this many bytes are uncommitted, to prevent overload. */
const maxAheadBytes = 1024 * 1024;
/** A running backup saves a state of this size before its handler runs. See `#saveForBackup`. */
const largeStateBytes = 16 * 1024;

/** A result whose answer waits until some rows of the outbox are delivered. */
class AfterDelivery {
  constructor(readonly result: unknown, readonly rows: readonly string[]) {}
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
  call(method: SessionMethod, input: unknown, context: SessionCallContext): Promise<unknown> {
    const turn = this.#term.locks.acquire(context.sessionCall.key);
    const canStartNow = turn === undefined && this.#isReady(method, context.sessionCall);
    if (canStartNow) return this.#runAndRelease(method, input, context);
    return this.#runLater(turn, method, input, context);
  }

  /** True if a call that has its key's lock needs none of the waits of `#runLater`. */
  #isReady(method: SessionMethod, { key, permit }: SessionCall): boolean {
    const term = this.#term;
    if (this.#mustAwaitCommit(method, key)) return false;
    if (!method.isSynchronous && term.handlers.isMoving) return false;
    const isOnDisk = term.prefetch(key) !== undefined;
    if (isOnDisk) return false;
    const isPermitOutdated = permit?.covers(term.recordOf(key)?.state) === false;
    if (isPermitOutdated) return false;
    const hasExpired = this.#type.expires && this.expiry.isOver(term.recordOf(key));
    return !hasExpired;
  }

  /** A handler that may call others must not tell them about changes that could still be lost. */
  #mustAwaitCommit(method: SessionMethod, key: string): boolean {
    return hasOutsideEffects(method) && this.#term.isChanging(key);
  }

  /** Resolves when all that was appended so far is committed. */
  #untilCommitted(): Promise<unknown> {
    return this.#term.answer(null);
  }

  /** Renews the outdated permit of a read, and returns the committed record that it now covers. */
  async permittedRecord(context: SessionCallContext): Promise<SessionRecord | undefined> {
    const term = this.#term;
    const { key, permit } = context.sessionCall;
    await this.#lock(context);
    await this.#renewPermit(context);
    try {
      if (permit?.refusal !== undefined) throw permit.refusal.error;
      if (term.isChanging(key)) await this.#untilCommitted();
      return term.recordOf(key);
    } finally {
      term.locks.release(key);
    }
  }

  /** Deletes an expired session, so that a call does not revive it. It needs the key's lock. */
  #deleteIfExpired(key: string): void {
    const term = this.#term;
    const record = term.recordOf(key);
    if (this.expiry.isOver(record) && !term.growth.refusesDeletions) {
      this.expiry.delete(key, record!);
    }
  }

  #lock(context: SessionCallContext): Promise<void> | undefined {
    const { key } = context.sessionCall;
    const turn = this.#term.locks.acquire(key);
    return turn && this.#awaitTurn(turn, key, context.deadline());
  }

  #renewPermit(context: SessionCallContext): Promise<void> {
    const { key, permit } = context.sessionCall;
    const relock = () => this.#lock(context);
    return renewPermit({ host: this.#type.host, term: this.#term, key, relock }, permit!);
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
    if (this.#type.expires && permit === undefined && !staging.hasChanged(recordRow(key))) {
      staging.checkLive();
      this.#deleteIfExpired(key);
    }
    if (this.#mustAwaitCommit(method, key)) await this.#untilCommitted();
    staging.checkLive();
    const hasMovedEvents = !method.readOnly && this.#moveEvents(key, staging);
    if (hasMovedEvents) {
      await this.#untilCommitted();
      staging.checkLive();
    }
    const stored = staging.read(recordRow(key));
    const record = stored && decodeRecord(stored);
    const effects = new Effects(record?.timers ?? []);
    const transaction = staging.id;
    const { lifetime } = this.expiry;
    const call = context;
    const invocation = { key, method, input, call, record, effects, lifetime, transaction };
    const outcome = await this.run(invocation, context);
    using _claims = outcome.claims;
    staging.checkLive();
    this.#stageOutcome(invocation, outcome, staging);
    return outcome.result;
  }

  /** Like `#append`, for a call of a transaction. */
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
   * holds the key's lock. The outcome has passed the checks of the type's indexes.
   * @param context the context of the call, or undefined for a timer.
   * @param onAsync gets the promise of an asynchronous handler, which may outlast its deadline.
   */
  run(
    invocation: Invocation,
    context: SessionCallContext | undefined,
    onAsync?: (handler: Promise<unknown>) => void,
  ): Eventual<Outcome> {
    const { key, method, effects } = invocation;
    this.#checkRunnable(invocation, context);
    const run = this.#newRun(invocation, context);
    let outcome: Eventual<Outcome> | undefined;
    try {
      outcome = runInBox(run.box, () => this.#type.run(invocation, run));
    } finally {
      if (!(outcome instanceof Promise)) run.finish();
    }
    if (outcome instanceof Promise) {
      const finish = (): void => run.finish();
      outcome.then(finish, finish);
      onAsync?.(outcome);
    }
    const admitted = this.admission.isNeeded
      ? andThen(outcome, (it) => this.#admit(invocation, it))
      : outcome;
    if (!(admitted instanceof Promise)) return admitted;
    const limited = this.#term.handlers.limit(key, method, run, admitted);
    // A run that has timed out stores nothing, so its claims are released when they arrive.
    if (admitted !== outcome) limited.catch(() => admitted.then(disposeClaims, () => {}));
    return limited.finally(() => effects.closed = true);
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

  /** Has the indexes check a changed state, and adds the claims of its unique values. */
  #admit(invocation: Invocation, outcome: Outcome): Eventual<Outcome> {
    const { key, record: before, effects, call, transaction } = invocation;
    const { state } = outcome;
    if (state === undefined || effects.deleted) return outcome;
    const after = { state, stateVersion: this.#type.stateVersion };
    const claiming = this.admission.admit({ key, before, after, transaction, call });
    return claiming?.then((claims) => ({ ...outcome, claims })) ?? outcome;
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
    try {
      return this.#append(invocation, outcome, context);
    } finally {
      disposeClaims(outcome);
    }
  }

  #append(
    invocation: Invocation,
    outcome: Outcome,
    context: SessionCallContext | undefined,
  ): Row[] {
    const time = this.#type.host.wallTime();
    this.#outbox.checkRoom(invocation.effects.sent);
    const { read, lostEventFloor } = this.#term;
    const rows = this.#type.writesOf(invocation, outcome, time, read, lostEventFloor);
    const isKeyed = context?.sessionCall.idempotencyKey !== undefined;
    if (outcome.state === undefined) {
      // The result is stored anyway: a repeat with this key might find another state, and change
      // it.
      if (isKeyed && !invocation.method.readOnly) {
        rows.push(keyedRow(invocation, context, encode(outcome.result, "result"), time));
      }
      if (rows.length > 0) this.#appendIfPossible({ time, rows });
      return rows;
    }
    this.#credit.charge(invocation, rows, this.#term.read);
    const receipt = context && receiptOf(context, encode(outcome.result, "result"), time);
    const onCommit = this.#notifierOf(invocation.key, invocation.effects);
    if (isKeyed) rows.push(keyedRow(invocation, context, receipt!.result, time));
    const kind = context === undefined ? "timer" : "call";
    const cause = this.#term.keepsHistory ? causeOfHandler(kind, invocation) : undefined;
    this.#term.append({ time, rows, receipt, onCommit }, cause);
    this.#counters.changes++;
    return rows;
  }

  /**
   * Waits for the key's lock and for all else that kept `call` from starting, and runs the call.
   */
  async #runLater(
    turn: Promise<void> | undefined,
    method: SessionMethod,
    input: unknown,
    context: SessionCallContext,
  ): Promise<unknown> {
    const term = this.#term;
    const { key } = context.sessionCall;
    const { host } = this.#type;
    const arrivedMs = host.now();
    if (turn !== undefined) await this.#awaitTurn(turn, key, context.deadline());
    if (this.#type.expires) await this.#deleteIfExpiredOnDisk(key);
    if (context.sessionCall.permit !== undefined) await this.#renewPermit(context);
    try {
      const reading = term.prefetch(key);
      if (reading !== undefined) await reading;
      // Handlers pause while the shard moves, but not nested ones: the move may await their parent.
      const isNested = context.sessionCall.chain.length > 0;
      const pause = isNested ? undefined : term.handlers.hold(method, context.deadline());
      if (pause !== undefined) await pause;
      if (term.isOpen && this.#mustAwaitCommit(method, key)) await this.#untilCommitted();
      this.#checkStillWanted(context);
      if (turn !== undefined) this.#checkTimeLeft(method, context, arrivedMs);
    } catch (error) {
      term.locks.release(key);
      throw error;
    }
    if (turn === undefined) return await this.#runAndRelease(method, input, context);
    const sinceMs = host.now();
    const result = await this.#runAndRelease(method, input, context);
    this.#durations.record(kindOfWork(method.name, key), sinceMs, host.now());
    return result;
  }

  /**
   * Like `#deleteIfExpired`, for a record that may be on disk. It releases the lock if it throws.
   */
  async #deleteIfExpiredOnDisk(key: string): Promise<void> {
    try {
      await this.#term.prefetch(key);
      this.#deleteIfExpired(key);
    } catch (error) {
      this.#term.locks.release(key);
      throw error;
    }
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
    if (refusal !== undefined && !isRetry) throw refusal;
  }

  /**
   * Waits for a key's lock. After the deadline it throws, and releases the lock when that comes.
   */
  #awaitTurn(turn: Promise<void>, key: string, deadlineMs: number): Promise<void> {
    const { locks } = this.#term;
    return this.#term.beforeDeadline(turn, deadlineMs, (waitMs) => {
      turn.then(() => locks.release(key));
      const message = `the key was busy for ${waitMs} ms with an earlier call, a ` +
        "timer or a transaction, so the handler did not run";
      const remedy = "Keep slow work out of this key's handlers, or raise the timeout.";
      return new CallError("deadline_exceeded", message, { remedy });
    });
  }

  /**
   * Runs a call that has its key's lock. It releases the lock, and only then waits for the commit.
   */
  #runAndRelease(
    method: SessionMethod,
    input: unknown,
    context: SessionCallContext,
  ): Promise<unknown> {
    const term = this.#term;
    let result: unknown;
    try {
      result = this.#runOnce(method, input, context);
    } catch (error) {
      this.#release(context);
      return term.fail(error);
    }
    if (result instanceof Promise) {
      return result.finally(() => this.#release(context))
        .then((it) => this.#answer(it, context), (error) => term.fail(error));
    }
    this.#release(context);
    return this.#answer(result, context);
  }

  #answer(result: unknown, context: SessionCallContext): Promise<unknown> {
    if (!(result instanceof AfterDelivery)) return this.#term.answer(result);
    return this.#untilCommitted()
      .then(() => this.#outbox.untilDelivered(result.rows, context.deadline()))
      .then(() => result.result);
  }

  #release(context: SessionCallContext): void {
    this.#term.locks.release(context.sessionCall.key);
    context.endTurn();
  }

  /** Runs the handler and stores its outcome, unless the call is a duplicate. */
  #runOnce(method: SessionMethod, input: unknown, context: SessionCallContext): unknown {
    const earlier = this.#earlierResult(method, input, context);
    if (earlier !== undefined) return this.#repeatResult(earlier);
    const { key, permit } = context.sessionCall;
    if (permit?.refusal !== undefined) throw permit.refusal.error;
    const record = this.#term.recordOf(key);
    if (record !== undefined && record.state.length >= largeStateBytes) this.#saveForBackup(key);
    const effects = new Effects(record?.timers ?? []);
    const { lifetime } = this.expiry;
    const invocation = { key, method, input, call: context, record, effects, lifetime };
    const needsReceipt = context.sessionCall.isPipelined;
    let outcome: Eventual<Outcome>;
    try {
      outcome = this.run(invocation, context);
    } catch (error) {
      if (needsReceipt) this.#storeReceipt(encodeError(this.#type.name, error), context);
      throw error;
    }
    if (!(outcome instanceof Promise)) {
      return this.#complete(invocation, outcome, context, needsReceipt);
    }
    // The next call never runs ahead of an asynchronous handler that may have outside effects.
    const asyncNeedsReceipt = needsReceipt && method.outsideEffects === false;
    return outcome.then(
      (it) => this.#complete(invocation, it, context, asyncNeedsReceipt),
      (error) => {
        // The error of an aborted attempt is not the call's outcome: its retry runs the handler.
        if (asyncNeedsReceipt && !context.signal.aborted) {
          this.#storeReceipt(encodeError(this.#type.name, error), context);
        }
        throw error;
      },
    );
  }

  /** Answers a duplicate with the stored outcome of its first attempt. */
  #repeatResult(stored: Uint8Array): unknown {
    this.#counters.duplicates++;
    const result = decodeOutcome(this.#type.name, stored);
    // The first attempt's messages may still be in the outbox, and the answer must follow them.
    const rows = this.#outbox.lastRows();
    return rows.length === 0 ? result : new AfterDelivery(result, rows);
  }

  /** Stores the outcome of a call, and returns its result. */
  #complete(
    invocation: Invocation,
    outcome: Outcome,
    context: SessionCallContext,
    needsReceipt: boolean | undefined,
  ): unknown {
    const rows = this.store(invocation, outcome, context);
    if (needsReceipt && outcome.state === undefined) {
      this.#storeReceipt(encodeResult(outcome.result), context);
    }
    if (invocation.effects.sent === undefined) return outcome.result;
    return new AfterDelivery(outcome.result, messageRowsIn(rows));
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

/** Returns the write that stores the result of a call with an idempotency key. */
function keyedRow(
  { key, method, input }: Invocation,
  { sessionCall, sentInput, metadata, ambient: { depth } }: SessionCallContext,
  result: Uint8Array,
  time: number,
): Row {
  const due = time + idempotencyMs;
  const value = encodeKeyedResult({
    fingerprint: fingerprintOf(method, input),
    result,
    expires: due,
    sentFingerprint: sentInput && fingerprintOf(method, sentInput),
    claimsDigest: claimsDigest(metadata, depth),
    nestedClientDigest: nestedClientDigest(metadata, depth),
  });
  return { key: idempotencyRow(key, sessionCall.idempotencyKey!), value, due };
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

function disposeClaims({ claims }: Outcome): void {
  claims?.[Symbol.dispose]();
}

function fingerprintOf({ name }: SessionMethod, input: unknown): Uint8Array {
  const digest = createHash("sha256").update(encode([name, input], "input")).digest();
  return new Uint8Array(digest.subarray(0, 16));
}
