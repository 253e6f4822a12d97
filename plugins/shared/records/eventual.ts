/** Parsing that stays synchronous unless its schema is asynchronous, as a table's local `get` needs. */

/** A value that is only a promise if a schema is asynchronous. */
export type Eventual<T> = T | Promise<T>;

/** Calls `next` with a value, at once unless the value is a promise. */
export function andThen<T, U>(value: Eventual<T>, next: (value: T) => Eventual<U>): Eventual<U> {
  return value instanceof Promise ? value.then(next) : next(value);
}
