/** A caller's pending request to the Raft group. */

/**
 * One caller's wait for the group: it ends with the answer, its time, or its signal. It is one promise
 * and no AbortSignal, since making and aborting that costs many times what the rest of a write does.
 */
export class Wait<T> {
  place = -1;
  readonly promise: Promise<T>;
  /** Set by whoever keeps it at the moment, to forget it when it fails. */
  failed: ((reason: unknown) => void) | undefined;
  #resolve!: (value: T) => void;
  #reject!: (reason: unknown) => void;
  readonly #ended: () => void;

  constructor(ended: () => void) {
    this.#ended = ended;
    this.promise = new Promise((resolve, reject) => {
      this.#resolve = resolve;
      this.#reject = reject;
    });
  }

  get isOver(): boolean {
    return this.place < 0;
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

export type AnyWait = Pick<Wait<unknown>, "place" | "fail" | "failed">;

/** Returns true while the caller of a request still waits for it. */
export function isAwaited({ wait }: { readonly wait: { readonly isOver: boolean } }): boolean {
  return !wait.isOver;
}
