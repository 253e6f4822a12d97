/**
 * The promises that a body gets from `run`, and those that it derives from them with `then`, `catch`,
 * `finally` or a combinator such as `Promise.race`. Each knows its sources, for two reasons.
 *
 * A wait that has lost a race would otherwise take the next signal, and nothing would see it. So a
 * wait is _wanted_ only while one of its consumers is. A consumer comes from `then`, which `await`
 * calls too, or from a combinator. It is wanted until it is decided, or until all of its own consumers
 * have given it up.
 *
 * And the loser of a race stands for its sources, whose steps end with the body (branches.ts).
 */
import type { Branches } from "./branches.ts";

type Handler<From, To> = ((value: From) => To | PromiseLike<To>) | null | undefined;

/** The promise of a step, or one that is derived from steps. */
export class BodyPromise<T> implements Promise<T> {
  readonly [Symbol.toStringTag] = "Promise";
  readonly #branches: Branches;
  /** Settles alike, but using it makes no wait wanted. */
  #plain!: Promise<T>;
  /** What it waits for. The result of a callback replaces the promise that has called it. */
  #sources: readonly unknown[] = [];
  #isStep = false;
  /** Set for a wait. */
  #onDemand: ((isWanted: boolean) => void) | undefined;
  /** True for a wait, and for a promise that was derived from one. */
  #followsWait = false;
  #isWanted = false;
  /** True for a derived promise without a consumer, whose callback still wants the value. */
  #isLastConsumer = false;
  #wantedConsumers = 0;
  #isDecided = false;
  /** The number of steps that the body had reached when it last lost a race. */
  #lostAt: number | undefined;

  static {
    Object.setPrototypeOf(this.prototype, Promise.prototype); // For `instanceof Promise`.
  }

  private constructor(branches: Branches) {
    this.#branches = branches;
  }

  /** Returns the promise of a step, which settles as `outcome` does. */
  static ofStep<T>(branches: Branches, outcome: Promise<T>): BodyPromise<T> {
    const promise = new BodyPromise<T>(branches);
    promise.#plain = outcome;
    promise.#isStep = true;
    return promise;
  }

  /**
   * Returns the promise of a wait for a signal.
   * @param onDemand is called when it gets a consumer that wants it, and when it has none left.
   */
  static ofWait<T>(
    branches: Branches,
    result: Promise<T>,
    onDemand: (isWanted: boolean) => void,
  ): BodyPromise<T> {
    const promise = new BodyPromise<T>(branches);
    promise.#plain = result;
    promise.#onDemand = onDemand;
    promise.#followsWait = true;
    return promise;
  }

  /**
   * Returns the result of a combinator.
   * @param combine the original, which gets plain promises.
   * @param isRace true if a value leaves losers behind, as an error always does.
   */
  static combining(
    branches: Branches,
    members: readonly unknown[],
    combine: (members: unknown[]) => Promise<unknown>,
    isRace: boolean,
  ): Promise<unknown> {
    const promise = new BodyPromise(branches);
    promise.#plain = combine(members.map(BodyPromise.#unwrap)).then((value) => {
      promise.#decide(isRace);
      return value;
    }, (error) => {
      promise.#decide(true);
      throw error;
    });
    promise.#consume(members, true);
    return promise;
  }

  then<A = T, B = never>(onValue?: Handler<T, A>, onError?: Handler<unknown, B>): Promise<A | B> {
    const next = new BodyPromise<A | B>(this.#branches);
    next.#plain = this.#plain.then(next.#following(onValue), next.#following(onError));
    next.#consume([this], typeof onValue === "function");
    return next;
  }

  catch<B = never>(onError?: Handler<unknown, B>): Promise<T | B> {
    return this.then(undefined, onError);
  }

  finally(onEnd?: (() => void) | null): Promise<T> {
    const next = new BodyPromise<T>(this.#branches);
    next.#plain = this.#plain.finally(next.#following<void, void>(onEnd));
    next.#consume([this], true);
    return next;
  }

  static #unwrap(value: unknown): unknown {
    return value instanceof BodyPromise ? value.#plain : value;
  }

  #consume(sources: readonly unknown[], wantsValue: boolean): void {
    this.#sources = sources;
    this.#followsWait = sources.some((it) => it instanceof BodyPromise && it.#followsWait);
    this.#isLastConsumer = wantsValue;
    this.#update();
    if (!wantsValue || !this.#followsWait) return;
    // A wait that a newer one has replaced is needed after all.
    for (const it of this.#lineage()) {
      if (it instanceof BodyPromise && it.#isWanted) it.#onDemand?.(true);
    }
  }

  /** Wraps a callback, so that its result becomes the source of this promise. */
  #following<From, To>(callback: Handler<From, To>): Handler<From, To> {
    if (typeof callback !== "function") return undefined;
    return (value) => {
      const firstStep = this.#branches.reached;
      const result = callback(value);
      this.#sources = [result];
      const hasLost = this.#lostAt !== undefined;
      if (result instanceof BodyPromise && (this.#isWanted || hasLost)) {
        result.#countConsumer(this.#isWanted ? 1 : 0);
        result.#update();
      }
      if (hasLost && result instanceof Promise) {
        this.#lose(this.#lostAt!);
        this.#branches.continueLoser(firstStep);
      }
      return BodyPromise.#unwrap(result) as To;
    };
  }

  /** Gives up what a combinator no longer needs. */
  #decide(hasLosers: boolean): void {
    this.#isDecided = true;
    this.#update();
    if (hasLosers) this.#lose(this.#branches.reached);
    this.#sources = [];
  }

  #lose(reached: number): void {
    for (const it of this.#lineage()) {
      if (it instanceof BodyPromise) {
        it.#lostAt = reached;
        if (it.#isStep) this.#branches.loseStep(it.#plain);
      } else if (it instanceof Promise) this.#branches.loseBranch(it, reached);
    }
  }

  /** Returns this promise, its sources, theirs, and so on. */
  #lineage(): Set<unknown> {
    const found = new Set<unknown>([this]);
    for (const it of found) {
      if (it instanceof BodyPromise) it.#sources.forEach((source) => found.add(source));
    }
    return found;
  }

  #countConsumer(change: number): void {
    this.#isLastConsumer = false;
    this.#wantedConsumers += change;
  }

  /** Passes a change on to the sources. A chain may be too long for recursion. */
  #update(): void {
    const changed: BodyPromise<unknown>[] = [this];
    for (const it of changed) {
      const isWanted = !it.#isDecided && (it.#isLastConsumer || it.#wantedConsumers > 0);
      if (isWanted === it.#isWanted) continue;
      it.#isWanted = isWanted;
      it.#onDemand?.(isWanted);
      for (const source of it.#sources) {
        if (!(source instanceof BodyPromise)) continue;
        source.#countConsumer(isWanted ? 1 : -1);
        changed.push(source);
      }
    }
  }
}
