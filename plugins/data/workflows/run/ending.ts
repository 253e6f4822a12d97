/**
 * Converts the end of a body to the run's stored `Ending`, and logs the problems that show at the
 * end.
 *
 * A failed run undoes its steps, which would be the wrong answer to a typo in the body. So an error
 * that looks like a _bug_ blocks the run instead, until a deploy fixes it, unless the workflow sets
 * `blockOnBugs: false`. Bugs are the errors that the language throws, broken rules of `run`, an
 * invalid result, and a failure that nothing has awaited.
 *
 * `isBug` covers only the errors that the language throws. A _mistake_ is any of those four kinds.
 */
import { shorten } from "@mycnet/protocols/text";
import {
  codeOf,
  errorFields,
  invalidOption,
  MycnetError,
  partsOf,
  rejectionEventsFired,
  stackOf,
  textOf,
} from "../../../../core/mod.ts";
import type { Ending, StepRecord } from "../state/records.ts";
import { inputReader, parsedValue } from "../state/sent_values.ts";
import { encodeParsed, restoredError, storedError } from "../state/values.ts";
import { hasEffects } from "./changes.ts";
import { type BodyEnd, type Replay, stepsOfError } from "./replay.ts";
import { taskLabel, type TaskOwner, type Version, type WorkflowContext } from "./task.ts";
import { logProblem, type RunName } from "./logging.ts";

type Workflow = Pick<WorkflowContext, "name" | "versions">;
type Run = TaskOwner & { readonly steps: readonly StepRecord[] };

/** The errors that the language itself throws. A step's error is never of these classes. */
const bugClasses = [TypeError, ReferenceError, RangeError, SyntaxError, URIError];
const maxReasonLength = 500;
const firstStackFrame = /\n\s+(?<frame>at .{1,300})/;

/** What the end of a body means for its run. */
export interface Conclusion {
  readonly ending: Ending;
  /** The original of the ending's error. */
  readonly error?: unknown;
  /** Set if the run must block instead, with this reason. */
  readonly bug?: string | undefined;
}

/** Returns what the end of a body means for its run. */
export function endingOf(workflow: Workflow, replay: Replay, end: BodyEnd): Conclusion {
  const { version } = replay;
  if (end.state === "failed") {
    const hasBrokenRule = !end.isThrown;
    const isMistake = hasBrokenRule || isBug(end.error) || isBugOfStep(end.error);
    return isMistake ? mistakeOf(version, end.error) : failureOf(end.error);
  }
  const unawaited = replay.unawaitedErrors.filter((it) => codeOf(it) !== "cancelled");
  if (unawaited.length > 0 && version.definition.workflow.blockOnBugs !== false) {
    return mistakeOf(version, unawaitedFailure(replay, unawaited[0]));
  }
  try {
    return { ending: successOf(workflow, version, end) };
  } catch (error) {
    return mistakeOf(version, error);
  }
}

function unawaitedFailure({ reached }: Replay, cause: unknown): MycnetError {
  const [index] = stepsOfError(cause);
  const task = reached.values().find(({ step }) => step.index === index);
  const subject = task === undefined ? "a branch" : taskLabel(task);
  const message = `${subject} failed, and nothing awaited it or caught its error: ` +
    `${textOf(cause)}${placeOf(cause)}`;
  return new MycnetError("invalid_argument", message, { cause });
}

function successOf(
  { name, versions }: Workflow,
  { definition }: Version,
  end: Exclude<BodyEnd, { state: "failed" }>,
): Ending {
  const { state } = end;
  if (state === "completed") {
    const { output } = definition.workflow;
    return { state, value: output && encodeParsed(output, end.value, () => "its result") };
  }
  const { version } = end.next.workflow;
  if (end.next.name !== name || !versions.has(version)) {
    throw invalidOption(
      "run.continueAsNew",
      `expected a version of "${name}" that this node hosts`,
    );
  }
  const { bytes, fields } = parsedValue(inputReader(end.next, "its next input"), end.value);
  return { state, version, value: bytes, fields };
}

function failureOf(error: unknown): Conclusion {
  const ending: Ending = { state: "failed", error: storedError(error), steps: stepsOfError(error) };
  return { ending, error };
}

/** Like `failureOf`, but the run blocks unless its workflow has opted out. */
function mistakeOf({ definition }: Version, error: unknown): Conclusion {
  const { ending } = failureOf(error);
  if (definition.workflow.blockOnBugs === false) return { ending, error };
  const { name, message } = ending.error!;
  const text = `${name}: ${shorten(message, maxReasonLength)}${placeOf(error)}`;
  // A step's failure is stored, so the fixed code alone does not run it again.
  const hasFailedStep = [error, partsOf(error, "cause").cause].some((it) =>
    stepsOfError(it).length > 0
  );
  const remedy = hasFailedStep
    ? "deploy a fix and retry the run, or cancel it"
    : "deploy a fix or cancel the run";
  return { ending, error, bug: `the body has a bug, so ${remedy}: ${text}` };
}

/** Returns where the language has thrown an error, for the end of a message. */
function placeOf(error: unknown): string {
  if (!isBug(error)) return "";
  const frame = firstStackFrame.exec(stackOf(error))?.groups?.frame;
  return frame === undefined ? "" : `, ${frame}`;
}

/**
 * True for an error that the language has thrown. A subclass, or a wrapped step error, is on
 * purpose.
 */
function isBug(error: unknown): boolean {
  const errorClass = partsOf(error, "constructor").constructor;
  return bugClasses.some((it) => it === errorClass) && stepsOfError(error).length === 0;
}

/**
 * True for a bug in a step's function. A `TypeError` is none, since `fetch` reports outages with
 * it.
 */
function isBugOfStep(error: unknown): boolean {
  const { name, breaksRunRule } = partsOf(error, "name", "breaksRunRule");
  return stepsOfError(error).length > 0 && (name === "ReferenceError" || breaksRunRule === true);
}

/** Logs the error with which a run fails. */
export function logFailure({ workflow, record }: TaskOwner, error: unknown): void {
  // The console prints a stack only for errors.
  logProblem(workflow, record, isBug(error) ? "error" : "warn", "A run failed", errorFields(error));
}

/** Logs the error because of which a run blocks. */
export function logBug({ workflow, record }: TaskOwner, error: unknown): void {
  logProblem(workflow, record, "error", "A workflow's body has a bug", errorFields(error));
}

/** Logs the signals that were acknowledged to their senders, but that a completed run never received. */
export function logUnreceived({ workflow, record }: TaskOwner): void {
  const { inbox = [] } = record;
  if (inbox.length === 0) return;
  logProblem(workflow, record, "warn", "A run completed with signals that it never received", {
    signals: [...new Set(inbox.map((it) => it.name))].join(", "),
    count: inbox.length,
    remedy: "If they matter, have the body receive them before it returns, or use continueAsNew.",
  });
}

/**
 * Logs the first failed step that a body has returned without awaiting, and resolves with its
 * description. Returns undefined at once if no step has failed.
 */
export function reportUnawaited(
  run: Run,
  replay: Replay | undefined,
): Promise<string | undefined> | undefined {
  const { workflow, record } = run;
  const failed = run.steps.filter(hasFailed);
  if (failed.length === 0) return undefined;
  return rejectionEventsFired(workflow.parts.host).then(() => {
    const rejected = new Set(replay?.rejections.unawaited.values().flatMap(stepsOfError));
    const isUnseenByBody = (it: StepRecord): boolean => {
      const awaitsRetry = it.endedAt === undefined;
      const hasFailedAfterBody = it.isLate === true || replay?.isUndelivered(it) === true;
      return awaitsRetry || hasFailedAfterBody || rejected.has(it.index);
    };
    const step = failed.find(isUnseenByBody);
    if (step === undefined) return undefined;
    const error = textOf(step.error?.message ?? step.failures!.at(-1)!.reason);
    const remedy = "Await the step, so that it is retried and its error reaches the body.";
    const fields = { step: step.name, error, remedy };
    logProblem(workflow, record, "warn", "A step failed, and nothing awaited it", fields);
    return `the step "${step.name}" failed, and nothing awaited it: ${error}`;
  });
}

/** Logs the branches that have ended with the body (branches.ts), and describes the first. */
export function reportAbandoned(
  { workflow, record }: TaskOwner,
  replay: Replay | undefined,
): string | undefined {
  const { doubtful = [], dropped = [] } = replay?.branches ?? {};
  const [task] = [...doubtful, ...dropped];
  if (task === undefined) return undefined;
  logProblem(workflow, record, "warn", "A run ended before some of its branches", {
    step: task.step.name,
    count: doubtful.length + dropped.length,
    remedy: "Await the branches that must finish, and end the others with run.cancel.",
  });
  const cause = doubtful.length > 0
    ? "it may belong to an async function that has lost a race"
    : "the body has ended without awaiting it";
  return `the branch of ${taskLabel(task)} was given up, since ${cause}`;
}

/** True if a step has failed for good, or was left waiting for its next attempt. */
function hasFailed(step: StepRecord): boolean {
  if (!hasEffects(step)) return false;
  if (step.error !== undefined) return codeOf(restoredError(step.error)) !== "cancelled";
  // A job or child that its target has accepted (`sent`) is running, despite earlier failed
  // requests.
  return step.endedAt === undefined && step.sent === undefined && step.failures !== undefined;
}

/** Returns a `BodyRejections.onBranchFailure`. It is created here so that it does not retain the run. */
export function branchFailureLogger(
  workflow: WorkflowContext,
  { id, requestId }: RunName,
): (error: unknown) => void {
  return (error) => {
    const message = "A branch of a run failed before it was awaited";
    logProblem(workflow, { id, requestId }, "warn", message, errorFields(error));
  };
}
