/** The names of the workloads and events. */
import type { LifeEvent } from "./event.ts";
import * as events from "./events/mod.ts";
import * as workloads from "./workloads/mod.ts";

export type WorkloadName = keyof typeof workloads;
export type EventName = keyof typeof events;

export const allWorkloads = Object.keys(workloads) as WorkloadName[];

export function eventsOf(kind: LifeEvent["kind"]): EventName[] {
  return (Object.keys(events) as EventName[]).filter((it) => events[it].kind === kind);
}
