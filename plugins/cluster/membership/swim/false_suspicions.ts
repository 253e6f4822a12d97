/**
 * Remembers the linked members that gossip keeps doubting although their links answer.
 *
 * In a cut between two sites, each side accuses the other again and again, and some verdicts spread
 * faster than their refutations. A witness that spoke only after a verdict would always be late. So
 * it vouches in advance for the members that are listed here.
 */

/** A member is vouched for after so many false suspicions. */
const vouchAfter = 2;
/** How long a false suspicion is remembered, in ms. */
const rememberMs = 120_000;
/** The most members that are tracked, since each one costs a report to every peer. */
const maxMembers = 32;

interface History {
  count: number;
  untilMs: number;
}

/** The recent false suspicions of each member. */
export class FalseSuspicions {
  readonly #byId = new Map<string, History>();

  /** When to call {@linkcode expire}; undefined if nothing is remembered. */
  get nextMs(): number | undefined {
    if (this.#byId.size === 0) return undefined;
    return Math.min(...this.#byId.values().map((it) => it.untilMs));
  }

  add(id: string, nowMs: number): void {
    if (!this.#byId.has(id) && this.#byId.size >= maxMembers) return;
    const history = this.#byId.getOrInsert(id, { count: 0, untilMs: 0 });
    history.count++;
    history.untilMs = nowMs + rememberMs;
  }

  isFrequent(id: string): boolean {
    return (this.#byId.get(id)?.count ?? 0) >= vouchAfter;
  }

  /** Forgets the members that have not been suspected for a while, and returns them. */
  expire(nowMs: number): string[] {
    const expired = [...this.#byId].filter(([, it]) => it.untilMs <= nowMs).map(([id]) => id);
    for (const id of expired) this.#byId.delete(id);
    return expired;
  }
}
