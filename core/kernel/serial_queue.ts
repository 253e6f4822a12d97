/** A bounded queue that runs async tasks one at a time. */
import { MycnetError } from "./errors.ts";

/** Runs tasks in call order. */
export class SerialQueue {
  readonly #maxWaiting: number;
  readonly #fullMessage: string;
  #last: Promise<unknown> = Promise.resolve();
  #waiting = 0;

  /** @param full the error message when `most` tasks are waiting. That number is put before it. */
  constructor(most: number, full: string) {
    this.#maxWaiting = most;
    this.#fullMessage = full;
  }

  /** Resolves when all tasks queued so far have finished. */
  get idle(): Promise<unknown> {
    return this.#last;
  }

  /** Runs `work` after all earlier tasks. Rejects with `overloaded` if the queue is full. */
  async take<T>(work: () => Promise<T>): Promise<T> {
    if (this.#waiting >= this.#maxWaiting) {
      throw new MycnetError("overloaded", `${this.#maxWaiting} ${this.#fullMessage}`);
    }
    this.#waiting++;
    const turn = this.#last.then(() => {
      this.#waiting--;
      return work();
    });
    this.#last = turn.catch(() => {});
    return await turn;
  }
}
