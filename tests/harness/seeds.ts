/** Selects the seeds of a simulation from the arguments `-- --seeds N --from FIRST` of `deno test`. */
import { parseArgs } from "node:util";

const { values: given } = parseArgs({
  args: Deno.args,
  strict: false,
  options: { seeds: { type: "string" }, from: { type: "string" } },
});

/** The default of `--seeds`. */
const defaultSeeds = 3;

/** Whether `--seeds` was passed, which asks for a thorough run. */
export const areSeedsGiven: boolean = given.seeds !== undefined;

/** The seeds to run. `--seeds 10` gives `declared` of them, and other numbers are in proportion. */
export function seedsFor(declared: number): number[] {
  const length = Math.ceil(Number(given.seeds ?? defaultSeeds) * declared / 10);
  return Array.from({ length }, (_, at) => Number(given.from ?? 1) + at);
}

/** Whether this is CI, which runs a sample of the cases of slow simulations. */
export function isSample(): boolean {
  return Deno.env.get("MYCNET_TEST_SAMPLE") === "1";
}

/** Returns the cases of a slow simulation: in CI the second, the fourth and so on, otherwise all. */
export function sampled<T>(cases: readonly T[]): readonly T[] {
  return isSample() ? cases.filter((_, at) => at % 2 === 1) : cases;
}

/** Returns every pair of two lists. In CI it returns the fewest pairs that have every value. */
export function sampledPairs<A, B>(first: readonly A[], second: readonly B[]): [A, B][] {
  if (!isSample()) return first.flatMap((a) => second.map((b): [A, B] => [a, b]));
  const length = Math.max(first.length, second.length);
  return Array.from({ length }, (_, at) => [first[at % first.length], second[at % second.length]]);
}
