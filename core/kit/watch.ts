/**
 * Watches a record or a job.
 *
 * Its host only says that it may have changed, and the watcher then reads it as any reader does. So
 * each value passes the same checks and conversions as a `get`, and a slow watcher skips to the
 * latest. While there are no notices, as during an outage, it reads about once a second.
 */
import { isDeepStrictEqual } from "node:util";
import type { CallOptions, ServiceDefinition, StreamMethod } from "../contracts/services.ts";
import { hasTrait } from "../kernel/error_traits.ts";
import type { Host } from "../kernel/host.ts";
import { BackgroundCall, callCancellation, currentCall, runIn } from "./call_context.ts";
import { schemaOf } from "./define_session.ts";
import { CancellableIterator } from "./item_source.ts";
import { retry } from "./retry.ts";
import { changesMethod, type KeyedClient } from "./session_call.ts";
import { backOff } from "./time.ts";
import { abortedError, anySignal, Condition, orAborted } from "./timeout.ts";

export { changesMethod };

const retries = { initial: 50, cap: 1000, least: 0.5 };

/** The key in the metadata of a watcher's reads, which do not defer a record's expiry. */
export const watchKey = "mycnet.watch";

/** Returns the options of a watcher's read. */
export function asWatcher<Options extends Pick<CallOptions, "metadata">>(
  options: Options,
): Options {
  return { ...options, metadata: { ...options.metadata, [watchKey]: "" } };
}

/** The input of {@linkcode changesMethod}. */
export interface ChangesInput {
  /** What is watched within the call's key, such as a queue's job. */
  readonly id?: string | undefined;
}

const changesDeclaration: StreamMethod = {
  input: schemaOf((input) => {
    const { id } = Object(input);
    return { value: typeof id === "string" ? { id } : {} };
  }, () => ({})),
  stream: schemaOf((value) => ({ value }), () => ({})),
  endless: true,
  idempotent: true,
};

/** Returns a session type with {@linkcode changesMethod} added. */
export function withChangesMethod<D extends ServiceDefinition>(type: D): D {
  return { ...type, methods: { ...type.methods, [changesMethod]: changesDeclaration } };
}

/** Returns the part of a table's definition that a watcher needs for its notices. */
export function recordChanges(table: string): ServiceDefinition {
  const definition = { name: table, version: 1, methods: {}, errors: {}, session: {} };
  return withChangesMethod(definition);
}

/** Returns the notices of a key. @param client is that of {@linkcode recordChanges}. */
export function changeNotices(
  client: KeyedClient,
  key: string,
  signal: AbortSignal,
): AsyncIterable<unknown> {
  return client[changesMethod]({}, { signal }, { key }) as AsyncIterable<unknown>;
}

/** A value that can be watched. */
export interface WatchedValue<T> {
  readonly host: Host;
  read(signal: AbortSignal): Promise<T>;
  /** Has an item once the host watches the value, and after each change. */
  notices(signal: AbortSignal): AsyncIterable<unknown>;
  /** True for a value after which the watch ends. */
  isLast?(value: T): boolean;
  /** The longest time between two reads, in ms. Default: no limit. */
  readonly rereadMs?: number | undefined;
  /** True for an error of a later read that is retried, besides those of an outage. */
  isPassing?(error: unknown): boolean;
}

/** Yields the current value, and then each different one. @throws `aborted`; as the read. */
export function latestValues<T>(
  watched: WatchedValue<T>,
  given: AbortSignal | undefined,
): AsyncIterableIterator<T> {
  const left = new AbortController();
  let cancellation: ReturnType<typeof callCancellation> | undefined;
  let signal: AbortSignal;
  let values: AsyncGenerator<T> | undefined;
  const close = (): Promise<void> => {
    left.abort();
    cancellation?.[Symbol.dispose]();
    return Promise.resolve();
  };
  return new CancellableIterator<T>({
    async next() {
      if (values === undefined) {
        cancellation = callCancellation(watched.host);
        signal = anySignal(left.signal, cancellation.signal, given);
        values = follow(watched, signal);
      }
      const next = await orAborted(values.next(), signal).catch((error) => {
        throw signal.aborted ? abortedError(signal) : error;
      });
      if (next.done) await close();
      return next;
    },
    close,
  });
}

async function* follow<T>(watched: WatchedValue<T>, signal: AbortSignal): AsyncGenerator<T> {
  const { host } = watched;
  // A watch may outlast the call that has started it, but keeps its metadata.
  const call = currentCall();
  const parent = call && new BackgroundCall(call);
  const inBackground = <R>(work: () => R): R => parent ? runIn(parent, work) : work();
  const shouldRetry = (error: unknown): boolean =>
    hasTrait(error, "transient", "rate_limited") || watched.isPassing?.(error) === true;
  const notices = new Notices(watched, signal);
  const readAgain = async (): Promise<T> => {
    await notices.next();
    return await retry({ host, backoff: retries, signal, shouldRetry }, () => watched.read(signal));
  };
  let value = await watched.read(signal);
  while (true) {
    const isLast = watched.isLast?.(value);
    const shown = structuredClone(value); // Its reader may change it.
    yield value;
    if (isLast) return;
    do {
      value = await inBackground(readAgain);
    } while (isDeepStrictEqual(structuredClone(value), shown));
  }
}

/** Merges the notices that arrive between two reads. */
class Notices {
  readonly #watched: WatchedValue<unknown>;
  readonly #signal: AbortSignal;
  readonly #changed = new Condition();
  #isListening = false;
  #isStale = false;
  /** How often in a row the notices have ended. */
  #failures = 0;

  constructor(watched: WatchedValue<unknown>, signal: AbortSignal) {
    this.#watched = watched;
    this.#signal = signal;
  }

  /** Resolves when the value has to be read again. */
  async next(): Promise<void> {
    const { host, rereadMs } = this.#watched;
    if (!this.#isListening) {
      if (this.#failures > 0) await backOff(host, retries, this.#failures - 1, this.#signal);
      void this.#listen();
    }
    using _timer = rereadMs === undefined
      ? undefined
      : host.after(rereadMs, () => this.#markStale());
    await this.#changed.until(() => this.#isStale, this.#signal);
    this.#signal.throwIfAborted();
    this.#isStale = false;
  }

  async #listen(): Promise<void> {
    this.#isListening = true;
    try {
      for await (const _ of this.#watched.notices(this.#signal)) {
        this.#failures = 0;
        this.#markStale();
      }
    } catch {
      // The read that follows reports an error that concerns the watcher.
    }
    this.#isListening = false;
    this.#failures++;
    this.#markStale();
  }

  #markStale(): void {
    this.#isStale = true;
    this.#changed.changed();
  }
}
