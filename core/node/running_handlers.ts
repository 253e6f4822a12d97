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
}
