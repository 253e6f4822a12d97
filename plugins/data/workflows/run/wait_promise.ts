/**
 * The promise of a wait for a signal, which knows whether the body wants its value.
 *
 * A wait that has lost a race would otherwise take the next signal, and nothing would see it. So a
 * wait is _wanted_ only while one of its consumers is. A consumer comes from `then`, which `await`
 * calls too, or from a combinator such as `Promise.race`. It is wanted until it is decided, or until
 * all of its own consumers have given it up.
 */

type Handler<From, To> = ((value: From) => To | PromiseLike<To>) | null | undefined;

/** A wait, or a promise that is derived from waits. */
export class WaitPromise<T> implements Promise<T> {
  readonly [Symbol.toStringTag] = "Promise";
  /** Settles alike, but using it does not make the wait wanted. */
  readonly plain: Promise<T>;
  readonly #onChange: (isWanted: boolean) => void;
  #isWanted = false;
  /** True for a derived promise without a consumer, whose callback still wants the value. */
  #isLastConsumer = false;
  #wantedConsumers = 0;
  #isDecided = false;

  static {
    Object.setPrototypeOf(this.prototype, Promise.prototype); // For `instanceof Promise`.
  }

  /** @param onChange is called when it becomes wanted, or is no longer. */
  constructor(plain: Promise<T>, onChange: (isWanted: boolean) => void) {
    this.plain = plain;
    this.#onChange = onChange;
  }

  /** Returns a consumer of some waits, which settles as `plain` does. */
  static consumerOf<T>(
    sources: readonly WaitPromise<unknown>[],
    plain: Promise<T>,
  ): WaitPromise<T> {
    const consumer = new WaitPromise(plain, (isWanted) => {
      for (const source of sources) source.#countConsumer(isWanted ? 1 : -1);
    });
    consumer.#isLastConsumer = true;
    consumer.#update();
    return consumer;
  }

  /** Gives up the waits that a combinator no longer needs. */
  decide(): void {
    this.#isDecided = true;
    this.#update();
  }

  then<A = T, B = never>(onValue?: Handler<T, A>, onError?: Handler<unknown, B>): Promise<A | B> {
    return WaitPromise.consumerOf([this], this.plain.then(onValue, onError));
  }

  catch<B = never>(onError?: Handler<unknown, B>): Promise<T | B> {
    return this.then(undefined, onError);
  }

  finally(onEnd?: (() => void) | null): Promise<T> {
    return WaitPromise.consumerOf([this], this.plain.finally(onEnd));
  }

  #countConsumer(change: number): void {
    this.#isLastConsumer = false;
    this.#wantedConsumers += change;
    this.#update();
  }

  #update(): void {
    const isWanted = !this.#isDecided && (this.#isLastConsumer || this.#wantedConsumers > 0);
    if (isWanted === this.#isWanted) return;
    this.#isWanted = isWanted;
    this.#onChange(isWanted);
  }
}
