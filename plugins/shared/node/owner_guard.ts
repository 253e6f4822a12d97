/** Keeps a reload from restarting a plugin while that would cut the work of what it has registered. */
import { ownerGuard, type ReloadGuard } from "../../../core/mod.ts";

/**
 * Gives a registration a reload guard, which protects the plugin that passes it to `own` until the
 * registration is disposed of.
 * @param holds see {@linkcode ReloadGuard.holds}.
 * @param registration an object literal, which is copied.
 */
export function guardOwner<R extends Partial<Disposable & AsyncDisposable>>(
  registration: R,
  holds: () => string | undefined,
): R {
  let isDisposed = false;
  const guard: ReloadGuard = { holds: () => isDisposed ? undefined : holds() };
  const key = Symbol.asyncDispose in registration ? Symbol.asyncDispose : Symbol.dispose;
  const dispose = (): void | PromiseLike<void> => {
    isDisposed = true;
    return registration[key]?.();
  };
  return { ...registration, [key]: dispose, [ownerGuard]: guard };
}
