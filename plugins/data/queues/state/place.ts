/** Describes a stored job. Clients use this without loading the rest of the state machine. */
import type { JobState } from "../../../../core/mod.ts";

/** Returns the state that an index row stands for. */
export function stateOf({ place }: { readonly place: string }): JobState {
  return place.slice(0, place.indexOf("/")) as JobState;
}

/** Names a job in a message. */
export function jobLabel(queue: string, id: string): string {
  return `the job ${JSON.stringify(id)} of "${queue}"`;
}
