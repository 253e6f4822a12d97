/** The part of a registration's background handlers in a stop and a reload. */
import type { Holder, Host } from "../../../core/mod.ts";
import { type ReloadGate, ReloadGates } from "./reload_gate.ts";

/** How long an aborted handler has to return, and its plugin to record the outcome, in ms. */
const abortedHandlerMs = 6000;

/** Counts the running handlers of one registration, and keeps new ones waiting during a reload. */
export class RunningHandlers implements Disposable {
  readonly gate: ReloadGate;
  #count = 0;
  #waiting = 0;
  #isDisposed = false;

  constructor(host: Pick<Host, "after" | "emit">) {
    this.gate = new ReloadGates(host, "background").create();
  }

  /** True while new handlers wait for a reload. */
  get isPaused(): boolean {
    return !this.#isDisposed && this.gate.isHolding;
  }

  /** True while a tracked handler runs. */
  get isRunning(): boolean {
    return this.#count > this.#waiting;
  }

  /** True while a tracked handler runs, or waits for a reload. */
  get isBusy(): boolean {
    return this.#count > 0;
  }

  /** Returns a handler whose runs are counted. @param timeoutMs the time limit of a run. */
  track<A extends unknown[], R>(
    handler: (...args: A) => R,
    timeoutMs?: number,
  ): (...args: A) => Promise<Awaited<R>> {
    return async (...args): Promise<Awaited<R>> => {
      this.#count++;
      try {
        if (this.isPaused) {
          this.#waiting++;
          await this.gate.opened({ leftMs: timeoutMs });
          this.#waiting--;
        }
        return await this.gate.run(() => handler(...args));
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

  /** Starts the waiting handlers. Call it before the registration ends, which waits for them. */
  [Symbol.dispose](): void {
    this.#isDisposed = true;
    this.gate.release();
  }
}
