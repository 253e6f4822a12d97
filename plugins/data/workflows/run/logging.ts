/** The log lines of a run: those of its body and steps, and the runtime's own about its failures. */
import {
  detached,
  handlerLog,
  type LogFields,
  type Logger,
  type LogLevel,
  requestFields,
} from "../../../../core/mod.ts";
import type { RunRecord } from "../state/records.ts";
import type { Replay } from "./replay.ts";
import { type BodyOwner, isUndo, type Task, type TaskOwner } from "./task.ts";

/** What a line says about its run. */
export type RunName = Pick<RunRecord, "id" | "requestId">;

/**
 * Returns `run.log`. It is muted while the body repeats what it has done before, and while the body
 * of an ending run is replayed to find its undos. It is never muted in a step's function.
 */
export function bodyLog({ workflow, record }: BodyOwner, replay: Replay): Logger {
  const subject = { workflow: workflow.name, run: record.id, requestId: record.requestId };
  const isMuted = (): boolean =>
    replay.isInTurn && (replay.isRepeatingTurn || record.ending !== undefined);
  const { log } = workflow.parts.host;
  // The program's sink may read the clock or draw an id.
  const writer = (level: LogLevel) => (message: string, fields?: LogFields) =>
    detached(() => log[level](message, fields));
  const target = {
    debug: writer("debug"),
    info: writer("info"),
    warn: writer("warn"),
    error: writer("error"),
  };
  return handlerLog(target, subject, isMuted);
}

/** Returns the logger of one attempt of a step or undo. */
export function stepLog({ workflow, record }: TaskOwner, task: Task, attempt: number): Logger {
  return handlerLog(workflow.parts.host.log, {
    workflow: workflow.name,
    run: record.id,
    step: task.step.name,
    undo: isUndo(task) ? true : undefined,
    attempt,
    requestId: record.requestId,
  });
}

/** Logs a run's problem. Each request has its own rate limit, so that no other run hides the line. */
export function logProblem(
  { name, parts }: BodyOwner["workflow"],
  { id, requestId }: RunName,
  level: LogLevel,
  message: string,
  details: LogFields,
): void {
  const fields = { workflow: name, id, ...requestFields(requestId), ...details };
  parts.log.say(level, message, fields, requestId ?? name);
}
