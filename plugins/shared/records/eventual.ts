/** Work that stays synchronous unless a handler or a schema is asynchronous. */

/** A value that is only a promise if a handler or schema is asynchronous. */
export type Eventual<T> = T | Promise<T>;

/** Work that yields each value which may be a promise, and is resumed once that has resolved. */
export type Steps<T> = Generator<unknown, T, unknown>;

/** Calls `next` with a value, at once unless the value is a promise. */
export function andThen<T, U>(value: Eventual<T>, next: (value: T) => Eventual<U>): Eventual<U> {
  return value instanceof Promise ? value.then(next) : next(value);
}

/** Within {@linkcode Steps}, `yield* settled(value)` stands for `await value`. */
export function* settled<T>(value: Eventual<T>): Steps<T> {
  return (value instanceof Promise ? yield value : value) as T;
}

/** Runs steps to their end. A rejection ends them without running their `catch` blocks. */
export function runSteps<T>(steps: Steps<T>, resumeWith?: unknown): Eventual<T> {
  const step = steps.next(resumeWith);
  return step.done ? step.value : andThen(step.value, (it) => runSteps(steps, it));
}
