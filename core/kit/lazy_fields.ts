/**
 * Getters for plain objects that are created very often.
 *
 * A getter in an object literal is a new function each time. V8 then stores the object as a hash
 * table, and keeps the function's closure until a full garbage collection. These getters are shared.
 */

type Readers<Fields> = { readonly [Name in keyof Fields]: () => Fields[Name] };

/** A property, since a private field could not be read through a proxy or a derived object. */
const readersKey = Symbol("readers");

/** Returns a function that gives an object enumerable getters, each of which calls its reader. */
export function lazyFields<Fields>(
  ...names: readonly (keyof Fields)[]
): <T extends object>(object: T, readers: Readers<Fields>) => T & Fields {
  const getters = names.map((name) => ({
    name,
    descriptor: {
      enumerable: true,
      configurable: true,
      get(this: { readonly [readersKey]: Readers<Fields> }): unknown {
        return this[readersKey][name]();
      },
    },
  }));
  return <T extends object>(object: T, readers: Readers<Fields>) => {
    Object.defineProperty(object, readersKey, { value: readers });
    for (const { name, descriptor } of getters) Object.defineProperty(object, name, descriptor);
    return object as T & Fields;
  };
}
