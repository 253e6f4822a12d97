/** Converts the stored records of runs and steps to the forms that users see. */
import type { RunInfo, RunSummary, StepProgress } from "../../../../core/mod.ts";
import {
  hasTimedOut,
  isFinished,
  type Progress,
  type RunRecord,
  type StepRecord,
} from "../state/records.ts";
import type { RunHeader } from "./wire.ts";

export function headerOf(run: RunRecord): RunHeader {
  const { id, version, state, startedAt, changedAt, wakesAt, ending } = run;
  const isCancelling = ending?.state === "cancelled" && !isFinished(run);
  const reason = run.reason ?? (isCancelling ? "it is being cancelled" : ending?.error?.message);
  return { id, version, state, startedAt, changedAt, wakesAt, reason };
}

export function summaryOf(
  { startedAt, changedAt, wakesAt, reason, ...run }: RunHeader,
): RunSummary {
  const times = { startedAt: new Date(startedAt), changedAt: new Date(changedAt) };
  return { ...run, ...times, wakesAt: dateOf(wakesAt), reason };
}

/** @param read decodes a value. */
export function infoOf(
  run: RunRecord,
  steps: readonly StepRecord[],
  read: (bytes: Uint8Array) => unknown,
  status?: Uint8Array,
): RunInfo {
  const { parent, ending, inbox = [] } = run;
  return {
    ...summaryOf(headerOf(run)),
    input: read(run.input),
    result: run.state === "completed" ? ending!.value && read(ending!.value) : undefined,
    parent: parent && { name: parent.name, id: parent.id },
    signals: inbox.map((it) => it.name),
    ...status && { status: read(status) },
    steps: steps.map((step) => ({
      name: step.name,
      kind: step.kind,
      startedAt: new Date(step.startedAt),
      ...progressOf(run, step),
      ...hasTimedOut(step) && { timedOut: true },
      result: step.value && read(step.value),
      target: step.target,
      undo: step.undo && progressOf(run, step.undo),
      ...step.earlier && {
        earlier: {
          startedAt: new Date(step.earlier.startedAt),
          undo: progressOf(run, step.earlier.undo),
        },
      },
    })),
  };
}

function progressOf(run: RunRecord, progress: Progress): StepProgress {
  const { attempts, failures = [], dueAt, endedAt, error } = progress;
  const state = stateOf(run, progress);
  return {
    state,
    attempts,
    failures: failures.map(({ node, reason, at }) => ({ node, reason, at: new Date(at) })),
    dueAt: state === "waiting" ? dateOf(dueAt) : undefined,
    endedAt: dateOf(endedAt),
    error: error?.message,
  };
}

function stateOf(
  run: RunRecord,
  { endedAt, error, isStuck, node }: Progress,
): StepProgress["state"] {
  if (endedAt !== undefined) return error === undefined ? "completed" : "failed";
  if (isFinished(run)) return "abandoned";
  if (isStuck) return "stuck";
  return node === undefined ? "waiting" : "running";
}

function dateOf(time: number | undefined): Date | undefined {
  return time === undefined ? undefined : new Date(time);
}
