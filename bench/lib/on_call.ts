/** Lets a benchmark count what the code under test does. */

/** Runs `observe` before each call of a method, with the object that it is called on. */
export function onCall<T>(prototype: T, method: keyof T, observe: (self: T) => void): void {
  const original = prototype[method] as (...args: unknown[]) => unknown;
  prototype[method] = function (this: T, ...args: unknown[]) {
    observe(this);
    return original.apply(this, args);
  } as T[keyof T];
}
