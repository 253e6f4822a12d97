/** How a feature on shards tells stopping nodes that its work still needs them. */
import { type Slot, slot } from "../../../core/mod.ts";

/**
 * Each function returns true while work that this node is responsible for runs, or its outcome is
 * not committed. Such work would run again if its shard went out of service now.
 */
export const runningWork: Slot<() => boolean> = slot("mycnet.running_work");
