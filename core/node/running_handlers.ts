import type { Holder } from "../mod.ts";

/** How long an aborted handler has to return, and its plugin to record the outcome, in ms. */
const abortedHandlerMs = 6000;

/** Counts the running handlers of one registration, so that a stop waits only for a busy one. */
export class RunningHandlers {
  #count = 0;

  /** True while a tracked handler runs. */
  get isBusy(): boolean {
    return this.#count > 0;
  }

  /** Returns a handler whose runs are counted. */
  track<A extends unknown[], R>(handler: (...args: A) => R): (...args: A) => Promise<Awaited<R>> {
    return async (...args): Promise<Awaited<R>> => {
      this.#count++;
      try {
        return await handler(...args);
      } finally {
        this.#count--;
      }
    };
  }

  /**
   * Returns a holder that ends the registration when a stop begins, so that a running handler can
   * use the node until it returns. A drain alone leaves it running.
   * @param end aborts the handlers. The node's cleanup awaits it again, and reports a failure.
   */
  holder(end: () => PromiseLike<void> | undefined): Holder {
    return {
      stage: "work",
      drainTimeoutMs: abortedHandlerMs,
      holdings: () => [],
      isBusy: () => this.isBusy,
      handOver: async ({ operation }) => {
        if (operation !== "stop") return;
        const ended = Promise.allSettled([end()]);
        if (this.isBusy) await ended;
      },
    };
  }
}
