/**
 * A variable of the async context, for code that sets one for every call.
 *
 * Deno's context is a record that AsyncLocalStorage copies and extends. It also adds each value to a
 * WeakMap, which takes a tenth of a small call. A property of the record needs no such map.
 */
import { AsyncLocalStorage } from "node:async_hooks";
import { type AsyncContext, currentContext, inContext } from "../kernel/async_context.ts";

/** The part of AsyncLocalStorage that sets and reads a value. */
export interface ContextVariable<T> {
  run<R>(value: T, work: () => R): R;
  getStore(): T | undefined;
}

class ContextProperty<T> implements ContextVariable<T> {
  readonly #key = Symbol();

  run<R>(value: T, work: () => R): R {
    // Once several variables are in use, a literal with a computed key takes six times as long.
    const record: Record<symbol, unknown> = Object.assign({}, currentContext());
    record[this.#key] = value;
    return inContext(record as unknown as AsyncContext, work);
  }

  getStore(): T | undefined {
    return (currentContext() as Record<symbol, T> | undefined)?.[this.#key];
  }
}

/** True if the value of `outer` is still there after `inner` has been set. */
function survives(outer: ContextVariable<boolean>, inner: ContextVariable<boolean>): boolean {
  try {
    return outer.run(true, () => inner.run(false, () => outer.getStore() === true));
  } catch {
    return false;
  }
}

/** Returns a new variable. It is an AsyncLocalStorage if the context is not a plain record. */
export function contextVariable<T>(): ContextVariable<T> {
  const property = new ContextProperty<boolean>();
  const storage = new AsyncLocalStorage<boolean>();
  const isRecord = survives(property, storage) && survives(storage, property);
  return isRecord ? new ContextProperty() : new AsyncLocalStorage();
}
