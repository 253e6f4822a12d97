/** Decides which incoming calls an operator's restart waits for, and which it keeps out. */
import { controlMethod, type Failure, isTable, type RunningWork } from "../../../../core/mod.ts";
import { isLongPollOf } from "../long_polls.ts";
import { isRuntimeService } from "../runtime_services.ts";
import type { ServedCall } from "./served_call.ts";
import { isEndless, type ServedMethod } from "./served_method.ts";

/** True for a method whose calls do the application's work, and end by themselves. */
export function doesWork(method: ServedMethod): boolean {
  const { service, name } = method;
  return !isRuntimeService(service.name) && name !== controlMethod && !isEndless(method) &&
    !isLongPollOf(service, name);
}

/** Describes a call in a progress report or a log line. */
export function workOf({ method: { service, name } }: ServedCall): RunningWork {
  return { kind: "call", name: `${service.name}/${name}` };
}

/** True if a method's calls run a handler of the application. The runtime answers the others. */
export function runsHandler(method: ServedMethod): boolean {
  return doesWork(method) && !isTable(method.service) && !("workflowMethods" in method.service);
}

/** The answer to a long call while a restart waits. Its caller tries again until its deadline. */
export const restartRefusal: Failure = {
  code: "unavailable",
  message: "this node is about to restart or leave, and starts no call that may take long",
  mayHaveRun: false,
  details: { reason: "restart_waits" },
  remedy: "Try again after the restart, or serve it on a second node.",
};
