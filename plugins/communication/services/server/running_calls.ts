/** Finds the incoming calls that an operator's restart waits for. */
import { controlMethod, type Host, type RunningWork } from "../../../../core/mod.ts";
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

/**
 * Returns a function that lists the calls that run now, until they have ended. A sole server keeps
 * getting calls, and is never idle. So a later call counts only if the drain might cut it off: it
 * has run for `longMs`, or its method usually takes that long.
 */
export function watchRunningCalls(
  host: Pick<Host, "now">,
  calls: () => readonly ServedCall[],
  mayTakeLong: (call: ServedCall) => boolean,
  longMs: number,
): () => RunningWork[] {
  const seenAt = new WeakMap(calls().map((it) => [it, -Infinity]));
  return () => {
    const nowMs = host.now();
    const byMethod = new Map<unknown, boolean>();
    const isLong = (call: ServedCall): boolean =>
      nowMs - seenAt.getOrInsert(call, nowMs) >= longMs ||
      byMethod.getOrInsertComputed(workOf(call).name, () => mayTakeLong(call));
    return calls().filter(isLong).map(workOf);
  };
}
