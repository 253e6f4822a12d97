/** Ties a registration to its owner, and keeps a reload from cutting the work of a feature. */
import {
  type Needs,
  type Owner,
  RegistrationScope,
  type ReloadGuard,
  reloadGuards,
  type Scope,
  setOwner,
} from "../../../core/mod.ts";

/**
 * Gives a registration what it needs from its owner, which is the program or the plugin that passes
 * it to `own`. A reload guard protects that owner until the registration is disposed of. If it is
 * owned in a region's callback, it ends with that callback's term.
 * @param registration an object literal, which is copied.
 * @param held see {@linkcode ReloadGuard.holds} and {@linkcode runningWork}.
 * @param onOwner is called with the id of the owner's plugin.
 */
export function guardOwner<R extends Partial<Disposable & AsyncDisposable>>(
  registration: R,
  held: ReloadGuard | (() => string | undefined) = () => undefined,
  onOwner?: (plugin: string) => void,
): R {
  const key = Symbol.asyncDispose in registration ? Symbol.asyncDispose : Symbol.dispose;
  let isDisposed = false;
  let guard: AsyncDisposable | undefined;
  let term: RegistrationScope | undefined;
  let inTerm: AsyncDisposable;
  let disposal: void | PromiseLike<void>;
  const dispose = (): void | PromiseLike<void> => {
    if (isDisposed) return disposal;
    isDisposed = true;
    void guard?.[Symbol.asyncDispose]();
    term?.registrations.delete(inTerm);
    disposal = registration[key]?.();
    return disposal;
  };
  // `this` may be a copy that adds to the disposal.
  function ownedBy(this: R, owner: Owner): void {
    if (isDisposed) return;
    inTerm = { [Symbol.asyncDispose]: async () => await this[key]?.() };
    try {
      term = RegistrationScope.current();
    } catch (error) {
      // The owner disposes of it again, and reports a failure.
      void Promise.allSettled([inTerm[Symbol.asyncDispose]()]);
      throw error;
    }
    term?.registrations.add(inTerm);
    guard = owner.guard(typeof held === "function" ? { holds: held } : held);
    onOwner?.(owner.id);
  }
  const copy = Object.defineProperties({}, Object.getOwnPropertyDescriptors(registration));
  return Object.assign(copy as R, { [key]: dispose, [setOwner]: ownedBy });
}

/** Returns the guard of handlers that a reload first lets finish. */
export function runningWork(holds: () => string | undefined): ReloadGuard {
  return { holds, isRunningWork: true };
}

/**
 * Protects a feature's plugin from its first use on. This is for features whose handles are never
 * closed, and whose calls would fail during a restart.
 * @param uses see {@linkcode ReloadGuard.uses}.
 * @returns the function that notes a use.
 */
export function guardOnceUsed(
  { contribute, lasting }: Pick<Scope<unknown, Needs>, "contribute" | "lasting">,
  feature: string,
  uses: NonNullable<ReloadGuard["uses"]> = [],
): () => void {
  const used = lasting("used features", () => new Set<string>());
  contribute(reloadGuards, { holds: () => used.has(feature) ? feature : undefined, uses });
  return () => void used.add(feature);
}
