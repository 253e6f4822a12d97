/** Stands in for an object of asynchronous methods whose code is in a deferred part. */
import { codeOf } from "../../../core/mod.ts";
import type { DeferredPart } from "./deferred_part.ts";

type Method = (...args: unknown[]) => Promise<unknown> & AsyncIterable<unknown>;

/**
 * What each method returns. A watch is an iterator that ends without an error when its plugin stops.
 * A missing or synchronous method fails the type check.
 */
export type MethodKinds<T> = {
  readonly [K in keyof T]-?: NonNullable<T[K]> extends (...args: never[]) => Promise<unknown>
    ? "promise"
    : NonNullable<T[K]> extends (...args: never[]) => AsyncIterable<unknown> ? "iterator" | "watch"
    : never;
};

/**
 * Returns the object that `open` makes, or a stand-in if the part has not started. The stand-in's
 * first call starts the part. Calls keep their order, and their arguments as they were at the call.
 */
export function deferMethods<P, T extends object>(
  part: DeferredPart<P>,
  kinds: MethodKinds<T>,
  open: (part: P) => NoInfer<T>,
): T {
  if (part.current !== undefined && !part.hasWaitingCalls) return open(part.current);
  let target: T | undefined;
  const invoke = (started: P, name: string, args: unknown[]): ReturnType<Method> => {
    target ??= open(started);
    return (target as Record<string, Method>)[name](...args);
  };
  const methodOf = {
    promise: (name: string) => async (...args: unknown[]) => {
      const mustWait = part.current === undefined || part.hasWaitingCalls;
      const kept = mustWait ? copyData(args) : args;
      return await part.use((it) => invoke(it, name, kept));
    },
    iterator: (name: string) =>
      async function* (...args: unknown[]) {
        yield* invoke(await part.get(), name, args);
      },
    watch: (name: string) =>
      async function* (...args: unknown[]) {
        const started = await part.get().catch((error) => {
          if (codeOf(error) !== "closed") throw error;
        });
        if (started !== undefined) yield* invoke(started, name, args);
      },
  };
  const entries = Object.entries<keyof typeof methodOf>(kinds);
  return Object.fromEntries(entries.map(([name, kind]) => [name, methodOf[kind](name)])) as T;
}

/** Copies plain data deeply. Functions, accessors and instances of other classes are shared. */
export function copyData<T>(value: T, copies: Map<unknown, unknown> = new Map()): T {
  if (typeof value !== "object" || value === null) return value;
  if (copies.has(value)) return copies.get(value) as T;
  if (value instanceof Uint8Array) return Uint8Array.prototype.slice.call(value) as T;
  if (value instanceof Date || ArrayBuffer.isView(value)) return structuredClone(value);
  const copy = emptyLike(value);
  if (copy === undefined) return value;
  copies.set(value, copy);
  if (value instanceof Map && copy instanceof Map) {
    for (const [key, item] of value) copy.set(copyData(key, copies), copyData(item, copies));
  } else if (value instanceof Set && copy instanceof Set) {
    for (const item of value) copy.add(copyData(item, copies));
  }
  const properties: PropertyDescriptorMap = Object.getOwnPropertyDescriptors(value);
  for (const property of Object.values(properties)) {
    if ("value" in property) property.value = copyData(property.value, copies);
  }
  return Object.defineProperties(copy, properties) as T;
}

function emptyLike(value: object): object | undefined {
  const prototype = Object.getPrototypeOf(value);
  if (prototype === Object.prototype || prototype === null) return Object.create(prototype);
  if (prototype === Array.prototype) return [];
  if (prototype === Map.prototype) return new Map();
  return prototype === Set.prototype ? new Set() : undefined;
}
