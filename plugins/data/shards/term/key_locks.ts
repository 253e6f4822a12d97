/** Locks that let the calls of each key run one at a time, in order of arrival. */
import { ChurnMap } from "@mycnet/protocols/churn-map";
import { CallError, sessionLimits } from "../../../../core/mod.ts";

/** One first-in, first-out lock for each key. A key that is not locked takes no memory. */
export class KeyLocks {
  /** The waiters of each locked key. Undefined until it has had one. */
  readonly #locked = new ChurnMap<string, (() => void)[] | undefined>();
  readonly #type: string;
  #idle: PromiseWithResolvers<void> | undefined;

  constructor(type: string) {
    this.#type = type;
  }

  /**
   * Takes a key's lock.
   * @returns undefined if it was free, or else a promise that resolves when it is this caller's.
   * @throws `overloaded` if too many are waiting.
   */
  acquire(key: string): Promise<void> | undefined {
    if (!this.#locked.has(key)) {
      this.#locked.set(key, undefined);
      return undefined;
    }
    const waiters = this.#locked.get(key) ?? [];
    if (waiters.length >= sessionLimits.queuedCalls) {
      const message = `${waiters.length} calls are already waiting for ${this.#type}/${key}`;
      const remedy = "Make fewer concurrent calls to this key, or make its handlers faster.";
      throw new CallError("overloaded", message, { remedy });
    }
    this.#locked.set(key, waiters);
    return new Promise((resolve) => waiters.push(resolve));
  }

  /** True while a key is locked. */
  isHeld(key: string): boolean {
    return this.#locked.has(key);
  }

  /** Passes a key's lock to the next waiter. */
  release(key: string): void {
    const next = this.#locked.get(key)?.shift();
    if (next !== undefined) return next();
    this.#locked.delete(key);
    if (this.#idle === undefined || this.#locked.size > 0) return;
    this.#idle.resolve();
    this.#idle = undefined;
  }

  /** Resolves when no key is locked. */
  idle(): Promise<void> {
    if (this.#locked.size === 0) return Promise.resolve();
    this.#idle ??= Promise.withResolvers();
    return this.#idle.promise;
  }
}
