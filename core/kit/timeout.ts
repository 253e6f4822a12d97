/** Timeouts, abort signal helpers and a condition variable. */
import type { Host } from "../kernel/host.ts";
import { MycnetError } from "../kernel/errors.ts";
import { orAborted } from "../kernel/or_aborted.ts";

export { orAborted };

/**
 * Runs `work` with a signal that aborts with the given one, or after `ms`.
 * @param what completes the message "no response from ...".
 * @throws the error of `work`, or `timeout`.
 */
export async function withTimeout<T>(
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
    () =>
      late.abort(new MycnetError("timeout", `no response from ${what} within ${Math.ceil(ms)} ms`)),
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
 * Calls `run` when a signal aborts, until disposed. Use it on long-lived signals: Deno 2.9 retains
 * a removed listener, and all that it references, until the next full garbage collection.
 */
export function onAbort(signal: AbortSignal, run: () => void): Disposable {
  return new AbortListener(signal, run);
}

/** A class, because an object literal with a computed key is slow to create. */
class AbortListener implements Disposable {
  readonly #signal: AbortSignal;
  #run: (() => void) | undefined;
  readonly #listener = (): void => this.#run?.();

  constructor(signal: AbortSignal, run: () => void) {
    this.#signal = signal;
    this.#run = run;
    signal.addEventListener("abort", this.#listener, once);
  }

  [Symbol.dispose](): void {
    this.#run = undefined;
    this.#signal.removeEventListener("abort", this.#listener);
  }
}

const once = { once: true } as const;

/** Returns a signal that aborts with the first of the given ones. Undefined ones are ignored. */
export function anySignal(...signals: readonly (AbortSignal | undefined)[]): AbortSignal {
  const given = signals.filter((it) => it !== undefined);
  return given.length === 1 ? given[0]! : AbortSignal.any(given);
}

/** A condition variable: waiters check their predicate again whenever `changed` is called. */
export class Condition {
  readonly #waiting = new Set<() => void>();

  /** Makes all waiters check their predicates. */
  changed(): void {
    for (const look of this.#waiting) look();
  }

  /** Yields each new value of `read()` other than undefined, until the signal aborts. */
  async *follow<T>(read: () => T | undefined, signal: AbortSignal): AsyncGenerator<T> {
    let given: T | undefined;
    while (!signal.aborted) {
      const state = read();
      if (state !== undefined && state !== given) yield given = state;
      else await this.until(() => read() !== state, signal).catch(() => {});
    }
  }

  /** Resolves once `holds()` is true. Rejects with the signal's reason. */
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

/** Creates the error for an operation that its caller's signal aborted. */
export function abortedError(signal: AbortSignal): MycnetError {
  return new MycnetError("aborted", "aborted by the caller's signal", { cause: signal.reason });
}
