/**
 * Counts the outgoing calls that an operator's restart waits for. A stop would cancel their
 * handlers on other nodes. Only calls that began before the wait count, because more keep coming.
 */
import type { RunningWork } from "../../../../core/mod.ts";

/** The open calls of one period. */
export interface CallPeriod {
  open: number;
}

/** Keeps one counter for each period, so that a call costs no allocation. */
export class AwaitedCalls {
  /** New calls count here. */
  current: CallPeriod = { open: 0 };
  #earlier: readonly CallPeriod[] = [];

  /** Returns a function that lists the calls that are open now, until they have ended. */
  watch(): () => RunningWork[] {
    const periods = [...this.#earlier, this.current].filter((it) => it.open > 0);
    this.#earlier = periods;
    this.current = { open: 0 };
    return () => periods.map(({ open }) => ({ kind: "outgoing call", count: open }));
  }
}
