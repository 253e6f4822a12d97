/**
 * The primary's side of a read lease, as in PacificA.
 *
 * Only a member can take a shard over, and every member and joining copy has promised not to lead
 * for `leaseMs`. So until then no other node can commit, and a read needs no confirmation.
 */
import type { ShardLeader } from "@mycnet/protocols/replication";
import type { Host } from "../../../../core/mod.ts";

/** How long a promise lasts, in ms. A restarted copy relies on every release using the same value. */
export const leaseMs = 200;
/** The part of it that a primary uses. The rest allows a copy's clock to run 25% faster. */
const usableMs = 0.8 * leaseMs;
const renewAfterMs = 0.5 * leaseMs;

type Clock = Pick<Host, "now" | "wallTime">;

/** A round that has asked for a lease, and when it began. */
interface LeaseRequest {
  readonly round: number;
  readonly nowMs: number;
  readonly wallTime: number;
}

/** The lease of one term. */
export class ReadLease {
  readonly #clock: Clock;
  readonly #leader: Pick<ShardLeader, "isLeased">;
  #granted: LeaseRequest | undefined;
  #requested: LeaseRequest | undefined;
  #hasEnded = false;

  constructor(clock: Clock, leader: Pick<ShardLeader, "isLeased">) {
    this.#clock = clock;
    this.#leader = leader;
  }

  /** Returns the state of the lease now. One that is `expiring` is valid, and should be renewed. */
  check(): "none" | "valid" | "expiring" {
    this.#adoptGrant();
    const granted = this.#granted;
    if (granted === undefined || this.#hasEnded) return "none";
    const ageMs = this.#ageOf(granted);
    if (ageMs >= usableMs || !this.#leader.isLeased(granted.round)) return "none";
    return ageMs >= renewAfterMs && this.#requested === undefined ? "expiring" : "valid";
  }

  /** Notes a round that asks for a lease. Call it before the round's messages leave. */
  request(round: number): void {
    this.#adoptGrant();
    // If each round replaced the last, a stream of reads would never see one granted.
    if (this.#requested !== undefined && this.#ageOf(this.#requested) < usableMs) return;
    this.#requested = { round, nowMs: this.#clock.now(), wallTime: this.#clock.wallTime() };
  }

  /** Gives up leases for the rest of the term, so that a successor need not wait. */
  end(): void {
    this.#hasEnded = true;
  }

  #adoptGrant(): void {
    if (this.#requested === undefined || !this.#leader.isLeased(this.#requested.round)) return;
    this.#granted = this.#requested;
    this.#requested = undefined;
  }

  /** The monotonic clock stops while a machine is suspended, and the wall clock can be set. */
  #ageOf({ nowMs, wallTime }: LeaseRequest): number {
    return Math.max(this.#clock.now() - nowMs, Math.abs(this.#clock.wallTime() - wallTime));
  }
}
