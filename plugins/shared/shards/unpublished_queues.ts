/** Lets a gateway explain why a queue that it lists takes no requests. */
import { type Capability, capability } from "../../../core/mod.ts";

/** Returns true if this node works a queue of that name without an `authorize` function. */
export const unpublishedQueues: Capability<(name: string) => boolean> = capability(
  "mycnet.unpublished_queues",
);

/** How to publish a queue. */
export const publishQueueRemedy =
  "Pass an `authorize` function to node.work, such as `() => true` to let every client add jobs.";
