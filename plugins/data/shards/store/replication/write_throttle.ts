/**
 * Slows a shard's changes to half the rate at which a snapshot is sent. Rows that change behind its
 * position are sent again, so without this a busy shard's snapshot would never end.
 */
import type { Host, Timer } from "../../../../../core/mod.ts";

/** The changes that may run ahead of the transfer, in bytes. */
const burstBytes = 8 * 1024 * 1024;
/** The longest wait, in ms. */
const maxWaitMs = 1000;
/**
 * After this many full waits without a chunk, the transfer has stalled, and slows the shard no
 * more.
 */
const stalledAfterWaits = 4;

/** A token bucket that is filled by the bytes sent. */
export class WriteThrottle implements Disposable {
  readonly #host: Pick<Host, "after">;
  #creditBytes = burstBytes;
  #waitsSinceChunk = 0;
  #waiting: { readonly done: PromiseWithResolvers<void>; readonly timer: Timer } | undefined;

  constructor(host: Pick<Host, "after">) {
    this.#host = host;
  }

  get hasWaiters(): boolean {
    return this.#waiting !== undefined;
  }

  /** Notes a change that has to be sent again. */
  changed(bytes: number): void {
    this.#creditBytes = Math.max(-burstBytes, this.#creditBytes - bytes);
  }

  /** Notes a chunk that the new copy has confirmed. */
  sent(bytes: number): void {
    this.#creditBytes = Math.min(burstBytes, this.#creditBytes + bytes / 2);
    this.#waitsSinceChunk = 0;
    if (this.#creditBytes >= 0) this.#release();
  }

  /** Returns a promise if changes should wait. */
  untilCredit(): Promise<void> | undefined {
    if (this.#creditBytes >= 0 || this.#waitsSinceChunk >= stalledAfterWaits) return undefined;
    this.#waiting ??= {
      done: Promise.withResolvers(),
      timer: this.#host.after(maxWaitMs, () => {
        this.#waitsSinceChunk++;
        this.#release();
      }),
    };
    return this.#waiting.done.promise;
  }

  [Symbol.dispose](): void {
    this.#creditBytes = burstBytes;
    this.#release();
  }

  #release(): void {
    this.#waiting?.timer[Symbol.dispose]();
    this.#waiting?.done.resolve();
    this.#waiting = undefined;
  }
}
