/**
 * Recent suspicions that were refuted.
 *
 * Local health (Lifeguard) slows down a member that is itself late. It does not help when the whole
 * cluster is short of CPU: each member sees only slow peers, and every suspicion causes gossip and a
 * refutation, which add to the load. Refutations by several members show that, so probes then wait
 * longer and become rarer. One or two flapping members do not count.
 */

/** How long a refutation counts, in ms. */
const windowMs = 30_000;
/** This many members may refute a suspicion without any effect. */
const tolerated = 2;

/** Counts the members that have recently refuted a suspicion. */
export class FalseAlarms {
  readonly #max: number;
  /** The time of each member's last refutation, the oldest first. */
  readonly #refutedMs = new Map<number, number>();
  #informedMs = -Infinity;

  /** Takes the highest value of {@linkcode FalseAlarms.extraPeriods}. */
  constructor(max: number) {
    this.#max = max;
  }

  /** Records that this node has just joined, and so has missed the recent refutations. */
  joined(nowMs: number): void {
    this.#informedMs = nowMs + windowMs;
  }

  /** False until this node has been a member for as long as a refutation counts. */
  isInformed(nowMs: number): boolean {
    return nowMs >= this.#informedMs;
  }

  /** Records that a member has refuted a suspicion. */
  refuted(id: number, nowMs: number): void {
    this.#refutedMs.delete(id);
    this.#refutedMs.set(id, nowMs);
    if (this.#refutedMs.size <= tolerated + this.#max) return;
    this.#refutedMs.delete(this.#refutedMs.keys().next().value!);
  }

  /** Returns by how many probe intervals a probe should wait longer. */
  extraPeriods(nowMs: number): number {
    for (const [id, atMs] of this.#refutedMs) {
      if (nowMs - atMs < windowMs) break;
      this.#refutedMs.delete(id);
    }
    return Math.max(0, this.#refutedMs.size - tolerated);
  }
}
