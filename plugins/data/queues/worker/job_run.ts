/** One attempt of a job on a worker. */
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
} from "../../../../core/mod.ts";
import { hasUnknownOutcome } from "../../../shared/calls/unknown_outcome.ts";
import { lostFieldReason } from "../../../shared/fields/sent_fields.ts";
import { shortageDelayMs } from "../../../shared/node/memory_shortage.ts";
import { encodeValue } from "../../shared/jobs.ts";
import { parseTraceparent, type Tracing } from "../../../shared/calls/tracing.ts";
import { newerVersionReason, type Outcome, unstarted } from "../state/outcome.ts";
import { describeThrown } from "./thrown.ts";
import type { Assignment } from "../requests/wire.ts";
import { logDroppedFields } from "../../shared/dropped_fields.ts";

/** How long an aborted handler gets to end before its attempt is reported without it, in ms. */
export const abortGraceMs = 1000;

const withGetters = lazyFields<Pick<JobContext, "signal" | "log">>("signal", "log");

/** The parts of a worker that its runs share. */
export interface RunOwner {
  readonly host: Host;
  readonly tracing: Tracing;
  readonly log: RateLimitedLogger;
  readonly definition: QueueDefinition;
  readonly handler: (input: unknown, job: JobContext) => unknown;
  /** See `SyncRequest.reader`. */
  readonly reader: string;
  /** A run has its outcome. An overdue one may get a second, if its handler still succeeds. */
  ended(run: JobRun): void;
}

/** Runs the handler once, and holds the outcome until the queue has it. */
export class JobRun {
  outcome: Outcome | undefined;
  /** The progress that is not sent yet. */
  progress: Uint8Array | undefined;
  /** True once the queue may have given the attempt up. */
  isOverdue = false;
  readonly job: Assignment;
  readonly #owner: RunOwner;
  /** Undefined once it has started. */
  #isolate: ((start: () => void) => void) | undefined;
  /** Created on demand, since it costs more than all else in an empty job. */
  #controller: AbortController | undefined;
  /** The outcome of an aborted attempt, unless its handler finishes the work all the same. */
  #aborted: Outcome | undefined;
  /** A handler that has its signal may return early, with only a part of its work done. */
  #hasReadSignal = false;
  /** True if the job is no longer needed, so that only what it has done so far matters. */
  #isUnwanted = false;
  #timer: Disposable | undefined;
  #isEnding = false;
  #span: Span | undefined;

  /** @param isolate starts the handler, in its slot if it is a suspect. */
  constructor(owner: RunOwner, job: Assignment, isolate = (start: () => void) => start()) {
    this.#owner = owner;
    this.job = job;
    this.#isolate = isolate;
  }

  get hasStarted(): boolean {
    return this.#isolate === undefined;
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
    const owner = this.#owner;
    const isolate = this.#isolate!;
    const { host, tracing, definition: { name, queue: { timeout } } } = owner;
    if (this.outcome !== undefined) return;
    this.#isolate = undefined;
    this.#timer = timeout === undefined ? undefined : host.after(parseDuration(timeout), () => {
      const reason = `the attempt exceeded its timeout of ${parseDuration(timeout)} ms`;
      this.#logFailure({ reason });
      this.stop(new MycnetError("deadline_exceeded", reason), { kind: "timeout", reason });
    });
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
    inCleanContext(() => tracing.run(this.#span, trace, () => isolate(start)));
  }

  /** Aborts the handler's signal. This is the outcome, unless the handler ignores that and returns. */
  abort(reason: MycnetError, outcome: Outcome): void {
    if (this.outcome !== undefined || this.#aborted !== undefined) return;
    if (!this.hasStarted) return this.#end(unstarted);
    this.#aborted = outcome;
    abortSafely(this.#controller ??= new AbortController(), reason, (error) => {
      this.log.error("Abort listener of a job threw.", errorFields(error));
    });
  }

  /** Like `abort`, but a handler that returns keeps its result, which a workflow needs for its undo. */
  withdraw(reason: MycnetError, outcome: Outcome): void {
    if (this.#aborted === undefined) this.#isUnwanted = true;
    this.abort(reason, outcome);
  }

  /** Like `abort`, but also ends the attempt if the handler goes on. */
  stop(reason: MycnetError, outcome: Outcome, graceMs = abortGraceMs): void {
    this.abort(reason, outcome);
    if (graceMs === 0) this.#end(outcome);
    if (this.outcome !== undefined || this.#isEnding) return;
    this.#isEnding = true;
    this.#timer?.[Symbol.dispose]();
    this.#timer = this.#owner.host.after(graceMs, () => this.#end(outcome));
  }

  /** Never rejects. */
  async #run(): Promise<Outcome> {
    const { definition: { name, queue }, handler, reader, host } = this.#owner;
    const { id, version, input, fields } = this.job;
    let kind: "unreadable" | "failed" | "fatal" = "unreadable";
    try {
      if (version > queue.version) throw new Error(newerVersionReason(version, queue.version));
      const stored = decode(input);
      const { input: schema, retiredFields } = queue;
      const lostField = lostFieldReason({ schema, retiredFields }, stored, fields);
      if (lostField !== undefined) throw new Error(lostField);
      const parsed = await parseValue(schema, stored);
      if (parsed.issues) {
        throw new Error(`the input does not match its schema: ${formatIssues(parsed.issues)}`);
      }
      const job = {
        kind: "job",
        subject: name,
        stored,
        parsed: parsed.value,
        retiredFields,
      } as const;
      logDroppedFields(this.#owner.log, job, { queue: name, id });
      kind = "failed";
      const value = await handler(parsed.value, this.#context());
      const mayBePartial = this.#hasReadSignal && !this.#isUnwanted;
      if (this.#aborted !== undefined && mayBePartial) return asUncertain(this.#aborted);
      if (queue.output === undefined) return { kind: "completed" };
      kind = "fatal"; // Another attempt would repeat the effects, and fail in the same way.
      const { issues } = await parseValue(queue.output, value);
      if (issues) throw new Error(`the result does not match its schema: ${formatIssues(issues)}`);
      return { kind: "completed", result: encodeValue(value, "result") };
    } catch (error) {
      const thrown = describeThrown(error);
      const { reason } = thrown;
      if (kind === "unreadable") return { kind, reason, reader };
      const later = retryLaterOf(error, host.wallTime());
      if (later !== undefined) return { kind: "failed", reason, later };
      const isFatal = partsOf(error, "nonRetryable").nonRetryable === true;
      if (this.#aborted !== undefined && !isFatal) return this.#aborted;
      const mayRepeat = kind === "failed" && !isFatal && queue.attempts !== 1;
      const delayMs = mayRepeat ? shortageDelayMs(host, `${name}/${id}`, error) : undefined;
      if (delayMs !== undefined) return { kind, reason, later: { delayMs } };
      this.#logFailure(errorFields(error));
      // A handler whose result is refused has run to its end.
      const isUncertain = kind === "fatal" || (!isFatal && hasUnknownOutcome(error)) || undefined;
      return { kind: isFatal ? "fatal" : kind, ...thrown, isUncertain };
    }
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

/** Marks the outcome of a handler that has returned after an abort, with any part of its work done. */
function asUncertain(outcome: Outcome): Outcome {
  return outcome.kind === "released" ? { kind: "released", isUncertain: true } : outcome;
}
