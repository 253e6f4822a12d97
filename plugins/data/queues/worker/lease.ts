/**
 * A worker's lease on all its attempts. Each answer of the queue's primary renews it.
 *
 * The primary gives the jobs of a silent worker to others. The lease expires a little earlier, and
 * the worker then aborts its attempts, so that the concurrency limits hold in a partition.
 *
 * After a blocked event loop (a _stall_), that moment has already passed. The worker then first
 * contacts the primary, which may still leave it the jobs, and aborts them only if no answer comes.
 */
import { type Host, LazyTimer } from "../../../../core/mod.ts";
import { contactMs } from "./job_starts.ts";

/** How much earlier than the primary a worker gives its attempts up, in ms. */
export const leaseMarginMs = 500;
/** A timer that fires this late shows that the event loop was blocked, in ms. */
const stallMs = 50;

/** What a lease tells its worker. */
export interface LeaseEvents {
  /** True while there are attempts. */
  isNeeded(): boolean;
  /** The event loop was blocked until this long after the end of the lease. */
  stalled(lateMs: number): void;
  expired(): void;
}

/** The lease of one worker. */
export class Lease implements Disposable {
  /** True from a blocked event loop until the next renewal. */
  hasStalled = false;
  readonly #host: Host;
  readonly #events: LeaseEvents;
  readonly #timer: LazyTimer;
  #untilMs = -Infinity;

  constructor(host: Host, events: LeaseEvents) {
    this.#host = host;
    this.#events = events;
    this.#timer = new LazyTimer(host, () => this.#check());
  }

  get isValid(): boolean {
    return this.#host.now() < this.#untilMs;
  }

  /** Extends the lease to a time of the monotonic clock. */
  renew(untilMs: number): void {
    this.#untilMs = Math.max(this.#untilMs, untilMs);
    if (!this.isValid) return;
    this.hasStalled = false;
    if (this.#events.isNeeded()) this.#timer.by(this.#untilMs);
  }

  [Symbol.dispose](): void {
    this.#timer[Symbol.dispose]();
  }

  #check(): void {
    if (!this.#events.isNeeded()) return;
    const nowMs = this.#host.now();
    const lateMs = nowMs - this.#untilMs;
    const wasRenewed = lateMs < 0;
    if (wasRenewed) return this.#timer.by(this.#untilMs);
    // A stall gets one grace period of `contactMs`. The timer at its end expires the lease.
    const isNewStall = lateMs > stallMs && !this.hasStalled;
    if (!isNewStall) return this.#events.expired();
    this.hasStalled = true;
    this.#timer.by(nowMs + contactMs);
    this.#events.stalled(lateMs);
  }
}
