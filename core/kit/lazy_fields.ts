/**
 * Getters for plain objects that are created very often.
 *
 * A getter in an object literal is a new function each time. V8 then stores the object as a hash
 * table, and keeps the function's closure until a full garbage collection. These getters are shared.
 */
import { shortLived } from "./short_lived.ts";

/** A property, since a private field could not be read through a proxy or a derived object. */
const sourceKey = Symbol("source");

/** Returns a function that copies an object, and adds enumerable getters that read from `source`. */
export function lazyFields<Source>(
  ...names: readonly (keyof Source)[]
): <T extends object>(fields: T, source: Source) => T & Source {
  const getters = names.map((name) => ({
    name,
    descriptor: {
      enumerable: true,
      configurable: true,
      get(this: { readonly [sourceKey]: Source }): unknown {
        return this[sourceKey][name];
      },
    },
  }));
  return <T extends object>(fields: T, source: Source) => {
    const object = shortLived(fields);
    Object.defineProperty(object, sourceKey, { value: source });
    for (const { name, descriptor } of getters) Object.defineProperty(object, name, descriptor);
    return object as T & Source;
  };
}
