/**
 * Fires a shard's timers, and deletes its expired sessions and idempotency keys.
 *
 * Each stored row has a due time: that of a session's first timer, or of the row's expiry. The
 * scheduler sleeps until the earliest, and then handles up to `maxActive` due rows concurrently. A
 * row with a long wait ahead _waits aside_, which means that it does not count towards that limit.
 *
 * A timer needs its key's lock and a timer slot, which limits the type's running timers on a node.
 * A suspect also needs a suspect slot, which isolates it from other work, so that another crash
 * shows the culprit. Each such crash is a loss, and a timer with too many is parked until an
 * operator retries it (timer_losses.ts).
 *
 * `#scan` finds the due rows. For a session, `#handle` calls `#handleSession`, which holds the lock
 * and the timer slot, and calls `#fire`. Long waits happen back in `#handle`, without either.
 */
import { decode } from "@mycnet/protocols/codec";
import type { Principal } from "@mycnet/protocols/identity";
import {
  type Row,
  sessionOfRow,
  type SessionRecord,
  type StoredTimer,
} from "@mycnet/protocols/sessions";
import {
  backoffMs,
  CallError,
  type CallFacts,
  defaultTimeoutMs,
  errorFields,
  formatIssues,
  type Host,
  inCleanContext,
  LazyTimer,
  parseDuration,
  type parseValue,
  partsOf,
  type RateLimitedLogger,
} from "../../../../core/mod.ts";
import { asStoredWork } from "../../../shared/calls/stored_work.ts";
import {
  type Isolation,
  isolationOf,
  type Suspects,
  type SuspectSlot,
} from "../../../shared/calls/suspects.ts";
import type { Semaphore } from "../../../shared/collections/semaphore.ts";
import { strippedFields } from "../../../shared/records/unknown_fields.ts";
import { lostFieldReason, parseSent } from "../../../shared/fields/sent_fields.ts";
import { isShortage } from "../../../shared/node/memory_shortage.ts";
import { type Calls, idempotencyMs } from "../calls/calls.ts";
import { Effects } from "../handlers/draft.ts";
import type { SessionMethod, SessionType } from "../handlers/session_type.ts";
import {
  afterFailure,
  afterSuccess,
  firstTimer,
  isDue,
  isRepeating,
  mustPark,
  timerBackoff,
} from "../handlers/timer_rules.ts";
import {
  encodeKeyedResult,
  endOfKeyedResult,
  keyedResultOf,
} from "../../shards/rows/keyed_results.ts";
import { lossesOf, withLosses } from "../../shards/rows/stored_timers.ts";
import type { Counters } from "../../shards/term/shard_type.ts";
import type { Term } from "../../shards/term/term.ts";
import type { TermPart } from "../../shards/term/term_part.ts";
import type { RunningTimers } from "./running_timers.ts";
import { TimerLosses } from "./timer_losses.ts";

/** The number of a shard's rows that are handled at a time. */
const maxActive = 128;
/** The most rows that wait aside for their deletion or a restart. Each scan has to skip them. */
const maxWaiting = 10_000;
/** The shortest time between two scans, in ms. */
const scanGapMs = 10;
/** The longest sleep while a row is waiting, because the wall clock may jump, in ms. */
const maxSleepMs = 60_000;
/** The delay after the shard has refused a change, in ms. */
const retryMs = 1000;
/** A larger change of the wall clock against the monotonic one is a jump, in ms. */
const jumpMs = 5000;
/** How long a timer keeps its slot while its key is busy, so that a hot key gets a turn, in ms. */
const slotGraceMs = 100;
/** A due time in the past, which makes `scanAt` scan as soon as it may. */
const overdue = 1;
/** A timer has no caller who could cancel it. */
const neverAborted = new AbortController().signal;

/** The dependencies of a {@linkcode Scheduler}. */
export interface SchedulerDependencies {
  readonly type: SessionType;
  readonly term: Term;
  readonly calls: Calls;
  readonly counters: Counters;
  readonly log: RateLimitedLogger;
  /** Limits the type's running timers on this node. */
  readonly timerSlots: Semaphore;
  readonly runningTimers: RunningTimers;
  readonly suspects: Suspects;
  /** Returns this node, which is the caller of timers. */
  readonly self: () => Principal;
}

/** What remains to do for a session after its lock is released. */
type FollowUp =
  | { readonly kind: "nothing" }
  /** Its timer is a suspect, and must be fired in a suspect slot with this isolation. */
  | { readonly kind: "isolate"; readonly isolation: Isolation }
  /** Its handler has timed out but still runs, and is blamed for a crash until `ended` settles. */
  | { readonly kind: "awaitHandler"; readonly ended: Promise<void> }
  /** Its timer may take long, and the node is about to restart. */
  | { readonly kind: "awaitRestart" }
  /** It has expired, but sessions may not be deleted for now. */
  | { readonly kind: "awaitDeletion" };

const nothing: FollowUp = { kind: "nothing" };

/** A timer's input was set by newer code, and only such code can read it. */
class NewerInputError extends TypeError {
  readonly isNewerInput = true;
}

function isNewerInput(error: unknown): boolean {
  return partsOf(error, "isNewerInput").isNewerInput === true;
}

type ParsedInput = Awaited<ReturnType<typeof parseValue>>;

/** The scheduler of one shard, on its primary. It has no host timer while no row has a due time. */
export class Scheduler implements TermPart {
  readonly losses: TimerLosses;
  readonly #dependencies: SchedulerDependencies;
  readonly #host: Host;
  readonly #timer: LazyTimer;
  /** The rows that are being handled, including those that wait aside. A scan skips them. */
  readonly #active = new Set<string>();
  /** The number of active rows that are in `#waitAside`. They hold up no other row. */
  #waiting = 0;
  #deletionPoll: Promise<void> | undefined;
  /**
   * The wall clock minus the monotonic one, and the monotonic time of its last jump. `Infinity`
   * makes the first reading count as a jump, since an earlier primary had another clock.
   */
  #clock = { offsetMs: Infinity, sinceMs: 0 };

  constructor(dependencies: SchedulerDependencies) {
    this.#dependencies = dependencies;
    this.#host = dependencies.type.host;
    this.losses = new TimerLosses(dependencies.type, dependencies.term);
    this.#timer = new LazyTimer(this.#host, () => inCleanContext(() => this.#scan()));
    const stop = (): void => this.#timer[Symbol.dispose]();
    dependencies.term.primary.signal.addEventListener("abort", stop, { once: true });
  }

  resume(): void {
    // This starts the comparison of clocks, so that the first calls store the right times.
    this.#dependencies.type.isTimeKnown();
    this.scanAt(overdue);
  }

  committed(rows: readonly Row[]): void {
    for (const row of rows) this.scanAt(row.due);
  }

  /** Makes sure of a scan at a wall-clock time. 0 and infinity mean never. */
  scanAt(due: number): void {
    if (due === 0 || due === Infinity || !this.#dependencies.term.isOpen) return;
    const delay = Math.min(maxSleepMs, Math.max(scanGapMs, due - this.#wallTime()));
    this.#timer.by(this.#host.now() + delay);
  }

  /** Reads the wall clock, and notes a jump. */
  #wallTime(): number {
    const time = this.#host.wallTime();
    const nowMs = this.#host.now();
    const offsetMs = time - nowMs;
    if (Math.abs(offsetMs - this.#clock.offsetMs) > jumpMs) {
      this.#clock = { offsetMs, sinceMs: nowMs };
    }
    return time;
  }

  #scan(): void {
    const { type, term, runningTimers } = this.#dependencies;
    if (!this.#mayStart) return;
    if (runningTimers.isPaused) return this.scanAt(overdue);
    const time = this.#host.wallTime();
    try {
      const { keys, next } = term.copy.due(time, this.#room, this.#active);
      // Nothing fires or expires until this host's clock has been compared with the others.
      if (keys.length > 0 && !type.isTimeKnown()) return this.scanAt(overdue);
      for (const row of keys) void this.#handle(row);
      // At the limit, the next row to finish asks for a scan.
      if (this.#room > 0) this.scanAt(next);
    } catch (error) {
      this.#report(error);
      this.scanAt(time + retryMs);
    }
  }

  get #mayStart(): boolean {
    const { term, runningTimers } = this.#dependencies;
    return term.isActive && !runningTimers.isStopping;
  }

  /** How many more rows may be handled now. */
  get #room(): number {
    return Math.max(0, maxActive - this.#active.size + this.#waiting);
  }

  /** Handles one due row, which is a session or the stored result of an idempotency key. */
  async #handle(row: string): Promise<void> {
    const { term, suspects } = this.#dependencies;
    this.#active.add(row);
    try {
      await term.copy.prefetch(row);
      const key = sessionOfRow(row);
      if (key === undefined) this.#expireResult(row);
      let followUp = key === undefined ? nothing : await this.#handleSession(key);
      using suspectSlot = followUp.kind === "isolate"
        ? await this.#waitAside(suspects.acquire(followUp.isolation, term.primary.signal))
        : undefined;
      if (suspectSlot !== undefined) followUp = await this.#handleSession(key!, suspectSlot);
      if (followUp.kind === "awaitHandler") await this.#waitAside(followUp.ended);
      if (followUp.kind === "awaitDeletion") await this.#untilMayDelete();
      if (followUp.kind === "awaitRestart") {
        await this.#waitAsideIfRoom(this.#host.sleep(retryMs, term.primary.signal));
      }
      // The row stays active until its change is committed, or the next scan would find it again.
      await this.#untilCommitted();
    } catch (error) {
      if (term.isOpen) this.#report(error);
      await this.#host.sleep(retryMs, term.primary.signal).catch(() => {});
    }
    this.#active.delete(row);
    this.scanAt(overdue);
  }

  readonly #untilCommitted = (): Promise<null> => this.#dependencies.term.answer(null);

  /** False while the shard's rule is unknown, or the disk has no room for the history's entries. */
  get #mayDelete(): boolean {
    const { term, calls } = this.#dependencies;
    return calls.expiry.mayDelete && !term.growth.refusesDeletions;
  }

  /** Waits until sessions may be deleted again. All waiting rows share one poll. */
  async #untilMayDelete(): Promise<void> {
    const { term } = this.#dependencies;
    const poll = async (): Promise<void> => {
      while (term.isActive && !this.#mayDelete) {
        await this.#host.sleep(retryMs, term.primary.signal);
      }
    };
    this.#deletionPoll ??= poll().finally(() => this.#deletionPoll = undefined);
    await this.#waitAsideIfRoom(this.#deletionPoll);
  }

  #waitAsideIfRoom(promise: Promise<void>): Promise<void> {
    return this.#waiting < maxWaiting ? this.#waitAside(promise) : promise;
  }

  /** Waits without holding up other rows. */
  async #waitAside<T>(promise: Promise<T>): Promise<T> {
    this.#waiting++;
    this.scanAt(overdue);
    try {
      return await promise;
    } finally {
      this.#waiting--;
    }
  }

  /** Deletes the stored result of an idempotency key, once it has expired. */
  #expireResult(key: string): void {
    const { term } = this.#dependencies;
    const time = this.#wallTime();
    const stored = term.read(key);
    if (stored === undefined) return;
    const keyed = keyedResultOf(decode(stored));
    if (endOfKeyedResult(keyed) > time) return;
    // Its end may come from another clock: an earlier primary's, or this one's before a jump. So
    // the result stays until this clock has run steadily for the short life of a key.
    const due = time + Math.ceil(this.#clock.sinceMs + idempotencyMs - this.#host.now());
    const row = due > time
      ? { key, value: encodeKeyedResult({ ...keyed, keptUntil: due }), due }
      : { key, value: undefined, due: 0 };
    term.append({ time, rows: [row] });
  }

  /**
   * Takes a key's lock, and returns a timer slot. Holding the lock while waiting for a slot would
   * block the key's calls, and holding a slot while a key is busy would block other timers. So it
   * takes the slot first, and gives it back if the lock does not follow within `slotGraceMs`. Once
   * it has the lock, it takes a slot that is free at once, or else starts over.
   */
  async #lockWithSlot(key: string): Promise<Disposable> {
    const { term, timerSlots } = this.#dependencies;
    await term.locks.acquire(key);
    // Each round begins with the lock and without a slot.
    for (;;) {
      term.locks.release(key);
      using timerSlot = new DisposableStack();
      timerSlot.use(await timerSlots.acquire());
      const method = this.#methodOfFirstTimer(key);
      // Handlers pause while the shard moves.
      if (method !== undefined) await term.handlers.hold(method, Infinity);
      const locking = term.locks.acquire(key);
      const isLocked = locking === undefined || await this.#isWithinGrace(locking);
      if (isLocked) return timerSlot.move();
      timerSlot.dispose();
      await locking;
      const freeSlot = timerSlots.tryAcquire();
      if (freeSlot !== undefined) return freeSlot;
    }
  }

  #methodOfFirstTimer(key: string): SessionMethod | undefined {
    const { type, term } = this.#dependencies;
    const timer = term.isOpen ? firstTimer(term.recordOf(key)) : undefined;
    return timer && type.methods.get(timer.method);
  }

  #isWithinGrace(locking: Promise<unknown>): Promise<boolean> {
    const { term } = this.#dependencies;
    const busy = () => new CallError("deadline_exceeded", "the key is busy");
    return term.beforeDeadline(locking, slotGraceMs, busy).then(() => true, () => false);
  }

  /**
   * Deletes an expired session, corrects its due time, or parks or fires its first timer.
   * @param suspectSlot is given on a second call, after the first has returned `isolate`.
   */
  async #handleSession(key: string, suspectSlot?: SuspectSlot): Promise<FollowUp> {
    const { type, term, calls: { expiry }, runningTimers } = this.#dependencies;
    using _timerSlot = await this.#lockWithSlot(key);
    try {
      // The commit proves that this node is still the primary, even if its process was paused.
      await this.#untilCommitted();
      const record = this.#mayStart ? term.recordOf(key) : undefined;
      if (record === undefined) return nothing;
      const time = this.#host.wallTime();
      const timer = firstTimer(record);
      this.losses.noteParked(key, record.timers);

      if (expiry.lifetime.deletionOf(record) <= time) {
        if (!this.#mayDelete) return { kind: "awaitDeletion" };
        expiry.delete(key, record);
        return nothing;
      }
      if (timer === undefined || !isDue(timer, time)) {
        // The due time is out of date, for example because `expireAfter` has been raised.
        term.append({ time, rows: [expiry.reschedule(key, record)] });
        return nothing;
      }
      if (mustPark(timer)) {
        this.losses.park(key, timer);
        return nothing;
      }
      const timeoutMs = parseDuration(type.methods.get(timer.method)?.timeout ?? defaultTimeoutMs);
      if (!runningTimers.mayStart(timeoutMs)) return { kind: "awaitRestart" };
      const isolation = isolationOf(lossesOf(timer)?.count);
      if (isolation !== undefined && isolation !== suspectSlot?.isolation) {
        return { kind: "isolate", isolation };
      }
      if (this.losses.mustRecord(timer)) {
        const fire = () => this.#fireRecorded(key, record, timer, suspectSlot);
        return await runningTimers.track(timeoutMs, fire, this.#untilCommitted);
      }
      await runningTimers.track(
        timeoutMs,
        () => this.#fire(key, record, timer),
        this.#untilCommitted,
      );
      return nothing;
    } finally {
      term.locks.release(key);
    }
  }

  /**
   * Fires a timer that may have crashed an earlier primary, after recording its start in the log.
   * That record counts as a loss unless the run's outcome overwrites it, so a run without an
   * outcome takes it back. A handler that has timed out can still crash the process, so its record
   * is kept.
   */
  async #fireRecorded(
    key: string,
    record: SessionRecord,
    timer: StoredTimer,
    suspectSlot: SuspectSlot | undefined,
  ): Promise<FollowUp> {
    const { losses } = this;
    let unfinished: Promise<unknown> | undefined;
    let isRunning = true;
    let hasOutcome = false;
    const fire = () =>
      this.#fire(key, record, timer, (handler) => {
        unfinished = handler;
        handler.finally(() => unfinished = undefined).catch(() => {});
      });
    try {
      await losses.recordStart(key, timer, "running");
      if (!this.#dependencies.term.isActive) return nothing;
      const firing = suspectSlot === undefined
        ? fire()
        : suspectSlot.run(losses.suspectOf(key, timer, () => isRunning), fire);
      hasOutcome = await firing === "stored";
    } finally {
      isRunning = false;
      if (!hasOutcome) losses.revokeStart(key, timer);
    }
    if (!hasOutcome || unfinished === undefined) return nothing;
    losses.keepStart(key, timer);
    return { kind: "awaitHandler", ended: losses.eraseAfter(key, timer, unfinished) };
  }

  /**
   * Runs a timer's handler, and stores its changes or the timer's retry. The run is abandoned if
   * this node stops being the primary.
   * @param onStart gets the handler's promise, which may outlast the run after a timeout.
   */
  async #fire(
    key: string,
    record: SessionRecord,
    storedTimer: StoredTimer,
    onStart?: (handler: Promise<unknown>) => void,
  ): Promise<"stored" | "abandoned"> {
    const { type, term, calls, counters } = this.#dependencies;
    // Whatever the outcome, this run has not crashed the node, so the timer's losses are cleared.
    const timer = withLosses(storedTimer, undefined);
    const others = record.timers.filter((it) => it !== storedTimer);
    const method = type.methods.get(timer.method);
    try {
      if (method === undefined) throw new TypeError(`${type.name} has no method "${timer.method}"`);
      const parsed = await this.#parseInput(timer, method, decode(timer.input));
      if (!term.isOpen) return "abandoned";
      const input = this.#checkedInput(timer, parsed);

      const effects = new Effects([...others, ...afterSuccess(timer, this.#host.wallTime())]);
      const call = this.#contextOf(method);
      const keepsExpiry = isRepeating(timer);
      const { lifetime } = calls.expiry;
      const invocation = { key, method, input, call, record, effects, lifetime, keepsExpiry };
      const identify = () => ["timer", type.name, key, timer.name, timer.due];
      const outcome = await asStoredWork(identify, () => calls.run(invocation, undefined, onStart));
      const claiming = calls.admit(invocation, outcome);
      using _claims = claiming && await claiming;
      calls.store(invocation, outcome, undefined);
      counters.timersFired++;
    } catch (error) {
      // A handler that was given up for a move has not failed.
      if (!term.isOpen) return "abandoned";
      // If newer code has set the timer, and this host cannot read it, the shard moves.
      const needsNewerHost = method === undefined || type.isNewer(record) || isNewerInput(error);
      if (needsNewerHost && term.primary.requestNewerHost()) {
        throw new TypeError(`timer "${timer.name}" waits for its shard to move to a newer host`);
      }
      const time = this.#host.wallTime();
      // A failure that is not the handler's fault does not count towards the timer's attempts.
      const usesAttempt = !needsNewerHost && !term.isRefusal(error) && !isShortage(error);
      const retry = this.#afterFailure(key, timer, error, usesAttempt);
      term.append({ time, rows: [type.write(key, { ...record, timers: [...others, ...retry] })] });
    }
    return "stored";
  }

  /** @throws `NewerInputError` if the method's schema lacks a field that the input needs. */
  #parseInput(timer: StoredTimer, method: SessionMethod, sent: unknown): Promise<ParsedInput> {
    const { type: { definition: { retiredFields } }, term } = this.#dependencies;
    const reader = { schema: method.input, method: method.name, retiredFields };
    const reason = lostFieldReason(reader, sent, timer.origin?.sentFields);
    if (reason !== undefined) throw new NewerInputError(`the input cannot be read: ${reason}`);
    const parsing = Promise.resolve(parseSent(method.input, sent, timer.origin?.sentFields));
    return term.beforeDeadline(parsing, defaultTimeoutMs, () => {
      return new CallError("deadline_exceeded", "the schema of the input did not answer");
    });
  }

  /** Returns a timer's parsed input, unless it is invalid or has lost fields of newer code. */
  #checkedInput(timer: StoredTimer, parsed: ParsedInput): unknown {
    const { type } = this.#dependencies;
    const { version = 0, strippedFields: strippedCount, sentFields } = timer.origin ?? {};
    const isFromNewer = version > type.definition.version;
    if (parsed.issues !== undefined) {
      const message = `the input does not match its schema: ${formatIssues(parsed.issues)}`;
      throw isFromNewer ? new NewerInputError(message) : new TypeError(message);
    }
    // A timer of release 9 does not list its fields. It only counts those that its schema stripped.
    const hasOnlyCount = isFromNewer && sentFields === undefined;
    const hasLostFields = hasOnlyCount &&
      strippedFields(decode(timer.input), parsed.value).length !== strippedCount;
    if (hasLostFields) {
      const message = `the input has fields that need version ${version} of ${type.name}`;
      throw new NewerInputError(message);
    }
    return parsed.value;
  }

  /** Reports a failed run, and returns the timer that retries it, if any. */
  #afterFailure(
    key: string,
    timer: StoredTimer,
    error: unknown,
    usesAttempt: boolean,
  ): StoredTimer[] {
    const { type, counters, log } = this.#dependencies;
    const { name, method, failures } = timer;
    const time = this.#host.wallTime();
    const delayMs = Math.ceil(backoffMs(timerBackoff, failures, this.#host.random()));
    const retry = afterFailure(timer, time, delayMs, usesAttempt);
    const fields = { type: type.name, key, timer: name, failures: failures + 1 };
    counters.timersFailed++;
    if (retry.length === 0) {
      counters.timersStopped++;
      // Not rate-limited: this line is the only record of which timer is gone.
      const line = "A session timer has used up its attempts and is stopped";
      this.#host.log.error(line, { ...fields, method, ...errorFields(error) });
    } else {
      const [{ due: retryDue }] = retry;
      const all = { ...fields, delayMs: retryDue - time, ...errorFields(error) };
      log.say("error", "A session timer failed and will be retried", all, `${type.name}/${method}`);
    }
    return retry;
  }

  #contextOf({ name, timeout }: SessionMethod): CallFacts {
    const deadlineAt = this.#host.now() + parseDuration(timeout ?? defaultTimeoutMs);
    return {
      service: this.#dependencies.type.name,
      method: name,
      caller: this.#dependencies.self(),
      signal: neverAborted,
      metadata: {},
      priority: "normal",
      affinity: undefined,
      fencingEpoch: undefined,
      deadline: () => Math.max(0, deadlineAt - this.#host.now()),
    };
  }

  #report(error: unknown): void {
    const { type, log } = this.#dependencies;
    const fields = { type: type.name, ...errorFields(error) };
    log.say("warn", "Session timers and expiry are delayed", fields, type.name);
  }
}
