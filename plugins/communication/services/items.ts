/** The items of streams and uploads on a link: the queue that receives them, and the sender. */
import {
  type AnySchema,
  bindMethods,
  codeOf,
  type Exchange,
  inputError,
  parseValue,
  partsOf,
  type Result,
  type SchemaResult,
  type Source,
  sourceOf,
} from "../../../core/mod.ts";
import { encodeBody } from "./wire.ts";

/** Credit is returned once this many bytes have been consumed. */
const grantBytes = 16 * 1024;

/** The producer of an {@linkcode ItemQueue}. */
interface ItemQueueOwner {
  /** The reader asked for the first item. */
  begin?(): void;
  /** `bytes` worth of items have been consumed. */
  consumed(bytes: number): void;
  /** The reader stopped before the end. */
  abandoned(): void;
}

interface Waiter<T> {
  resolve(result: IteratorResult<T, undefined>): void;
  reject(error: unknown): void;
}

/**
 * A queue that turns pushed items into an async iterator for one reader.
 *
 * Flow control bounds it. Credit is returned as the reader consumes, so the queue never holds more
 * than the link's window (256 KiB by default). To avoid a frame per small item, credit is returned
 * in batches: after a sixteenth of the default window, or when the reader waits, because the sender
 * may then be blocked.
 *
 * Iteration ends with `end`, with `fail` after the items queued before it, or with `return`, which
 * notifies the producer.
 */
export class ItemQueue<T> implements AsyncIterableIterator<T> {
  static {
    bindMethods(this);
  }

  readonly #owner: ItemQueueOwner;
  #items: T[] = [];
  #sizes: number[] = [];
  #head = 0;
  #unreturned = 0;
  #started = false;
  #over = false;
  #failure: { readonly error: unknown } | undefined;
  /** Pending `next` calls. At most one, unless the reader calls `next` without awaiting. */
  #waiting: Waiter<T>[] = [];

  constructor(owner: ItemQueueOwner) {
    this.#owner = owner;
  }

  /** Adds an item that took `bytes` on the wire. */
  push(item: T, bytes: number): void {
    if (this.#over) return;
    const waiting = this.#waiting.shift();
    if (waiting === undefined) {
      this.#items.push(item);
      this.#sizes.push(bytes);
    } else {
      waiting.resolve({ value: item, done: false });
      this.#consumed(bytes);
    }
  }

  /** Ends the iteration after the queued items. */
  end(): void {
    if (this.#over) return;
    this.#over = true;
    for (const { resolve } of this.#waiting.splice(0)) resolve({ value: undefined, done: true });
  }

  /** Fails the iteration after the queued items. */
  fail(error: unknown): void {
    if (this.#over) return;
    this.#over = true;
    const [first, ...others] = this.#waiting.splice(0);
    if (first === undefined) this.#failure = { error };
    else first.reject(error);
    for (const { resolve } of others) resolve({ value: undefined, done: true });
  }

  next(): Promise<IteratorResult<T, undefined>> {
    if (!this.#started) {
      this.#started = true;
      this.#owner.begin?.();
    }
    if (this.#head < this.#items.length) {
      const value = this.#items[this.#head];
      const bytes = this.#sizes[this.#head++];
      if (this.#head === this.#items.length) {
        this.#items = [];
        this.#sizes = [];
        this.#head = 0;
      } else if (this.#head >= 1024 && this.#head * 2 >= this.#items.length) {
        this.#items = this.#items.slice(this.#head);
        this.#sizes = this.#sizes.slice(this.#head);
        this.#head = 0;
      }
      this.#consumed(bytes);
      return Promise.resolve({ value, done: false });
    }
    if (this.#failure !== undefined) {
      const { error } = this.#failure;
      this.#failure = undefined;
      return Promise.reject(error);
    }
    if (this.#over) return Promise.resolve({ value: undefined, done: true });
    this.#giveBack();
    return new Promise((resolve, reject) => this.#waiting.push({ resolve, reject }));
  }

  return(): Promise<IteratorResult<T, undefined>> {
    const early = !this.#over;
    this.end();
    this.#started = true;
    this.#items = [];
    this.#sizes = [];
    this.#head = 0;
    this.#failure = undefined;
    if (early) this.#owner.abandoned();
    return Promise.resolve({ value: undefined, done: true });
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  #consumed(bytes: number): void {
    this.#unreturned += bytes;
    if (this.#unreturned >= grantBytes || this.#waiting.length > 0) this.#giveBack();
  }

  #giveBack(): void {
    if (this.#unreturned === 0 || this.#over) return;
    const bytes = this.#unreturned;
    this.#unreturned = 0;
    this.#owner.consumed(bytes);
  }
}

/**
 * The upload that a handler iterates. Each item is validated when it is requested. Throws for an
 * invalid item or a lost caller.
 */
export class ParsedUpload implements AsyncIterableIterator<unknown> {
  static {
    bindMethods(this);
  }

  readonly #items: ItemQueue<unknown>;
  readonly #schema: AnySchema;

  constructor(items: ItemQueue<unknown>, schema: AnySchema) {
    this.#items = items;
    this.#schema = schema;
  }

  next(): Promise<Result<unknown>> {
    return this.#items.next().then((result): Result<unknown> | Promise<Result<unknown>> => {
      if (result.done) return result;
      const parsed = parseValue(this.#schema, result.value);
      return parsed instanceof Promise ? parsed.then(itemOf) : itemOf(parsed);
    });
  }

  return(): Promise<Result<unknown>> {
    return this.#items.return();
  }

  [Symbol.asyncIterator](): this {
    return this;
  }
}

function itemOf(parsed: SchemaResult<unknown>): Result<unknown> {
  if (parsed.issues !== undefined) throw inputError(parsed.issues, "an uploaded item");
  return { value: parsed.value, done: false };
}

/** Sends the items of an upload until they end or fail, or the call ends. */
export class UploadSender {
  readonly #exchange: Exchange;
  readonly #failed: (code: UploadFailure, error: unknown) => void;
  readonly #sending: (item: Uint8Array) => void;
  #source: Source<unknown> | undefined;
  #room: (() => void) | undefined;
  #stopped = false;

  /**
   * Starts sending at once.
   * @param failed Called if an item could not be read or sent.
   * @param sending Sees each item before it is sent, and may stop the upload.
   */
  constructor(
    exchange: Exchange,
    items: AsyncIterable<unknown> | Iterable<unknown>,
    failed: (code: UploadFailure, error: unknown) => void,
    sending: (item: Uint8Array) => void,
  ) {
    this.#sending = sending;
    this.#exchange = exchange;
    this.#failed = failed;
    this.#send(items);
  }

  /** Resumes sending when the exchange has credit again. */
  writable(): void {
    const room = this.#room;
    this.#room = undefined;
    room?.();
  }

  /** Stops sending because the call has ended. */
  stop(): void {
    if (this.#stopped) return;
    this.#stopped = true;
    void this.#source?.close();
    this.writable();
  }

  async #send(items: AsyncIterable<unknown> | Iterable<unknown>): Promise<void> {
    try {
      const source = this.#source = sourceOf(items);
      while (!this.#stopped) {
        const { done, value } = await source.next();
        if (this.#stopped) return;
        if (done) {
          this.#source = undefined;
          return this.#exchange.end();
        }
        const item = encodeBody(value, "item");
        this.#sending(item);
        if (this.#stopped) return;
        const room = this.#exchange.item(item, true);
        if (!room && !this.#stopped) await new Promise<void>((resolve) => this.#room = resolve);
      }
    } catch (error) {
      if (!this.#stopped) this.#failed(uploadFailureOf(error), error);
    }
  }
}

/** Why an upload has failed at its sender: for a bad item, or `cancelled` for its source's error. */
export type UploadFailure = "too_large" | "invalid_argument" | "cancelled";

function uploadFailureOf(error: unknown): UploadFailure {
  if (codeOf(error) === "too_large") return "too_large";
  return partsOf(error, "name").name === "CodecError" ? "invalid_argument" : "cancelled";
}
