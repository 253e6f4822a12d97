/** A first-in, first-out counting semaphore. Its users bound the number of waiters. */
export class Semaphore {
  readonly #waiters = new Set<() => void>();
  #free: number;

  constructor(permits: number) {
    this.#free = permits;
  }

  /** Takes a permit until disposed. */
  async acquire(): Promise<Disposable> {
    if (this.#free > 0) this.#free--;
    else await new Promise<void>((resolve) => this.#waiters.add(resolve));
    return { [Symbol.dispose]: () => this.#release() };
  }

  /** Takes a permit if one is free. */
  tryAcquire(): Disposable | undefined {
    if (this.#free <= 0) return undefined;
    this.#free--;
    return { [Symbol.dispose]: () => this.#release() };
  }

  #release(): void {
    const [next] = this.#waiters;
    if (next === undefined) return void this.#free++;
    this.#waiters.delete(next);
    next();
  }
}
