/**
 * Keeps a burst of synchronous work from blocking the event loop.
 *
 * The work runs at once while it takes less than half of the process's time. Beyond that it runs in
 * slices, in which callers get equal shares, and the event loop serves sockets and timers in between.
 */
import { WorkQueue } from "@mycnet/protocols/balancing";
import type { Priority } from "@mycnet/protocols/frame";
import { type Host, withoutCallContext } from "../../../core/mod.ts";
import { yieldToEventLoop } from "../network/input_budget.ts";

/** A slice is as long as the other work before it took, within these bounds, in ms. */
const minSliceMs = 4;
const maxSliceMs = 10;

/** Whose time some work takes. See `WorkQueue.add`. */
export interface TimeShare {
  readonly caller: string;
  readonly client?: string | undefined;
  readonly priority?: Priority | undefined;
}

/** Runs work in time slices. Its users bound the amount that waits. */
export class TimeSlicer {
  readonly #host: Host;
  /** Each returns its cost in ms. */
  readonly #waiting = new WorkQueue<() => number>();
  #leftMs = maxSliceMs;
  /** Since when the time has gone to other work. Infinity if that is unknown. */
  #idleSinceMs = Infinity;
  #isWorking = false;

  constructor(host: Host) {
    this.#host = host;
  }

  /**
   * Runs work in its turn, and possibly in the async context of other work.
   * @param laterMs an estimate of what the work leaves to promises, which cannot be measured.
   */
  run<T>(share: TimeShare, work: () => T, laterMs = 0): Promise<Awaited<T>> {
    const result = Promise.withResolvers<Awaited<T>>();
    const measure = (): number => {
      const sinceMs = this.#host.now();
      try {
        result.resolve(work() as Awaited<T>);
      } catch (error) {
        result.reject(error);
      }
      return this.#charge(sinceMs, laterMs);
    };
    if (!this.#isWorking && this.#leftMs > 0) measure();
    else {
      this.#waiting.add(measure, share.caller, share.priority ?? "normal", share.client);
      if (!this.#isWorking) void withoutCallContext(() => this.#work());
    }
    return result.promise;
  }

  /** Takes the cost of work that has just ended from the slice, and returns it. */
  #charge(sinceMs: number, laterMs: number): number {
    const nowMs = this.#host.now();
    const costMs = nowMs - sinceMs + laterMs;
    const earnedMs = Math.max(0, sinceMs - this.#idleSinceMs);
    this.#leftMs = Math.min(maxSliceMs, this.#leftMs + earnedMs) - costMs;
    this.#idleSinceMs = laterMs > 0 ? Infinity : nowMs;
    return costMs;
  }

  async #work(): Promise<void> {
    this.#isWorking = true;
    while (this.#waiting.size > 0) {
      if (this.#leftMs <= 0) {
        await yieldToEventLoop(this.#host);
        this.#leftMs = minSliceMs;
      }
      const next = this.#waiting.next()!;
      this.#waiting.took(next, next.work());
    }
    this.#isWorking = false;
  }
}
