/**
 * Fences: whoever has lost a lock, and does not know it yet, gets no further.
 *
 * A process may be paused for any time between looking at its lock and acting, so no clock keeps it from
 * acting too late. Calls and messages made under a lock therefore carry its epoch, and its table as their
 * affinity. Whoever serves them remembers the highest epoch of each affinity and refuses a lower one. Of
 * one that is new to it, it asks the cluster whether that holds the lock: it may have forgotten a higher
 * one, and anybody can make one up.
 */
import { isLockTable } from "@mycnet/protocols/coordination";
import type { Coordination } from "../../core/contracts/coordination.ts";
import { CallError } from "../../core/kit/failure.ts";
import type { FenceFields } from "../../core/contracts/locks.ts";

/** Affinities that are remembered; the one heard of longest ago is forgotten first. */
const mostKnown = 10_000;

/** Refuses work whose fencing epoch belongs to an earlier holder of its lock. */
export class Fences {
  readonly #engine: () => Coordination | undefined;
  readonly #highest = new Map<string, number>();

  /** @param engine what decides who holds a lock; undefined: nothing here. */
  constructor(engine: () => Coordination | undefined) {
    this.#engine = engine;
  }

  /**
   * Lets work begin, or not.
   * @returns undefined: at once; a promise: when it resolves.
   * @throws `lease_lost`, also by the promise, for work under a lock that somebody else has held since.
   */
  admit({ affinity = "", fencingEpoch: epoch }: FenceFields): Promise<void> | undefined {
    if (epoch === undefined) return undefined;
    const highest = this.#highest.get(affinity);
    if (highest !== undefined && epoch < highest) throw tooOld(affinity);
    const engine = this.#engine();
    const isNew = epoch !== highest && isLockTable(affinity);
    if (engine !== undefined && isNew) return this.#ask(engine, affinity, epoch);
    this.#remember(affinity, epoch);
    return undefined;
  }

  async #ask(engine: Coordination, affinity: string, epoch: number): Promise<void> {
    const { entries: [holder] } = await engine.read(affinity, { limit: 1 });
    if (holder?.created !== epoch) throw tooOld(affinity);
    const highest = this.#highest.get(affinity) ?? 0;
    if (epoch < highest) throw tooOld(affinity);
    this.#remember(affinity, epoch);
  }

  #remember(affinity: string, epoch: number): void {
    this.#highest.delete(affinity);
    this.#highest.set(affinity, epoch);
    if (this.#highest.size > mostKnown) this.#highest.delete(this.#highest.keys().next().value!);
  }
}

function tooOld(affinity: string): CallError {
  return new CallError(
    "lease_lost",
    `stale fencing token: the lock ${affinity} is no longer held by the caller`,
  );
}
