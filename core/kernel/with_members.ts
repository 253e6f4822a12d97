/** Adds members to an object that belongs to a plugin or a program, without modifying it. */

/**
 * Returns a view of `value` with additional members. Methods stay bound to `value`, and getters
 * stay live, so class instances with private fields and frozen objects work.
 * @param defaults members that apply where `value` has none.
 * @param overrides members that replace those of `value`.
 */
export function withMembers<T extends object>(
  value: Partial<T>,
  defaults: Partial<T>,
  overrides: Partial<T> = {},
): T {
  const bound = new WeakMap<object, unknown>();
  const has = (key: PropertyKey): boolean => key in value || key in defaults;
  const get = (key: PropertyKey): unknown => {
    if (Object.hasOwn(overrides, key)) return Reflect.get(overrides, key);
    const member: unknown = Reflect.get(value, key);
    if (member === undefined) return Reflect.get(defaults, key);
    if (typeof member !== "function" || key === "constructor") return member;
    // On Node.js 24, `using` refuses a bound function.
    if (key === Symbol.dispose || key === Symbol.asyncDispose) return () => member.call(value);
    if (!bound.has(member)) bound.set(member, member.bind(value));
    return bound.get(member);
  };
  // The target is empty because a proxy may not replace the members of a frozen target.
  return new Proxy({} as T, {
    get: (_, key) => get(key),
    set: (_, key, member) => Reflect.set(value, key, member),
    has: (_, key) => has(key),
    getPrototypeOf: () => Reflect.getPrototypeOf(value),
    ownKeys: () => [...new Set([...Reflect.ownKeys(value), ...Reflect.ownKeys(defaults)])],
    getOwnPropertyDescriptor: (_, key) =>
      Object.hasOwn(value, key) || Object.hasOwn(defaults, key)
        ? { value: get(key), enumerable: true, configurable: true, writable: true }
        : undefined,
  });
}
