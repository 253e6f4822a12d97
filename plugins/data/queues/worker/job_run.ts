/**
 * One attempt of a job on a worker: it parses the input, calls the handler, and turns what happens
 * into an `Outcome`.
 *
 * JavaScript cannot kill a handler. So an attempt is ended early in one of three ways, each of
 * which aborts the handler's signal:
 *
 * - `abort` waits for the handler to end.
 * - `withdraw` also waits, and keeps the result of a handler that returns.
 * - `stop` reports the attempt as ended after a grace period, even if the handler goes on.
 *
 * After an abort, what the handler does decides the outcome:
 * - It throws: the abort's outcome, unless the error forbids a retry or asks for a later one.
 * - It returns without having read its signal, or after `withdraw`: the job is completed.
 * - It returns after reading its signal: the abort's outcome, since its work may be half done.
 */
import { decode } from "@mycnet/protocols/codec";
import {
  abortSafely,
  errorFields,
  formatIssues,
  handlerLog,
  type Host,
  inCleanContext,
  type JobContext,
  lazyFields,
  type LogFields,
  type Logger,
  MycnetError,
  parseDuration,
  parseValue,
  partsOf,
  type QueueDefinition,
  queueLimits,
  type RateLimitedLogger,
  requestFields,
  retryLaterOf,
  type Span,
  textOf,
} from "../../../../core/mod.ts";
import { asStoredWork } from "../../../shared/calls/stored_work.ts";
import { hasUnknownOutcome, isUnfinishedCall } from "../../../shared/calls/unknown_outcome.ts";
import { lostFieldReason, parseSent } from "../../../shared/fields/sent_fields.ts";
import { shortageDelayMs } from "../../../shared/node/memory_shortage.ts";
import { encodeValue } from "../../shared/jobs.ts";
import { parseTraceparent, type Tracing } from "../../../shared/calls/tracing.ts";
import { newerVersionReason, type Outcome, unstarted } from "../state/outcome.ts";
import { shorten } from "@mycnet/protocols/text";
import type { FailureRecord } from "../state/jobs.ts";
import { type Assignment, failureLimits } from "../requests/wire.ts";

/** How long an aborted handler gets to end before its attempt is reported without it, in ms. */
export const abortGraceMs = 1000;

/** Gives a job's context `signal` and `log` as getters, so that they are created only if read. */
const withGetters = lazyFields<Pick<JobContext, "signal" | "log">>("signal", "log");

/** The part of an attempt that has thrown. */
type Stage = "input" | "handler" | "result";

/** The parts of a worker that its runs share. */
export interface RunOwner {
  readonly host: Host;
  readonly tracing: Tracing;
  readonly log: RateLimitedLogger;
  readonly definition: QueueDefinition;
  readonly handler: (input: unknown, job: JobContext) => unknown;
  /** See `SyncRequest.reader`. */
  readonly reader: string;
  /**
   * Called when a run has its outcome. An overdue run calls it again if its handler still succeeds.
   */
  ended(run: JobRun): void;
}

/** Runs the handler once, and holds the outcome until the queue has it. */
export class JobRun {
  /** Set once the attempt has ended. */
  outcome: Outcome | undefined;
  /** The progress that is not sent yet. */
  progress: Uint8Array | undefined;
  /** True once the queue may have declared the attempt lost. */
  isOverdue = false;
  readonly job: Assignment;
  readonly #owner: RunOwner;
  readonly #isolate: (start: () => void) => void;
  /**
   * `stopping` is the grace period of `stop`. In any phase, the run has ended once it has an
   * outcome.
   */
  #phase: "assigned" | "running" | "stopping" = "assigned";
  /** Created on demand, since it costs more than all else in an empty job. */
  #controller: AbortController | undefined;
  /** The outcome of an aborted attempt, unless its handler finishes the work all the same. */
  #abortOutcome: Outcome | undefined;
  /**
   * True once the handler has read its signal. It may then return early, with its work half done.
   */
  #hasReadSignal = false;
  /** True if `withdraw` was the first to abort it. */
  #isWithdrawn = false;
  /** The attempt's timeout, or in the phase `stopping`, the end of the grace period. */
  #timer: Disposable | undefined;

  #span: Span | undefined;

  /** @param isolate starts the handler, in a special slot if the job may have crashed workers. */
  constructor(owner: RunOwner, job: Assignment, isolate = (start: () => void) => start()) {
    this.#owner = owner;
    this.job = job;
    this.#isolate = isolate;
  }

  get hasStarted(): boolean {
    return this.#phase !== "assigned";
  }

  /** The handler's signal. */
  get signal(): AbortSignal {
    this.#hasReadSignal = true;
    this.#controller ??= new AbortController();
    return this.#controller.signal;
  }

  /** The handler's logger. */
  get log(): Logger {
    const { host, definition: { name: queue } } = this.#owner;
    const { id: job, key, attempts: attempt, requestId } = this.job;
    return handlerLog(host.log, { queue, job, key, attempt, requestId });
  }

  /** Calls the handler, unless the attempt has ended meanwhile. */
  start(): void {
    const { job } = this;
    const { host, tracing, definition: { name, queue: { timeout } } } = this.#owner;
    if (this.outcome !== undefined) return;
    this.#phase = "running";
    if (timeout !== undefined) {
      const timeoutMs = parseDuration(timeout);
      this.#timer = host.after(timeoutMs, () => this.#timedOut(timeoutMs));
    }
    const trace = parseTraceparent(job.trace);
    this.#span = tracing.begin({
      kind: "consumer",
      service: name,
      method: "job",
      destination: name,
    }, trace);
    this.#span?.set({
      "messaging.message.id": job.id,
      "mycnet.job.id": job.id,
      "mycnet.attempt": job.attempts,
    });
    const start = () => void this.#run().then((it) => this.#end(it));
    inCleanContext(() => tracing.run(this.#span, trace, () => this.#isolate(start)));
  }

  /**
   * Aborts the handler's signal. The attempt ends with `outcome`, unless the handler returns
   * without ever having read its signal: then its work is complete.
   */
  abort(reason: MycnetError, outcome: Outcome): void {
    if (this.outcome !== undefined || this.#abortOutcome !== undefined) return;
    if (!this.hasStarted) return this.#end(unstarted);
    this.#abortOutcome = outcome;
    this.#controller ??= new AbortController();
    abortSafely(this.#controller, reason, (error) => {
      this.log.error("Abort listener of a job threw.", errorFields(error));
    });
  }

  /**
   * Like `abort`, but a handler that returns keeps its result, which a workflow needs for its undo.
   */
  withdraw(reason: MycnetError, outcome: Outcome): void {
    if (this.#abortOutcome === undefined) this.#isWithdrawn = true;
    this.abort(reason, outcome);
  }

  /** Like `abort`, but also ends the attempt if the handler goes on. */
  stop(reason: MycnetError, outcome: Outcome, graceMs = abortGraceMs): void {
    this.abort(reason, outcome);
    if (graceMs === 0) this.#end(outcome);
    if (this.outcome !== undefined || this.#phase === "stopping") return;
    this.#phase = "stopping";
    this.#timer?.[Symbol.dispose]();
    this.#timer = this.#owner.host.after(graceMs, () => this.#end(outcome));
  }

  #timedOut(timeoutMs: number): void {
    const reason = `the attempt exceeded its timeout of ${timeoutMs} ms`;
    this.#logFailure({ reason });
    this.stop(new MycnetError("deadline_exceeded", reason), { kind: "timeout", reason });
  }

  /** Never rejects. */
  async #run(): Promise<Outcome> {
    const { definition: { queue }, handler } = this.#owner;
    let stage: Stage = "input";
    try {
      const parsed = await parseSent(queue.input, this.#decodeInput(), this.job.fields);
      if (parsed.issues) {
        throw new Error(`the input does not match its schema: ${formatIssues(parsed.issues)}`);
      }

      stage = "handler";
      const call = () => handler(parsed.value, this.#context());
      const value = await asStoredWork(() => this.#identify(), call);
      // A handler that has seen the abort may have returned with its work half done.
      const mayBePartial = this.#hasReadSignal && !this.#isWithdrawn;
      if (this.#abortOutcome !== undefined && mayBePartial) return asUncertain(this.#abortOutcome);
      if (queue.output === undefined) return { kind: "completed" };

      stage = "result";
      const { issues } = await parseValue(queue.output, value);
      if (issues) throw new Error(`the result does not match its schema: ${formatIssues(issues)}`);
      return { kind: "completed", result: encodeValue(value, "result") };
    } catch (error) {
      return this.#outcomeOfError(error, stage);
    }
  }

  #identify(): unknown[] | undefined {
    const { id, addedAt } = this.job;
    return addedAt === undefined ? undefined : ["job", this.#owner.definition.name, id, addedAt];
  }

  /** @throws if the job is of a newer version, or has a field that this worker would lose. */
  #decodeInput(): unknown {
    const { version: ownVersion, input: schema, retiredFields } = this.#owner.definition.queue;
    const { version, input, fields } = this.job;
    if (version > ownVersion) throw new Error(newerVersionReason(version, ownVersion));
    const stored = decode(input);
    const lostField = lostFieldReason({ schema, retiredFields }, stored, fields);
    if (lostField !== undefined) throw new Error(lostField);
    return stored;
  }

  #outcomeOfError(error: unknown, stage: Stage): Outcome {
    const { definition: { name, queue }, reader, host } = this.#owner;
    const thrown = describeThrown(error);
    const { reason } = thrown;
    // The job waits for another version of the worker.
    if (stage === "input") return { kind: "unreadable", reason, reader };
    const later = retryLaterOf(error, host.wallTime());
    if (later !== undefined) return { kind: "failed", reason, later };
    // Only an error that forbids a retry overrides the outcome of an abort.
    const forbidsRetry = partsOf(error, "nonRetryable").nonRetryable === true;
    if (this.#abortOutcome !== undefined && !forbidsRetry) {
      return isUnfinishedCall(error) ? asUncertain(this.#abortOutcome) : this.#abortOutcome;
    }
    // After a refused result, another attempt would repeat the effects, and fail in the same way.
    const kind = forbidsRetry || stage === "result" ? "fatal" : "failed";
    if (kind === "failed" && queue.attempts !== 1) {
      // A job that has failed for lack of memory runs again later, without using up an attempt.
      const delayMs = shortageDelayMs(host, `${name}/${this.job.id}`, error);
      if (delayMs !== undefined) return { kind, reason, later: { delayMs } };
    }
    this.#logFailure(errorFields(error));
    const mayHaveEffect = stage === "result" || (!forbidsRetry && hasUnknownOutcome(error));
    return { kind, ...thrown, isUncertain: mayHaveEffect || undefined };
  }

  #logFailure(cause: LogFields): void {
    const { definition: { name }, log } = this.#owner;
    const { id, requestId } = this.job;
    const fields = { queue: name, id, ...requestFields(requestId), ...cause };
    // Each request has its own limit, so that another job's failure does not hide this one.
    log.say("warn", "An attempt of a job failed", fields, requestId ?? name);
  }

  #context(): JobContext {
    const { id, key, attempts } = this.job;
    const progress = (value: unknown): void => {
      this.progress = encodeValue(value, "progress", queueLimits.progressBytes);
    };
    return withGetters({ id, key, attempt: attempts, progress }, this);
  }

  #end(outcome: Outcome): void {
    // The first outcome stands, except that the queue accepts a success in place of a lost attempt.
    const isLateSuccess = this.isOverdue && outcome.kind === "completed";
    if (this.outcome !== undefined && !isLateSuccess) return;
    this.outcome = outcome;
    this.#timer?.[Symbol.dispose]();
    this.#span?.end(
      "reason" in outcome ? { code: "job_failed", message: outcome.reason } : undefined,
    );
    this.#span = undefined;
    this.#owner.ended(this);
  }
}

/**
 * Marks the outcome of an aborted handler that may have done any part of its work.
 */
function asUncertain(outcome: Outcome): Outcome {
  return outcome.kind === "released" ? { kind: "released", isUncertain: true } : outcome;
}

/** Returns the message of an error, those of its causes, and their stacks. */
function describeThrown(error: unknown): Pick<FailureRecord, "reason" | "causes" | "stack"> {
  const causes = causesOf(error);
  const stacks = [error, ...causes].map((it) => partsOf(it, "stack").stack).filter((it) =>
    typeof it === "string"
  );
  const stackLength = Math.floor(failureLimits.stackLength / Math.max(1, stacks.length));
  const stack = stacks.map((it, at) => shortStack(at === 0 ? it : `Caused by: ${it}`, stackLength));
  return {
    reason: shorten(textOf(error), failureLimits.reasonLength),
    causes: causes.length === 0 ? undefined : causes.map(causeText),
    stack: stacks.length === 0 ? undefined : stack.join("\n"),
  };
}

/** Follows `cause`, and the `errors` of an `AggregateError`, the nearest first. */
function causesOf(error: unknown): unknown[] {
  const found = new Set([error]);
  for (const it of found) {
    const { cause, errors } = partsOf(it, "cause", "errors");
    const listed = Array.isArray(errors) ? errors.slice(0, failureLimits.causes) : [];
    for (const inner of [cause, ...listed]) {
      if (inner !== undefined && found.size <= failureLimits.causes) found.add(inner);
    }
  }
  return [...found].slice(1);
}

function causeText(cause: unknown): string {
  const { name } = partsOf(cause, "name");
  const prefix = typeof name === "string" && name !== "Error" ? `${name}: ` : "";
  return shorten(prefix + textOf(cause), failureLimits.causeLength);
}

/** Shortens the message first, so that a long one leaves room for the frames. */
function shortStack(stack: string, length: number): string {
  const framesAt = stack.search(/\n\s+at /);
  if (framesAt < 0) return shorten(stack, length - 1);
  const message = shorten(stack.slice(0, framesAt), failureLimits.causeLength);
  return shorten(message + stack.slice(framesAt), length - 1);
}
