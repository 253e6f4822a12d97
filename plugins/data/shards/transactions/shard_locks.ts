/**
 * The locks of a shard's transactions. Taking a key has two stages:
 * 1. Transactions compete in a `LockTable` by wound-wait, which prevents deadlocks: an older
 *    transaction aborts a younger unprepared holder, and a younger one waits.
 * 2. The winner queues for the key in `KeyLocks`, together with plain calls and timers.
 */
import { LockTable } from "@mycnet/protocols/transactions";
import { kindOfWork, RecentDurations } from "../../../shared/calls/recent_durations.ts";
import type { KeyLocks } from "../term/key_locks.ts";

/** A transaction that holds or wants locks. */
interface Owner {
  /** The keys that it holds in `KeyLocks`. */
  readonly keys: Set<string>;
  /** Set after its first wait: the kind of work that it waited to do, and when the wait ended. */
  waited?: { readonly kind: string; readonly untilMs: number };
  /** Its present wait for a key. */
  waiter?: PromiseWithResolvers<void> | undefined;
}

/** The transaction locks of one term. A transaction waits for one key at a time. */
export class ShardLocks {
  readonly #table = new LockTable();
  readonly #owners = new Map<string, Owner>();
  /** How long recent transactions took from the end of their first wait to their own end. */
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

  /**
   * Locks a key. Returns a promise if the transaction must wait. `release` rejects that promise.
   */
  acquire(id: string, key: string): Promise<void> | undefined {
    const owner = this.#owners.get(id) ?? { keys: new Set() };
    this.#owners.set(id, owner);
    if (owner.keys.has(key)) return undefined;
    const decision = this.#table.request(id, key);
    if (decision.kind === "granted" && this.#queueForKey(id, key)) return undefined;
    owner.waiter ??= Promise.withResolvers();
    const { promise } = owner.waiter;
    if (decision.kind === "wound") this.#abort(decision.holder, "an older one needed them");
    return promise;
  }

  /**
   * Call this after a wait. It sheds a transaction that, judging by recent ones, has too little
   * time left to finish, and would hold a contended key in vain.
   * @throws `overloaded`.
   */
  checkTimeLeft(id: string, method: string, key: string, leftMs: number, nowMs: number): void {
    const owner = this.#owners.get(id);
    // Only a transaction's first wait is judged.
    if (owner === undefined || owner.waited !== undefined) return;
    const kind = kindOfWork(method, key);
    const refusal = this.#durations.refusal(kind, leftMs, nowMs);
    if (refusal !== undefined) {
      // Release the key at once, or it would be idle until the coordinator's abort arrives.
      owner.keys.delete(key);
      this.#keys.release(key);
      for (const grant of this.#table.releaseKey(id, key)) this.#queueForKey(grant.id, grant.key);
      throw refusal;
    }
    owner.waited = { kind, untilMs: nowMs };
  }

  /** Records how long a finished transaction has held its locks, for `checkTimeLeft`. */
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
    for (const grant of this.#table.release(id)) this.#queueForKey(grant.id, grant.key);
  }

  /** The second stage: queues for the key in `KeyLocks`. Returns true if it was free. */
  #queueForKey(id: string, key: string): boolean {
    const owner = this.#owners.get(id)!;
    const taken = (): void => {
      // The transaction has been released during the wait, so the key goes to the next in line.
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
