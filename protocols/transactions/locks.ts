/**
 * Exclusive locks with wound-wait deadlock prevention.
 *
 * A transaction waits only for an older one, or for a prepared one, which needs no further lock.
 * So no cycle of waits can form. A retry keeps its age, so it becomes the oldest in the end.
 */
import { hasPriority } from "./ids.ts";

/** The result of a lock request. */
export type LockDecision =
  | { readonly kind: "granted" }
  /** The request is queued, and a later `release` grants it. */
  | { readonly kind: "wait" }
  /** The request is queued. Abort the holder and release it. */
  | { readonly kind: "wound"; readonly holder: string };

/** A lock that has passed to a waiting transaction. */
export interface LockGrant {
  /** The transaction. */
  readonly id: string;
  /** The key. */
  readonly key: string;
}

/** The locks of one shard. */
export class LockTable {
  /** For each locked key: its holder, and then its waiters from the oldest to the youngest. */
  readonly #queues = new Map<string, string[]>();
  readonly #owners = new Map<string, { readonly keys: string[]; isPrepared: boolean }>();

  /** Locks a key or queues for it. A transaction asks for each key once. */
  request(id: string, key: string): LockDecision {
    const owner = this.#owners.get(id) ?? { keys: [], isPrepared: false };
    owner.keys.push(key);
    this.#owners.set(id, owner);
    const queue = this.#queues.get(key);
    if (queue === undefined) {
      this.#queues.set(key, [id]);
      return { kind: "granted" };
    }
    let at = queue.length;
    while (at > 1 && hasPriority(id, queue[at - 1])) at--;
    queue.splice(at, 0, id);
    const [holder] = queue;
    const wounds = !this.#owners.get(holder)!.isPrepared && hasPriority(id, holder);
    return wounds ? { kind: "wound", holder } : { kind: "wait" };
  }

  /** Protects a transaction's locks from older transactions. */
  prepare(id: string): void {
    const owner = this.#owners.get(id);
    if (owner !== undefined) owner.isPrepared = true;
  }

  /** Releases a transaction's locks and requests. Each lock passes to its oldest waiter. */
  release(id: string): LockGrant[] {
    const keys = this.#owners.get(id)?.keys ?? [];
    this.#owners.delete(id);
    return keys.flatMap((key) => this.#leaveQueue(id, key));
  }

  /** Releases one key that a transaction has locked but not used. */
  releaseKey(id: string, key: string): LockGrant[] {
    const keys = this.#owners.get(id)?.keys ?? [];
    if (!keys.includes(key)) return [];
    keys.splice(keys.indexOf(key), 1);
    return this.#leaveQueue(id, key);
  }

  #leaveQueue(id: string, key: string): LockGrant[] {
    const queue = this.#queues.get(key)!;
    const at = queue.indexOf(id);
    queue.splice(at, 1);
    if (queue.length === 0) this.#queues.delete(key);
    return at === 0 && queue.length > 0 ? [{ id: queue[0], key }] : [];
  }
}
