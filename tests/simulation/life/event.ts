/** What a file in events/ implements. */
import type { Life } from "./life.ts";

/** Something that happens to the cluster. It ends with at least three running full nodes. */
export interface LifeEvent {
  /**
   * - `planned`: it may fail no request and end no watch.
   * - `outage`: it interrupts the service, and happens alone.
   * - `fault`: it may interrupt the service, and also strikes during planned events.
   */
  readonly kind: "planned" | "outage" | "fault";
  run(life: Life): Promise<void>;
}
