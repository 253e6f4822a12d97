/**
 * The ways in which an attempt of a job can end, and what the job records of its failures. A worker
 * reports an `Outcome`, and ending.ts decides what follows from it.
 */
import type { RetryLater } from "../../../../core/mod.ts";
import type { FailureRecord, Job } from "./jobs.ts";

const keptFailures = 10;
/**
 * A job remembers this many versions of the worker that cannot read it. Beyond that it forgets the
 * oldest, and is delayed so that it does not circle among the workers.
 */
const maxReaders = 8;
const refusedDelayMs = 10_000;

/** An attempt that has ended without a result. */
export interface Failure extends Omit<FailureRecord, "node" | "at"> {
  /** Set if the handler has asked for a later run. */
  readonly later?: RetryLater | undefined;
}

/** A worker could not read the job's input. */
export interface Refusal {
  readonly kind: "unreadable";
  readonly reason: string;
  /** The worker's version. See `SyncRequest.reader`. */
  readonly reader: string;
}

/** The job was interrupted, or its handler was never called. */
interface Release {
  readonly kind: "released";
  readonly isUnstarted?: true | undefined;
  /** True if its handler has returned after the abort, and so may have taken effect. */
  readonly isUncertain?: true | undefined;
}

/** How an attempt has ended. Only a completion and a failure without `later` use up an attempt. */
export type Outcome =
  | { readonly kind: "completed"; readonly result?: Uint8Array | undefined }
  | Failure
  | Refusal
  | Release;

/** The outcome of an attempt whose handler was never called. */
export const unstarted: Outcome = { kind: "released", isUnstarted: true };

/** True if an attempt's handler was never called. */
export function isUnstarted(outcome: Outcome): boolean {
  return outcome.kind === "unreadable" || (outcome.kind === "released" && !!outcome.isUnstarted);
}

/** Adds a failure to a job's record, which keeps only the latest stack. */
export function recordFailure(job: Job, failure: FailureRecord): void {
  const earlier = job.failures ?? [];
  if (failure.stack !== undefined) {
    for (const it of earlier) delete it.stack;
  }
  job.failures = [...earlier, failure].slice(-keptFailures);
}

/** Remembers that a version of the worker cannot read a job. Returns the job's delay in ms. */
export function recordRefusal(job: Job, node: string, refusal: Refusal): number {
  const readers = [...job.unreadable?.readers ?? [], refusal.reader];
  job.unreadable = { readers, reason: `on "${node}": ${refusal.reason}` };
  if (readers.length <= maxReaders) return 0;
  readers.shift();
  return refusedDelayMs;
}

/** Returns why a worker refuses a job of a higher version. */
export function newerVersionReason(job: number, worker: number): string {
  return `it needs version ${job}, and not ${worker}`;
}

/** Describes a job's latest failure, if it has one. */
export function failureReasonOf({ failures }: Job): string | undefined {
  const failure = failures?.at(-1);
  return failure && `on "${failure.node}": ${failure.reason}`;
}

/**
 * True if a job that has not completed may still have had its effect. A handler that throws a fatal
 * error declares that no attempt has had one.
 */
export function isUncertain({ failures = [], wasInterrupted }: Job): boolean {
  if (wasInterrupted) return true;
  const last = failures.at(-1);
  if (last?.kind === "fatal") return last.isUncertain ?? false;
  return failures.some((it) => it.isUncertain || it.kind === "lost" || it.kind === "timeout");
}
