/** A caller's pending request to the Raft group. */

/**
 * A pending request, which ends with its answer, its timeout or its signal. It has a promise and no
 * AbortSignal, because creating and aborting a signal costs many times the rest of a write.
 */
export class Wait<T> {
  setIndex = -1;
  readonly promise: Promise<T>;
  /** When it began, and when it times out, in monotonic ms. */
  readonly sinceMs: number;
  readonly untilMs: number;
  /** Called on failure. The wait's current holder sets it in order to drop its reference. */
  failed: ((reason: unknown) => void) | undefined;
  #resolve!: (value: T) => void;
  #reject!: (reason: unknown) => void;
  readonly #ended: () => void;

  constructor(sinceMs: number, timeoutMs: number, ended: () => void) {
    this.sinceMs = sinceMs;
    this.untilMs = sinceMs + timeoutMs;
    this.#ended = ended;
    this.promise = new Promise((resolve, reject) => {
      this.#resolve = resolve;
      this.#reject = reject;
    });
  }

  get isOver(): boolean {
    return this.setIndex < 0;
  }

  answer(value: T): void {
    this.#ended();
    this.#resolve(value);
  }

  fail(reason: unknown): void {
    this.#ended();
    this.failed?.(reason);
    this.#reject(reason);
  }
}

export type AnyWait = Pick<Wait<unknown>, "setIndex" | "sinceMs" | "fail" | "failed">;

/** Returns true while the caller of a request still waits for it. */
export function isAwaited({ wait }: { readonly wait: { readonly isOver: boolean } }): boolean {
  return !wait.isOver;
}
