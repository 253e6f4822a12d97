/**
 * Binds a class's methods, so that programs can destructure them: `const { serve } = node`. Every
 * object that is passed to users' code needs this.
 *
 * A method is bound when it is read, so objects that are created for each message cost nothing
 * extra. Long-lived objects cache the bound method: binding costs 50 ns each time, and caching 1 µs
 * once (Deno 2.9).
 */

/**
 * Binds the methods of a class whenever they are read. Call it in the class's static block.
 * @param names the methods. Default: all that the class itself declares.
 */
export function bindMethods<T extends object>(
  type: { readonly prototype: T },
  ...names: (keyof T)[]
): void {
  defineBindingGetters(type, names, false);
}

/**
 * Binds and caches the methods of a class whose objects are long-lived. None of them may be called
 * through `super`, because the object would cache the parent's method in place of its own.
 */
export function bindAndCacheMethods(type: { readonly prototype: object }): void {
  defineBindingGetters(type, [], true);
}

function defineBindingGetters<T extends object>(
  { prototype }: { readonly prototype: T },
  names: (keyof T)[],
  keep: boolean,
): void {
  for (const name of names.length > 0 ? names : Reflect.ownKeys(prototype)) {
    const method = Object.getOwnPropertyDescriptor(prototype, name)?.value;
    if (name === "constructor" || typeof method !== "function") continue;
    // On Node.js 24, `using` refuses a bound function.
    const isDisposer = name === Symbol.dispose || name === Symbol.asyncDispose;
    Object.defineProperty(prototype, name, {
      configurable: true,
      get(this: T) {
        const value = isDisposer ? () => method.call(this) : method.bind(this);
        // This fails silently if a program has frozen the object.
        if (keep) Reflect.defineProperty(this, name, { value, writable: true, configurable: true });
        return value;
      },
      // Allows a method to be replaced, as tests do.
      set(this: T, value: unknown) {
        Object.defineProperty(this, name, { value, writable: true, configurable: true });
      },
    });
  }
}
