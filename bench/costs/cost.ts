/** What is counted. */

/** The names of the counts, in the order of the table's columns. */
export const countNames = [
  "functions",
  "heap bytes",
  "promises",
  "messages",
  "socket writes",
  "wire bytes",
  "fsyncs",
  "disk bytes",
] as const;

/** A number for each of {@linkcode countNames}. */
export type Counts = Record<typeof countNames[number], number>;

/** The work of one operation. */
export interface Cost {
  readonly counts: Readonly<Counts>;
  /** The function calls by source file, or by package for a library. Deno's own are left out. */
  readonly callsByFile: Readonly<Record<string, number>>;
}

/** Applies a function to each number of a record. */
export function mapNumbers<Key extends string>(
  numbers: Readonly<Record<Key, number>>,
  change: (value: number, key: Key) => number,
): Record<Key, number> {
  const entries = Object.entries<number>(numbers);
  const changed = entries.map(([key, value]) => [key, change(value, key as Key)]);
  return Object.fromEntries(changed);
}
