/**
 * The locks of a shard's transactions. They compete by wound-wait, and the winner then queues for
 * the key together with plain calls and timers.
 */
import { LockTable } from "@mycnet/protocols/transactions";
import { kindOfWork, RecentDurations } from "../../../shared/calls/recent_durations.ts";
import type { KeyLocks } from "../term/key_locks.ts";

interface Owner {
  /** The keys that it holds in `KeyLocks`. */
  readonly keys: Set<string>;
  /** When it got its first key after a wait, and the kind of work that it did there. */
  waited?: { readonly kind: string; readonly untilMs: number };
  waiter?: PromiseWithResolvers<void> | undefined;
}

/** The transaction locks of one term. A transaction waits for one key at a time. */
export class ShardLocks {
  readonly #table = new LockTable();
  readonly #owners = new Map<string, Owner>();
  readonly #durations = new RecentDurations();
  readonly #keys: KeyLocks;
  readonly #abort: (id: string, why: string) => void;

  /** @param abort aborts an unprepared transaction, which includes calling `release`. */
  constructor(keys: KeyLocks, abort: (id: string, why: string) => void) {
    this.#keys = keys;
    this.#abort = abort;
  }

  /** Returns the keys that a transaction holds. */
  keysOf(id: string): string[] {
    return [...this.#owners.get(id)?.keys ?? []];
  }

  /** Locks a key. Returns undefined if there is no wait, or a promise that `release` rejects. */
  acquire(id: string, key: string): Promise<void> | undefined {
    const owner = this.#owners.get(id) ?? { keys: new Set() };
    this.#owners.set(id, owner);
    if (owner.keys.has(key)) return undefined;
    const decision = this.#table.request(id, key);
    if (decision.kind === "granted" && this.#take(id, key)) return undefined;
    const { promise } = owner.waiter ??= Promise.withResolvers();
    if (decision.kind === "wound") this.#abort(decision.holder, "an older one needed them");
    return promise;
  }

  /** Call it after a wait. @throws `overloaded` if the transaction could not finish any more. */
  checkTimeLeft(id: string, method: string, key: string, leftMs: number, nowMs: number): void {
    const owner = this.#owners.get(id);
    if (owner === undefined || owner.waited !== undefined) return;
    const kind = kindOfWork(method, key);
    const refusal = this.#durations.refusal(kind, leftMs, nowMs);
    if (refusal !== undefined) {
      // Otherwise the key would be idle until the coordinator's abort arrives.
      owner.keys.delete(key);
      this.#keys.release(key);
      for (const grant of this.#table.releaseKey(id, key)) this.#take(grant.id, grant.key);
      throw refusal;
    }
    owner.waited = { kind, untilMs: nowMs };
  }

  /** Notes how long a transaction that has reached its end has held its locks. */
  recordEnd(id: string, nowMs: number): void {
    const waited = this.#owners.get(id)?.waited;
    if (waited !== undefined) this.#durations.record(waited.kind, waited.untilMs, nowMs);
  }

  /** Protects a transaction's locks from older transactions. */
  prepare(id: string): void {
    this.#table.prepare(id);
  }

  /** Releases a transaction's locks, and fails its wait with `reason`. */
  release(id: string, reason: () => unknown): void {
    const owner = this.#owners.get(id);
    if (owner === undefined) return;
    this.#owners.delete(id);
    owner.waiter?.reject(reason());
    for (const key of owner.keys) this.#keys.release(key);
    for (const grant of this.#table.release(id)) this.#take(grant.id, grant.key);
  }

  /** Queues for the key itself. Returns true if it was free. */
  #take(id: string, key: string): boolean {
    const owner = this.#owners.get(id)!;
    const taken = (): void => {
      if (this.#owners.get(id) !== owner) return this.#keys.release(key);
      owner.keys.add(key);
      owner.waiter?.resolve();
      owner.waiter = undefined;
    };
    try {
      const turn = this.#keys.acquire(key);
      if (turn === undefined) taken();
      else void turn.then(taken);
      return turn === undefined;
    } catch {
      queueMicrotask(() => this.#abort(id, "too many calls are waiting for the key"));
      return false;
    }
  }
}
