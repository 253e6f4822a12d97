/** A step is one synchronous change of a queue on its primary. `HostedQueue.step` runs it. */
import type { Queue } from "../state/queue.ts";

/** What the code of a step works with. */
export interface Step {
  readonly queue: Queue;
  /** The wall-clock time of the whole step, in ms. */
  readonly time: number;
  /** Appends the changes so far to the log, if they are large. Call it between two jobs. */
  checkpoint(): void;
}
