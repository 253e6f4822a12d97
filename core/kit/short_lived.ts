/** Keeps objects that are created very often in V8's young generation. */

/**
 * Returns a copy of an object literal. V8 allocates a literal in the old generation once many of its
 * objects have survived a collection (pretenuring), but it never does that with a copy.
 */
export function shortLived<T extends object>(literal: T): T {
  return { ...literal };
}
