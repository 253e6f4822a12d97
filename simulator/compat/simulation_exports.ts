/** Deprecated exports of `@mycnet/runtime/simulation`. */
import type { QueueEntry } from "../scheduler.ts";

/**
 * An entry of the simulator's event queue.
 * @deprecated Use {@linkcode QueueEntry}.
 */
export type Queued = QueueEntry;
