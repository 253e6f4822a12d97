/** The part of session timers in a stop. A timer that loses its shard midway would run again. */
import type { Holder } from "../../../../core/mod.ts";

/** The timers that run on this node, of all types. */
export class RunningTimers {
  #count = 0;
  #isStopping = false;

  /** The first is in `data`, where a leave is not told `stop`: timers go on while shards move. */
  readonly holders: readonly Holder[] = [{
    holdings: () => [],
    handOver: ({ operation }) => {
      if (operation === "stop") this.#isStopping = true;
    },
  }, {
    stage: "work",
    holdings: () => [],
    isBusy: () => this.#count > 0,
  }];

  /** True once due timers are left to their shard's next primary. */
  get isStopping(): boolean {
    return this.#isStopping;
  }

  /** Counts a timer while `fire` runs, and then until its outcome is committed or lost. */
  async track<T>(fire: () => Promise<T>, committed: () => Promise<unknown>): Promise<T> {
    const end = (): void => void this.#count--;
    this.#count++;
    try {
      return await fire();
    } finally {
      Promise.try(committed).then(end, end);
    }
  }
}
