/** Reads a long range of rows in bounded steps, each of which says where the next one resumes. */
import type { LiveRow, RowRange } from "../rows/row_order.ts";

/** A step ends with the row that reaches either limit, so it always makes progress. */
export interface StepLimits {
  readonly rows: number;
  readonly bytes: number;
}

/** A term, which has the latest rows, or its copy, which has the committed ones. */
export interface RowSource {
  scan(range: RowRange): Iterable<LiveRow>;
}

/** The limits of a step that only deletes what it reads. */
export const deletionLimits: StepLimits = { rows: 1024, bytes: 4 * 1024 * 1024 };

/** Reads the first rows of a range. `next` is the key after which more may follow. */
export function readStep(
  source: RowSource,
  range: RowRange,
  limits: StepLimits,
): { rows: LiveRow[]; next: string | undefined } {
  const found = source.scan(range);
  const { items, last } = takeStep(found, limits, (it) => it.value.length);
  return { rows: items, next: last?.key };
}

/**
 * Like {@linkcode readStep}, for items derived from rows. `last` is set if more may follow.
 * @param bytesOf is called once for each item that is taken, in order.
 */
export function takeStep<Item>(
  source: Iterable<Item>,
  limits: StepLimits,
  bytesOf: (item: Item) => number,
): { items: Item[]; last: Item | undefined } {
  const items: Item[] = [];
  let bytes = 0;
  for (const item of source) {
    items.push(item);
    bytes += bytesOf(item);
    if (items.length >= limits.rows || bytes >= limits.bytes) return { items, last: item };
  }
  return { items, last: undefined };
}

/** Yields the steps of a range while `isWanted`, and pauses between them. */
export async function* scanInSteps(
  term: RowSource & { pause(): Promise<void> },
  { after, before }: RowRange,
  limits: StepLimits,
  isWanted: () => boolean = () => true,
): AsyncGenerator<LiveRow[]> {
  while (isWanted()) {
    const { rows, next } = readStep(term, { after, before }, limits);
    if (rows.length > 0) yield rows;
    if (next === undefined) return;
    after = next;
    await term.pause();
  }
}
