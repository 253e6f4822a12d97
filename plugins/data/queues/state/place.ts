/** A job's place in the index of its queue. */
import type { JobState } from "../../../../core/mod.ts";

/** Returns the state that an index row stands for. */
export function stateOf({ place }: { readonly place: string }): JobState {
  return place.slice(0, place.indexOf("/")) as JobState;
}
