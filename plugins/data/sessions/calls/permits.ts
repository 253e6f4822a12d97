/**
 * Keeps a gateway's call from running on a state that its `authorize` function has not seen.
 *
 * A rule may allow a `put` because the key is free, and another user may take the key before the
 * `put` runs. So if the state has changed, the rule runs again. It does so under the key's lock,
 * which lets a call to a busy key succeed at the second try.
 *
 * A rule may need that lock itself, for a transaction or a method that is not read-only. One that
 * takes too long therefore goes on without the lock, and is repeated until the state has stayed.
 */
import { type Host, raceTimeout, type SessionCall } from "../../../../core/mod.ts";
import type { Term } from "../../shards/term/term.ts";

/** A rule keeps the lock for this many times as long as its first run took, within these limits. */
const hold = { factor: 4, minMs: 50, maxMs: 1000 };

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
  const holdMs = Math.min(Math.max(hold.factor * permit.tookMs, hold.minMs), hold.maxMs);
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

/** If this is false, the key's state is committed, so that the rule's reads see it. */
async function isCovered({ term, key }: LockedKey, permit: Permit): Promise<boolean> {
  await term.prefetch(key);
  if (!term.isOpen) throw term.notOwner(false);
  if (permit.covers(term.recordOf(key)?.state)) return true;
  if (term.isChanging(key)) await term.answer(null);
  return false;
}
