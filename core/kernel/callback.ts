/**
 * Helpers for calling users' callbacks safely. Each callback that is not awaited runs through them.
 *
 * A callback that is typed to return nothing may still be async, and any object with a `then` may
 * act as a promise. Every rejection must be handled, because an unhandled one ends the process.
 */
import { inCleanContext } from "./async_context.ts";

export function asPromise<T>(value: T | PromiseLike<T>): Promise<T> | undefined {
  if (typeof value !== "object" || value === null) return undefined;
  try {
    // `instanceof` can throw for a proxy.
    if (value instanceof Promise) return value;
    // Like `await`: `then` is called once, and the promise settles once even if `then` misbehaves.
    return typeof (value as PromiseLike<T>).then === "function"
      ? Promise.resolve(value)
      : undefined;
  } catch (error) {
    return Promise.reject(error);
  }
}

/**
 * Runs a callback without waiting for it. Never throws.
 * @param failed receives the callback's error or rejection. It must not throw.
 */
export function runCallback(callback: () => unknown, failed: (error: unknown) => void): void {
  try {
    asPromise(callback())?.catch(failed);
  } catch (error) {
    failed(error);
  }
}

/**
 * Aborts a signal that users' code listens to. Listeners get a clean async context. Never throws.
 * @param failed receives listeners' errors, which would otherwise end the process. It must not
 * throw.
 */
export function abortSafely(
  controller: AbortController,
  reason: unknown,
  failed: (error: unknown) => void,
): void {
  if (controller.signal.aborted) return;
  const heard = (event: ErrorEvent) => {
    event.preventDefault();
    failed(event.error);
  };
  // Abort listeners run synchronously, so this handler sees only their errors.
  globalThis.addEventListener("error", heard);
  try {
    inCleanContext(() => controller.abort(reason));
  } finally {
    globalThis.removeEventListener("error", heard);
  }
}

/** Releases a resource. */
export type Disposer = () => void | PromiseLike<void>;

/**
 * Returns a value's dispose function, preferring the async one. Undefined if it is not disposable.
 */
export function disposerOf(value: unknown): Disposer | undefined {
  if ((typeof value !== "object" && typeof value !== "function") || value === null) return;
  const resource = value as Partial<AsyncDisposable & Disposable>;
  if (typeof resource[Symbol.asyncDispose] === "function") {
    return () => resource[Symbol.asyncDispose]!();
  }
  if (typeof resource[Symbol.dispose] === "function") return () => resource[Symbol.dispose]!();
}
