/**
 * Keeps a gateway's call from running on a state that its `authorize` function has not seen.
 *
 * `authorize` may allow a `put` because the key is free, and another user may take the key before
 * the `put` runs. So the call carries a permit for the state that was seen. If the state has
 * changed, `authorize` runs again, now under the key's lock, so that even a call to a busy key
 * succeeds.
 *
 * `authorize` may need that lock itself, for a transaction or a method that is not read-only. So if
 * it takes too long, the lock is released, and it is repeated until the state is the same
 * afterwards.
 */
import { type Host, raceTimeout, type SessionCall } from "../../../../core/mod.ts";
import type { Term } from "../../shards/term/term.ts";

/**
 * `authorize` keeps the lock for `factor` times as long as its first run took, within these limits.
 */
const lockTime = { factor: 4, minMs: 50, maxMs: 1000 };

type Permit = NonNullable<SessionCall["permit"]>;

/** A key whose lock the caller holds. */
export interface LockedKey {
  readonly host: Host;
  readonly term: Term;
  readonly key: string;
  /** Takes the lock again. It is not held if that rejects. */
  relock(): Promise<void> | undefined;
}

/** Resolves when the permit covers the key's state. Releases the lock if it rejects. */
export async function renewPermit(locked: LockedKey, permit: Permit): Promise<void> {
  const { host, term, key } = locked;
  const holdMs = Math.min(
    Math.max(lockTime.factor * permit.tookMs, lockTime.minMs),
    lockTime.maxMs,
  );
  let isHeld = true;
  try {
    for (let runs = 1; !await isCovered(locked, permit); runs++) {
      const renewed = permit.renew(term.recordOf(key)?.state).then(() => true);
      if (runs === 1 && await raceTimeout(host, holdMs, renewed, () => false)) continue;
      term.locks.release(key);
      isHeld = false;
      await renewed;
      await locked.relock();
      isHeld = true;
    }
  } catch (error) {
    if (isHeld) term.locks.release(key);
    throw error;
  }
}

/**
 * Returns false only once the key's state is committed, so that the reads of `authorize` see it.
 */
async function isCovered({ term, key }: LockedKey, permit: Permit): Promise<boolean> {
  await term.prefetch(key);
  if (!term.isOpen) throw term.notOwner(false);
  if (permit.covers(term.recordOf(key)?.state)) return true;
  if (term.isChanging(key)) await term.answer(null);
  return false;
}
