/**
 * A bounded queue between a producer that cannot wait and a reader that may be slow.
 *
 * When it is full, the oldest values are dropped, and the reader gets their count before the next
 * value. Values added with `keep` are never dropped, so their producer must bound them.
 */
import { MycnetError } from "../kernel/errors.ts";

/** Options of a buffered stream of events or messages. */
export interface ReaderOptions {
  /** Ends the stream. Values that are already buffered can still be read. */
  readonly signal?: AbortSignal;
  /** The maximum number of buffered values. Default 256. */
  readonly capacity?: number;
}

/** A limit on the total size of a queue's values, beside that on their number. */
export interface SizeLimit<T> {
  readonly maxSize: number;
  sizeOf(value: T): number;
}

/** A bounded buffer between a producer and an async reader, which reports dropped values. */
export class BoundedQueue<T> {
  readonly #capacity: number;
  readonly #lagged: (dropped: number) => T;
  readonly #closed: () => void;
  readonly #signal: AbortSignal | undefined;
  readonly #values: T[] = [];
  readonly #kept: T[] = [];
  readonly #readers: ((result: IteratorResult<T>) => void)[] = [];
  readonly #sizeLimit: SizeLimit<T> | undefined;
  #size = 0;
  #dropped = 0;
  #ended = false;

  /**
   * Creates a queue that is open until the signal aborts or {@linkcode end} is called.
   * @param lagged creates the value that reports how many were dropped.
   * @param closed is called once, when the queue ends.
   * @throws `invalid_argument` unless the capacity is a whole number of at least 1.
   */
  constructor(
    { capacity = 256, signal }: ReaderOptions,
    lagged: (dropped: number) => T,
    closed: () => void = () => {},
    sizeLimit?: SizeLimit<T>,
  ) {
    if (!Number.isSafeInteger(capacity) || capacity < 1) {
      throw new MycnetError(
        "invalid_argument",
        `capacity: ${capacity} is not a whole number of at least 1`,
      );
    }
    this.#capacity = capacity;
    this.#lagged = lagged;
    this.#closed = closed;
    this.#sizeLimit = sizeLimit;
    this.#signal = signal;
    if (signal?.aborted) this.#ended = true;
    else signal?.addEventListener("abort", this.end, { once: true });
  }

  get ended(): boolean {
    return this.#ended;
  }

  /** Appends a value, unless the queue has ended. */
  push(value: T): void {
    if (this.#ended) return;
    const reader = this.#readers.shift();
    if (reader !== undefined) return reader({ done: false, value });
    this.#values.push(value);
    this.#size += this.#sizeLimit?.sizeOf(value) ?? 0;
    const maxSize = this.#sizeLimit?.maxSize ?? Infinity;
    while (this.#values.length > this.#capacity || this.#size > maxSize) {
      this.#shift();
      this.#dropped++;
    }
  }

  /** Adds a value that is never dropped and is read first. Returns false if the queue has ended. */
  keep(value: T): boolean {
    if (this.#ended) return false;
    const reader = this.#readers.shift();
    if (reader !== undefined) reader({ done: false, value });
    else this.#kept.push(value);
    return true;
  }

  /** Stops accepting values. Buffered ones can still be read. */
  readonly end = (): void => {
    if (this.#ended) return;
    this.#ended = true;
    this.#signal?.removeEventListener("abort", this.end);
    for (const reader of this.#readers.splice(0)) reader({ done: true, value: undefined });
    this.#closed();
  };

  /** Returns the reader. Breaking out of the loop ends the queue. */
  read(): AsyncIterableIterator<T> {
    return {
      next: () => this.#next(),
      return: () => {
        this.#values.length = this.#kept.length = 0;
        this.#dropped = 0;
        this.end();
        return Promise.resolve({ done: true, value: undefined });
      },
      [Symbol.asyncIterator]() {
        return this;
      },
    };
  }

  #shift(): T {
    const value = this.#values.shift()!;
    this.#size -= this.#sizeLimit?.sizeOf(value) ?? 0;
    return value;
  }

  #next(): Promise<IteratorResult<T>> {
    if (this.#kept.length > 0) return Promise.resolve({ done: false, value: this.#kept.shift()! });
    if (this.#dropped > 0) {
      const value = this.#lagged(this.#dropped);
      this.#dropped = 0;
      return Promise.resolve({ done: false, value });
    }
    if (this.#values.length > 0) {
      return Promise.resolve({ done: false, value: this.#shift() });
    }
    if (this.#ended) return Promise.resolve({ done: true, value: undefined });
    return new Promise((resolve) => this.#readers.push(resolve));
  }
}
