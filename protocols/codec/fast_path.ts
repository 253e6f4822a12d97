/** What the encoder and the fast path of decoding share. */

/** Signals that the slow path is needed. It is shared, since capturing a stack is expensive. */
export const needsSlowPath: Error = new Error("not plain, or not well-formed");

/** The limits of nesting, which the library's decoder has too. */
export interface FastPathLimits {
  /** The maximum depth of containers. It starts again inside a Map or a Set. */
  readonly maxDepth: number;
  /** Runs the work on the contents of a Map or a Set. Throws if those are nested too deeply. */
  nest<T>(work: () => T): T;
}
