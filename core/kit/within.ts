/** Waits that end with a signal or after a time, whatever becomes of what is waited for, and signals of several. */
import type { Host } from "../kernel/host.ts";
import { MycnetError } from "../kernel/errors.ts";

/**
 * Gives work a signal that aborts with the given one, or once the time is over.
 * @param what the end of the message "no answer from ... in time".
 * @throws what the work throws; with `code` `"timeout"` when its time is over.
 */
export async function within<T>(
  { host, ms, what, signal }: {
    readonly host: Pick<Host, "after">;
    readonly ms: number;
    readonly what: string;
    readonly signal: AbortSignal;
  },
  work: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const late = new AbortController();
  const abort = () => late.abort(signal.reason);
  if (signal.aborted) abort();
  signal.addEventListener("abort", abort);
  using _timer = host.after(
    ms,
    () => late.abort(new MycnetError("timeout", `no response from ${what} within ${ms} ms`)),
  );
  try {
    return await work(late.signal);
  } catch (error) {
    throw late.signal.aborted ? late.signal.reason : error;
  } finally {
    signal.removeEventListener("abort", abort);
  }
}

/**
 * What a promise gives, unless the signal aborts first; then its reason is thrown, and what the
 * promise comes to later is nobody's concern.
 */
export async function orAborted<T>(promise: Promise<T>, signal: AbortSignal): Promise<T> {
  const aborted = Promise.withResolvers<never>();
  const abort = () => aborted.reject(signal.reason);
  if (signal.aborted) abort();
  else signal.addEventListener("abort", abort, { once: true });
  try {
    return await Promise.race([aborted.promise, promise]);
  } finally {
    signal.removeEventListener("abort", abort);
  }
}

/**
 * Runs something when a signal aborts, until disposed. For signals that many short waits share: Deno 2.9
 * keeps a removed listener until the next full collection, and with it all that it can reach.
 */
export function onAbort(signal: AbortSignal, run: () => void): Disposable {
  let waiting: (() => void) | undefined = run;
  const listener = () => waiting?.();
  signal.addEventListener("abort", listener, { once: true });
  return {
    [Symbol.dispose]() {
      waiting = undefined;
      signal.removeEventListener("abort", listener);
    },
  };
}

/** Aborts with the first of several signals; one that is undefined never does. */
export function anySignal(...signals: readonly (AbortSignal | undefined)[]): AbortSignal {
  const given = signals.filter((it) => it !== undefined);
  return given.length === 1 ? given[0]! : AbortSignal.any(given);
}

/** Lets work wait for a state whose keeper says when it may have changed. */
export class Condition {
  readonly #waiting = new Set<() => void>();

  /** Has everybody who waits look again. */
  changed(): void {
    for (const look of this.#waiting) look();
  }

  /** Gives a state whenever it is another than the last one given, until the signal aborts. Undefined is none. */
  async *follow<T>(read: () => T | undefined, signal: AbortSignal): AsyncGenerator<T> {
    let given: T | undefined;
    while (!signal.aborted) {
      const state = read();
      if (state !== undefined && state !== given) yield given = state;
      else await this.until(() => read() !== state, signal).catch(() => {});
    }
  }

  /** Resolves once something has held; rejects with the signal's reason. */
  until(holds: () => boolean, signal: AbortSignal): Promise<void> {
    if (!signal.aborted && holds()) return Promise.resolve();
    return new Promise((resolve, reject) => {
      const look = () => {
        if (signal.aborted) reject(signal.reason);
        else if (holds()) resolve();
        else return;
        this.#waiting.delete(look);
        signal.removeEventListener("abort", look);
      };
      this.#waiting.add(look);
      signal.addEventListener("abort", look);
      look();
    });
  }
}

/** Resolves when the signal aborts. */
export function untilAborted(signal: AbortSignal): Promise<void> {
  return signal.aborted
    ? Promise.resolve()
    : new Promise((resolve) => signal.addEventListener("abort", () => resolve(), { once: true }));
}

/** What a sender's own signal fails it with. */
export function abortedError(signal: AbortSignal): MycnetError {
  return new MycnetError("aborted", "aborted by the caller's signal", { cause: signal.reason });
}
