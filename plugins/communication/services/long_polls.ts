/** Tells the runtime's methods that wait on purpose from those whose duration is a latency. */
import type { ServiceDefinition } from "../../../core/mod.ts";
import { queuesTypeName } from "../../shared/shards/internal_types.ts";

const workflowPolls: readonly string[] = ["wait", "execute", "result", "reply"];
const queuePolls: readonly string[] = ["wait", "sync", "outcomes"];

/**
 * True if a host holds the call until something happens, such as the end of a run. Metrics do not
 * time such a call, and do not count the end of its caller's patience as an error.
 */
export function isLongPoll(service: string, method: string, isWorkflow: boolean): boolean {
  if (isWorkflow) return workflowPolls.includes(method);
  return service === queuesTypeName && queuePolls.includes(method);
}

/** Like {@linkcode isLongPoll}, for a method of a definition. */
export function isLongPollOf(definition: ServiceDefinition, method: string): boolean {
  return isLongPoll(definition.name, method, "workflowMethods" in definition);
}
