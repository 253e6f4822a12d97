/**
 * The stored records of runs and their steps. Times are wall-clock milliseconds.
 *
 * A replay has to give the body its outcomes in their original order. So each outcome of a run gets
 * the next number, its step's `order`. store.ts lists the rows, and layouts.ts the stored fields.
 *
 * Three counters of a step are easily confused: `attempts` counts the tries of its function,
 * `retries` an operator's commands to run it again, and `round` the changes of its idempotency key.
 */
import type { RunState, StepInfo } from "../../../../core/mod.ts";
import { lossLimits } from "../../../shared/calls/suspects.ts";
import type { SentFields } from "../../../shared/fields/sent_fields.ts";

/** The time of the latest `Date`. */
export const maxTime = 8.64e15;
export const finishedStates = ["completed", "failed", "cancelled"] as const;
export const runStates = ["running", "waiting", "blocked", "stuck", ...finishedStates] as const;

/** The fields of an error that a replay sees. */
export interface StoredError {
  readonly name: string;
  readonly message: string;
  /** Its other fields, encoded. */
  readonly fields?: Uint8Array | undefined;
  readonly cause?: StoredError | undefined;
}

/** An error, or else a value. An absent value is `undefined`. */
export interface Outcome {
  value?: Uint8Array | undefined;
  error?: StoredError | undefined;
  /** True if an attempt without a result may have taken effect. */
  isUncertain?: boolean | undefined;
}

/** An entry of a step's timeline. */
export interface FailedAttempt {
  readonly node: string;
  readonly reason: string;
  readonly at: number;
  /** The time of the first failure of its series. */
  since?: number;
}

/** The attempts and the outcome of a step, or of its undo. */
export interface Progress extends Outcome {
  attempts: number;
  /** Set while an attempt runs. So the next primary knows that one was interrupted. */
  node?: string | undefined;
  failures?: FailedAttempt[] | undefined;
  /** The end of its wait or backoff. */
  dueAt?: number | undefined;
  isStuck?: boolean | undefined;
  /** How many of its latest attempts in a row were interrupted by a crash. */
  losses?: number | undefined;
  /** True while its attempt has given up its slot for suspects. */
  isWaiting?: boolean | undefined;
  /** True if the attempt on `node` has ended in a crash, and was not given up for a move or stop. */
  isLost?: boolean | undefined;
  /** Set together with the outcome. */
  endedAt?: number | undefined;
}

/** A job or a run. */
export interface Target {
  readonly name: string;
  readonly id: string;
}

/** The outcome of a job or a child. */
interface Reply extends Outcome {
  readonly at: number;
  /** See `JobOutcome.isExhausted`. */
  readonly isExhausted?: boolean | undefined;
}

/** One step. A replay finds it by its name. */
export interface StepRecord extends Progress {
  readonly name: string;
  readonly kind: StepInfo["kind"];
  /** The number of its row, or -1 until it is stored. */
  index: number;
  readonly startedAt: number;
  /** The number of outcomes that the run had when it started. */
  after: number;
  /** The number of its outcome. A step that was undone keeps it while it runs again. */
  order?: number | undefined;
  /** How many times its name was a string literal in the body's source. See run/renames.ts. */
  readonly literals?: number | undefined;
  /**
   * `added` if a deploy has added it at a place that the run had passed, and `skipped` if the body
   * has gone on without it since a deploy. See run/renames.ts.
   */
  change?: "added" | "skipped" | undefined;
  hasUndo?: boolean | undefined;
  undo?: Progress | undefined;
  /** Its last execution that was undone before a retry. Only the timeline needs it. */
  earlier?: { readonly startedAt: number; readonly undo: Progress } | undefined;
  /** Rises when the step must take effect again, and so needs another idempotency key. */
  round?: number | undefined;
  /** How often an operator has had it run again after a failure. */
  retries?: number | undefined;
  /** Stored before the first request to the job's queue or the child's host. */
  target?: Target | undefined;
  /** A checksum of the input that the target got. */
  inputSum?: number | undefined;
  /** True if it has failed after the body had ended or the run was cancelled. */
  isLate?: boolean | undefined;
  /** The last request that the target has accepted. */
  sent?: "start" | "cancel" | undefined;
  /** The outcome of the child or job, until it becomes the step's. */
  reply?: Reply | undefined;
  /** The target's epoch, an id that a restore changes, when it was told to report its outcome. */
  watchEpoch?: string | undefined;
  /** The id of the reply that the sender of its signal waits for. */
  ticket?: string | undefined;
}

/** The step that waits for a child. */
export interface Parent extends Target {
  readonly step: number;
  /** The step's idempotency key. */
  readonly key: string;
  /** The step's `retries`. When it rises, a failed child is retried too. */
  readonly retries: number;
}

/** How a run ends, once its steps have ended and been undone. */
export interface Ending extends Outcome {
  readonly state: typeof finishedStates[number] | "continued";
  /** The version with which it continues. Its value is the input then. */
  readonly version?: number | undefined;
  /** The fields of that input. */
  readonly fields?: SentFields | undefined;
  /** The indexes of the steps whose errors have failed the run. */
  readonly steps?: readonly number[] | undefined;
  /** True once no step is left to finish or undo, so that the body is no longer needed. */
  isSettled?: boolean | undefined;
  /** True if an operator has it finish even if its parent does not answer. */
  isDetached?: boolean | undefined;
}

/** A signal that a run has not received. */
export interface InboxEntry {
  /** The signal's name. */
  readonly name: string;
  /** Its value is in the row `signal/<row>`. */
  readonly row: number;
  /** When it arrived. */
  readonly at: number;
  /** Set if its sender waits for a reply. */
  readonly ticket?: string | undefined;
  /** True if the signal's schema has yet to parse its value. */
  readonly isUnparsed?: true | undefined;
}

/** One run. Its steps have rows of their own, and do not rewrite it. */
export interface RunRecord {
  readonly id: string;
  /** Names the rows of its steps. */
  number: number;
  /** The seed of its idempotency keys. */
  seed: string;
  version: number;
  input: Uint8Array;
  /** The fields of the input that its sender declares. See sent_values.ts. */
  inputFields?: SentFields | undefined;
  /** True while the input is as it was sent, because no hosted code could read it. */
  isInputUnparsed?: true | undefined;
  /** A digest of the input that it was started with, as sent. Absent if release 9 wrote the row. */
  readonly startDigest?: string | undefined;
  readonly startedAt: number;
  /** When it has last continued as new. */
  continuedAt?: number | undefined;
  /** Identifies the call that started it, whose retry is no duplicate. */
  readonly startedBy?: string | undefined;
  /** A `traceparent`. */
  readonly trace?: string | undefined;
  /** The gateway's request that has started it, or its parent. */
  readonly requestId?: string | undefined;
  parent?: Parent | undefined;
  state: RunState;
  changedAt: number;
  wakesAt?: number | undefined;
  /** Why it is blocked or stuck. */
  reason?: string | undefined;
  /** The key of its entry in the index of its state. */
  entry?: string | undefined;
  /** The signals that it has not received yet, oldest first. */
  inbox?: InboxEntry[] | undefined;
  /** The fields of those signals, merged by name, so that they do not grow with the inbox. */
  signalFields?: (readonly [name: string, fields: SentFields])[] | undefined;
  /** The latest signals' idempotency keys. See host/signal_keys.ts. */
  signalKeys?: string[] | undefined;
  ending?: Ending | undefined;
  /** The number of its outcomes when an operator last resumed it. Its path may differ since. */
  retriedAfter?: number | undefined;
  /** How often in a row its host was lost during a turn of its body. See run/body_watch.ts. */
  losses?: number | undefined;
  /**
   * True if a restore or a loss has reverted the run, but not the sessions that it may have
   * changed.
   */
  mayRepeat?: boolean | undefined;
  /** True if it has lost the record of a step, until an operator has it go on. See host/repair.ts. */
  hasLostSteps?: true | undefined;
  /** True once it has rows for its status or events. */
  hasEvents?: true | undefined;
  /** The last turn of its body whose events are stored. See run/effect_calls.ts. */
  publishedTurn?: number | undefined;
  /** The earlier turns that have new events, because a retry runs their steps again. */
  redoneTurns?: number[] | undefined;
  /** The indexes of the steps that have emitted events, and may run again. */
  emittingSteps?: number[] | undefined;
}

/**
 * True if release 9 has started or continued a run. Its body may rely on that release's rules: it
 * sees the real globals, each of its waits takes a signal, and it ends when it returns.
 */
export function hasOldRules({ startDigest }: RunRecord): boolean {
  return startDigest === undefined;
}

/** True unless a run still waits for code that can read its input. */
export function hasBegun({ isInputUnparsed }: RunRecord, steps: readonly StepRecord[]): boolean {
  return !isInputUnparsed || steps.length > 0;
}

/** True if a run takes no more signals. */
export function hasEnded({ ending }: RunRecord): boolean {
  return ending !== undefined && ending.state !== "continued";
}

/** True if a run's body has killed its host so often that it must not be replayed. */
export function isSetAside({ losses = 0 }: RunRecord): boolean {
  return losses >= lossLimits.setAside;
}

export function isFinished({ state }: Pick<RunRecord, "state">): boolean {
  return state === "completed" || state === "failed" || state === "cancelled";
}

/** True if a run's steps are to be undone. */
export function isRollingBack({ ending }: RunRecord): boolean {
  return ending?.state === "failed" || ending?.state === "cancelled";
}

/** True for a step that the body has reached for the first time, until the run stores it. */
export function isUnstored(step: StepRecord): boolean {
  return step.index < 0;
}

/** True if a step has taken effect, or may have. */
export function mayHaveEffect(step: StepRecord): boolean {
  if (step.endedAt !== undefined) return step.error === undefined;
  if (step.isStuck) return step.isUncertain === true;
  return Boolean(step.node ?? step.target ?? step.isUncertain);
}

/** True if a rollback would need a step's undo. */
export function needsUndo(step: StepRecord): boolean {
  return step.hasUndo === true && step.undo?.endedAt === undefined && mayHaveEffect(step);
}

/** Returns the number of the next outcome. */
export function countOutcomes(steps: readonly StepRecord[]): number {
  return steps.reduce((count, it) => Math.max(count, it.after, (it.order ?? -1) + 1), 0);
}

/** True if a step is a wait for a signal that has ended without one. */
export function hasTimedOut({ kind, endedAt, value, error }: StepRecord): boolean {
  return kind === "signal" && endedAt !== undefined && !value && error === undefined;
}

/**
 * Returns the failed or timed-out steps that the body has not handled: it has thrown their error,
 * or has started no step after them.
 */
export function unhandledFailures(run: RunRecord, steps: readonly StepRecord[]): StepRecord[] {
  const thrown = new Set(run.ending?.steps);
  // If the last step started after 3 outcomes, the body has gone on from those with orders 0 to 2.
  const lastStep = steps.findLast(({ kind }) => kind !== "now" && kind !== "random");
  const outcomesActedOn = lastStep?.after ?? 0;
  return steps.filter((step) => {
    if (!hasTimedOut(step) && !step.error) return false;
    return thrown.has(step.index) || step.isLate || step.order! >= outcomesActedOn;
  });
}

/** Returns the reason of a task's latest failure. A planned move leaves none in the timeline. */
export function latestFailure({ failures }: Progress): string {
  return failures?.at(-1)?.reason ?? "its attempt was interrupted";
}

/** Returns the changes with which a step takes effect again, under a new key. */
export function nextRound({ round = 0 }: StepRecord): Partial<StepRecord> {
  return { round: round + 1, target: undefined };
}

/** Names a run in a message. */
export function runLabel(workflow: string, id: string): string {
  return `the run ${JSON.stringify(id)} of "${workflow}"`;
}
