/**
 * Rounds: the sides of a comparison take turns, so that whatever else the
 * machine does meets both. A figure is the median of its rounds, and a ratio is
 * that of two such figures, so that a reader can check it. Its range shows the noise.
 */

/** The middle of some numbers; of an even count, the mean of the two in the middle. NaN of none. */
export function median(values: readonly number[]): number {
  const sorted = [...values].sort((a, b) => a - b);
  const half = sorted.length >> 1;
  return sorted.length % 2 === 1 ? sorted[half] : (sorted[half - 1] + sorted[half]) / 2;
}

/** The smallest value that a share of all do not exceed. NaN of none. */
export function quantile(values: readonly number[], share: number): number {
  const sorted = [...values].sort((a, b) => a - b);
  return sorted[Math.max(0, Math.ceil(sorted.length * share) - 1)] ?? NaN;
}

/** A ratio, with the range of the ratios of single rounds. */
export interface Ratio {
  readonly value: number;
  readonly least: number;
  readonly most: number;
}

/** Returns the range of two series' ratios, round by round. */
export function rangeOfRatios(
  ours: readonly number[],
  theirs: readonly number[],
): Pick<Ratio, "least" | "most"> {
  // A series with fewer rounds, such as one of a slow peer, is repeated.
  const ratios = ours.map((it, round) => it / theirs[round % theirs.length]);
  return { least: Math.min(...ratios), most: Math.max(...ratios) };
}

/** The median of one series divided by that of another: the ratio of the two printed figures. */
export function ratioOfMedians(ours: readonly number[], theirs: readonly number[]): Ratio {
  return { value: median(ours) / median(theirs), ...rangeOfRatios(ours, theirs) };
}

/**
 * Returns the order of the sides in a round. A side may suffer from the flushes and collections of the
 * one before it, so each follows each other equally often, as in a Williams design.
 */
export function orderOfRound(round: number, sides: number): number[] {
  const order = Array.from({ length: sides }, (_, turn) => {
    const offset = turn % 2 === 1 ? (turn + 1) / 2 : sides - turn / 2;
    return (round + offset) % sides;
  });
  const isMirrored = sides % 2 === 1 && Math.floor(round / sides) % 2 === 1;
  return isMirrored ? order.reverse() : order;
}

/** Runs every side once a round, in changing order. */
export async function alternate<K extends string, T>(
  rounds: number,
  sides: Readonly<Record<K, () => Promise<T>>>,
): Promise<Record<K, T[]>> {
  const names = Object.keys(sides) as K[];
  const results = {} as Record<K, T[]>;
  for (const name of names) results[name] = [];
  for (let round = 0; round < rounds; round++) {
    for (const side of orderOfRound(round, names.length)) {
      const name = names[side];
      results[name].push(await sides[name]());
    }
  }
  return results;
}
