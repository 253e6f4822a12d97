/**
 * Session leases, which assume only that clocks run at about the same rate.
 *
 * A session lives as long as its owner renews it. Renewals are not logged: the leader tracks them,
 * and logs a session's end after `ttlMs` without one. A new leader gives every session its full TTL
 * again, so a leader change expires nothing.
 *
 * The owner measures from when it *sent* its last acknowledged renewal, and the leader from when it
 * received one. So the owner sees the expiry first, unless its clock is slower than the leader's by
 * more than {@linkcode clockDrift}. To keep this true across leader changes, a leader acknowledges
 * a renewal only after a majority has confirmed its leadership since the renewal arrived, and after
 * it has applied an entry of its own term.
 *
 * After Gray and Cheriton, "Leases" (1989), and Ongaro's dissertation, section 6.4.
 */

/** The maximum assumed drift between the rates of two clocks: 2 %. */
export const clockDrift = 0.02;

/** Returns when the owner must consider its session expired, in ms on its own monotonic clock. */
export function leaseEndMs(renewalSentMs: number, ttlMs: number): number {
  return renewalSentMs + ttlMs * (1 - clockDrift);
}

/**
 * A placeholder for all sessions from before a recovery, whose owners may not know that they ended.
 * A recovered group grants no lock until it expires. Its TTL is a node's session TTL, 10 s, plus
 * the time to find former members that still renew those sessions.
 */
export const formerSession = { id: 1, owner: "", ttlMs: 15_000 } as const;

/** A session's id and TTL. */
export interface LeasedSession {
  /** The session id. */
  readonly id: number;
  /** How long the session lives without a renewal, in ms. */
  readonly ttlMs: number;
}

/** The leader's session expiry timers, valid for one term. */
export class Leases {
  readonly #endMs = new Map<number, number>();
  readonly #ttlMs = new Map<number, number>();
  #nextEndMs = Infinity;

  /**
   * Creates the timers at the start of a term.
   * @param sessions the existing sessions; each gets its full TTL.
   */
  constructor(sessions: Iterable<LeasedSession>, nowMs: number) {
    for (const session of sessions) this.opened(session, nowMs);
  }

  /** No session expires before this time; Infinity if there is none. */
  get nextEndMs(): number {
    return this.#nextEndMs;
  }

  /** Starts a session's timer. */
  opened({ id, ttlMs }: LeasedSession, nowMs: number): void {
    this.#ttlMs.set(id, ttlMs);
    this.#endMs.set(id, nowMs + ttlMs);
    this.#nextEndMs = Math.min(this.#nextEndMs, nowMs + ttlMs);
  }

  /** Removes a session's timer. */
  closed(id: number): void {
    this.#ttlMs.delete(id);
    this.#endMs.delete(id);
  }

  /**
   * Renews a session.
   * @returns false if it has ended or is about to.
   */
  renewed(id: number, nowMs: number): boolean {
    const ttlMs = this.#ttlMs.get(id);
    if (ttlMs === undefined) return false;
    this.#endMs.set(id, nowMs + ttlMs);
    return true;
  }

  /** Removes and returns the expired sessions. They can no longer be renewed and must be closed. */
  takeExpired(nowMs: number): number[] {
    const expired: number[] = [];
    this.#nextEndMs = Infinity;
    for (const [id, endMs] of this.#endMs) {
      if (endMs <= nowMs) expired.push(id);
      else this.#nextEndMs = Math.min(this.#nextEndMs, endMs);
    }
    for (const id of expired) this.closed(id);
    return expired;
  }
}
