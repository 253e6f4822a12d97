/** Describes a stored job. Clients use this without loading the rest of the state machine. */
import type { JobState } from "../../../../core/mod.ts";

/** Returns a job's state, which is the first part of its `place`: the key of its index row. */
export function stateOf({ place }: { readonly place: string }): JobState {
  return place.slice(0, place.indexOf("/")) as JobState;
}

/** Names a job in a message. */
export function jobLabel(queue: string, id: string): string {
  return `the job ${JSON.stringify(id)} of "${queue}"`;
}
