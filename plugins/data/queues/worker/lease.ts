/**
 * A worker's lease on all its attempts. It ends before the primary would give them to others, so that
 * limits hold in a partition.
 *
 * After a blocked event loop, that moment has already passed. The worker then first asks the
 * primary, which may still leave it the jobs, and only aborts them if no answer comes.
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

  /** Extends it to a monotonic time. */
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
    if (lateMs < 0) return this.#timer.by(this.#untilMs);
    if (lateMs <= stallMs || this.hasStalled) return this.#events.expired();
    this.hasStalled = true;
    this.#timer.by(nowMs + contactMs);
    this.#events.stalled(lateMs);
  }
}
