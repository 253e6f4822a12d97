/** What a file in events/ implements. */
import type { Member } from "./cluster.ts";
import type { Life } from "./life.ts";

/** Something that happens to the cluster. It ends with at least three running full nodes. */
export interface LifeEvent {
  /**
   * - `planned`: it may fail no request and end no watch.
   * - `outage`: it exceeds what the cluster promises to survive, and happens alone.
   * - `fault`: it also strikes during other events.
   * - `loss`: an outage that loses acknowledged writes, which only some workloads can account for. No
   *   seed draws it.
   * - `last`: it moves the date on, so no machine may be added afterwards. No seed draws it.
   *
   * The kind excuses no failed request. An event tells `life.faults` what it breaks, and how long.
   * `life.cluster` does that for crashes and stops.
   */
  readonly kind: "planned" | "outage" | "fault" | "loss" | "last";
  /** @param aim waits for the moment to strike, and returns the host to hit. */
  run(life: Life, aim: () => Promise<Member>): Promise<void>;
}
