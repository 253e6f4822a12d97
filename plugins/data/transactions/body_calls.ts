/** Finds the calls of a transaction's body whose failure the body did not see. */
import { type Host, MycnetError, textOf } from "../../../core/mod.ts";

/** A promise that notes whether anybody has waited for it. `await` calls a subclass's `then`. */
class ObservedPromise<T> extends Promise<T> {
  isObserved = false;

  static override get [Symbol.species](): PromiseConstructor {
    return Promise;
  }

  override then<A = T, B = never>(
    fulfilled?: ((value: T) => A | PromiseLike<A>) | null,
    rejected?: ((reason: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    this.isObserved = true;
    return super.then(fulfilled, rejected);
  }
}

/** The calls that one run of a body has made. */
export class BodyCalls {
  readonly #pending = new Set<Promise<void>>();
  readonly #failed: { readonly call: ObservedPromise<unknown>; readonly error: unknown }[] = [];

  /** The number of calls in flight. */
  get size(): number {
    return this.#pending.size;
  }

  /** Returns the promise to give to the body. */
  track<T>(work: Promise<T>): Promise<T> {
    const call = new ObservedPromise<T>((resolve) => resolve(work));
    const ended: Promise<void> = call.then(() => void this.#pending.delete(ended), (error) => {
      this.#pending.delete(ended);
      this.#failed.push({ call, error });
    });
    call.isObserved = false;
    this.#pending.add(ended);
    return call;
  }

  /**
   * Call this when the body has returned. It waits for the calls that are still running, and for
   * those that their continuations make in the same turn of the event loop.
   * @param close is called as soon as none is left, so that no further call can slip in.
   * @throws `transaction_aborted` if one of them fails, or if one failed that was never awaited.
   */
  async finish(host: Pick<Host, "barrier">, close: () => void): Promise<void> {
    const before = this.#failed.length;
    do {
      await Promise.all(this.#pending);
      await host.barrier();
      const unseen = this.#failed.find(({ call }, at) => at >= before || !call.isObserved);
      if (unseen !== undefined) throw notAwaited(unseen.error);
    } while (this.#pending.size > 0);
    close();
  }
}

/** Returns the error of a transaction whose body did not see that a call failed. */
export function notAwaited(cause: unknown): MycnetError {
  const message = `the body did not await a call that failed: ${textOf(cause)}`;
  return new MycnetError("transaction_aborted", message, {
    cause,
    remedy: "Await every call of a transaction inside its body. Nothing was changed.",
  });
}
