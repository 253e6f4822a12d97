/** A bound on concurrent admin requests of one kind. */
import { MycnetError } from "../../../core/mod.ts";

/** Counts the requests in flight, and refuses those above a limit. */
export class RequestLimit {
  readonly #limit: number;
  readonly #kind: string;
  #count = 0;

  /** @param kind names the requests in the error, in the plural. */
  constructor(limit: number, kind: string) {
    this.#limit = limit;
    this.#kind = kind;
  }

  /** Counts one request until disposed. @throws `overloaded`. */
  enter(): Disposable {
    if (this.#count >= this.#limit) {
      throw new MycnetError(
        "overloaded",
        `this node is already serving ${this.#limit} ${this.#kind}`,
        {
          remedy: "Retry when some have finished, or use another node.",
        },
      );
    }
    this.#count++;
    return { [Symbol.dispose]: () => void this.#count-- };
  }
}
