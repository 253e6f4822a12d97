/**
 * A promise that knows which promises it was derived from, its _sources_. A body gets these from
 * `run`, and derives more with `then`, `catch`, `finally` or a combinator such as `Promise.race`.
 * Plain promises would cause two problems:
 *
 * - A wait for a signal that has lost a race would still take the next signal, which nothing would
 *   see. So a wait takes a signal only while it is _wanted_. That is reference counting: `then`
 *   (which `await` calls too) and combinators add a _consumer_ to their sources, and a consumer
 *   stops counting when its race is decided, or when none of its own consumers counts.
 * - A step that has lost a race must not be retried after the body has returned (branches.ts). So
 *   the end of a race marks all sources of its members as losers.
 *
 * Take `await Promise.race([run.signal("pay").then(f), run.sleep("limit", "1h")])`. The `await`
 * wants the race, the race wants the `then`, and that wants the wait. When the sleep ends, the race
 * is decided: the counts fall to zero along that chain, and the wait takes no signal.
 */
import type { Branches } from "./branches.ts";

type Handler<From, To> = ((value: From) => To | PromiseLike<To>) | null | undefined;

/** The promise of a step, or one that is derived from steps. */
export class BodyPromise<T> implements Promise<T> {
  readonly [Symbol.toStringTag] = "Promise";
  readonly #branches: Branches;
  /** The native promise with the same result. Using it adds no consumer. */
  #native!: Promise<T>;
  /**
   * The promises that this one waits for. Once its callback has run, that is the callback's result.
   */
  #sources: readonly unknown[] = [];
  #isStep = false;
  /** Set for a wait for a signal: it is told whether the wait is wanted. */
  #onWantedChange: ((isWanted: boolean) => void) | undefined;
  /** True for a wait, and for a promise that was derived from one. */
  #followsWait = false;
  #isWanted = false;
  /**
   * True for the end of a chain, such as the `then` of an `await`. It is wanted for its callback.
   */
  #isChainEnd = false;
  /** The number of its consumers that are wanted themselves. */
  #wantedConsumers = 0;
  /** True for a combinator that has settled. It is never wanted again. */
  #isDecided = false;
  /** If this promise has lost a race: the number of steps that the body had reached then. */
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
    promise.#native = outcome;
    promise.#isStep = true;
    return promise;
  }

  /**
   * Returns the promise of a wait for a signal.
   * @param onWantedChange is called when it gets a consumer that wants it, and when it has none left.
   */
  static ofWait<T>(
    branches: Branches,
    result: Promise<T>,
    onWantedChange: (isWanted: boolean) => void,
  ): BodyPromise<T> {
    const promise = new BodyPromise<T>(branches);
    promise.#native = result;
    promise.#onWantedChange = onWantedChange;
    promise.#followsWait = true;
    return promise;
  }

  /**
   * Returns the result of a combinator.
   * @param combine the original combinator, which gets native promises.
   * @param isRace true if the first value decides it. An error always does.
   */
  static combining(
    branches: Branches,
    members: readonly unknown[],
    combine: (members: unknown[]) => Promise<unknown>,
    isRace: boolean,
  ): Promise<unknown> {
    const promise = new BodyPromise(branches);
    const racesFunction = isRace &&
      members.some((it) => it instanceof Promise && !(it instanceof BodyPromise));
    if (racesFunction) branches.racesOfFunctions++;
    const decide = (hasLosers: boolean): void => {
      if (racesFunction) branches.racesOfFunctions--;
      promise.#decide(hasLosers);
    };
    promise.#native = combine(members.map(BodyPromise.#unwrap)).then((value) => {
      decide(isRace);
      return value;
    }, (error) => {
      decide(true);
      throw error;
    });
    promise.#consume(members, true);
    return promise;
  }

  then<A = T, B = never>(onValue?: Handler<T, A>, onError?: Handler<unknown, B>): Promise<A | B> {
    const next = new BodyPromise<A | B>(this.#branches);
    next.#native = this.#native.then(next.#wrapCallback(onValue), next.#wrapCallback(onError));
    next.#consume([this], typeof onValue === "function");
    return next;
  }

  catch<B = never>(onError?: Handler<unknown, B>): Promise<T | B> {
    return this.then(undefined, onError);
  }

  finally(onEnd?: (() => void) | null): Promise<T> {
    const next = new BodyPromise<T>(this.#branches);
    next.#native = this.#native.finally(next.#wrapCallback<void, void>(onEnd));
    next.#consume([this], true);
    return next;
  }

  static #unwrap(value: unknown): unknown {
    return value instanceof BodyPromise ? value.#native : value;
  }

  /** Makes this promise a consumer of its sources. @param wantsValue false for a `catch`. */
  #consume(sources: readonly unknown[], wantsValue: boolean): void {
    this.#sources = sources;
    this.#followsWait = sources.some((it) => it instanceof BodyPromise && it.#followsWait);
    this.#isChainEnd = wantsValue;
    this.#updateWanted();
    if (!wantsValue || !this.#followsWait) return;
    // A newer wait for the same signal may have displaced a wanted one. A new consumer brings it
    // back.
    for (const it of this.#withAllSources()) {
      if (it instanceof BodyPromise && it.#isWanted) it.#onWantedChange?.(true);
    }
  }

  /** Wraps a callback, so that its result becomes the source of this promise. */
  #wrapCallback<From, To>(callback: Handler<From, To>): Handler<From, To> {
    if (typeof callback !== "function") return undefined;
    return (value) => {
      const firstStep = this.#branches.reached;
      const result = callback(value);
      this.#sources = [result];
      const hasLost = this.#lostAt !== undefined;
      // The result is wanted only if this promise is. In a loser it stops being the end of a chain,
      // and gets no consumer in exchange.
      if (result instanceof BodyPromise && (this.#isWanted || hasLost)) {
        result.#isChainEnd = false;
        if (this.#isWanted) result.#wantedConsumers++;
        result.#updateWanted();
      }
      // What a loser's callback starts has lost too.
      if (hasLost && result instanceof Promise) {
        this.#markAsLoser(this.#lostAt!);
        this.#branches.continueLoser(firstStep);
      }
      return BodyPromise.#unwrap(result) as To;
    };
  }

  /** Called when a combinator has settled. It stops consuming its members. */
  #decide(hasLosers: boolean): void {
    this.#isDecided = true;
    this.#updateWanted();
    if (hasLosers) this.#markAsLoser(this.#branches.reached);
    this.#sources = [];
  }

  /** Marks this promise and all its sources as losers of a race. */
  #markAsLoser(reached: number): void {
    for (const it of this.#withAllSources()) {
      if (it instanceof BodyPromise) {
        it.#lostAt = reached;
        if (it.#isStep) this.#branches.loseStep(it.#native);
      } else if (it instanceof Promise) this.#branches.loseBranch(it, reached);
    }
  }

  /** Returns this promise, its sources, theirs, and so on. */
  #withAllSources(): Set<unknown> {
    const found = new Set<unknown>([this]);
    for (const it of found) {
      if (it instanceof BodyPromise) it.#sources.forEach((source) => found.add(source));
    }
    return found;
  }

  /**
   * Recomputes `#isWanted`, and passes a change on to the sources. A chain may be too long to
   * recurse.
   */
  #updateWanted(): void {
    const changed: BodyPromise<unknown>[] = [this];
    for (const it of changed) {
      const isWanted = !it.#isDecided && (it.#isChainEnd || it.#wantedConsumers > 0);
      if (isWanted === it.#isWanted) continue;
      it.#isWanted = isWanted;
      it.#onWantedChange?.(isWanted);
      if (it.#isStep) it.#branches.wantStep(it.#native, isWanted);
      for (const source of it.#sources) {
        if (!(source instanceof BodyPromise)) continue;
        source.#isChainEnd = false;
        source.#wantedConsumers += isWanted ? 1 : -1;
        changed.push(source);
      }
    }
  }
}
