/** Compares measured costs with the saved ones. */
import { type Cost, mapNumbers } from "./cost.ts";
import type { CostRow } from "./rows.ts";

/** The content of saved.json: costs by the names of their rows. */
export type SavedCosts = Readonly<Record<string, Cost | undefined>>;

/** The outcome of a comparison. */
export interface Verdict {
  readonly hasPassed: boolean;
  /** What has changed and what to do about it, for people. */
  readonly lines: readonly string[];
}

type Row = Pick<CostRow, "name" | "isChecked">;

/** The share by which the function calls of a checked row may differ from the saved ones. */
const tolerance = 0.05;
/** A row that keeps less than this share of its calls may no longer be counted properly. */
const minShare = 0.5;
/** A file with less than this share of a row's calls is not saved, and a smaller gain is not named. */
const minFileShare = 0.005;
/** The most files that are named for one rise. */
const maxNamedFiles = 5;
const howToSave = 'run "deno task costs --save", and commit bench/costs/saved.json';

/** Fails if a checked row has no saved counts, more function calls, or less than half of them. */
export function compareCosts(costs: ReadonlyMap<Row, Cost>, saved: SavedCosts): Verdict {
  const failures: string[] = [];
  const falls: string[] = [];
  for (const [{ name, isChecked }, cost] of costs) {
    if (!isChecked) continue;
    const before = saved[name];
    if (before === undefined) {
      failures.push(`${name}: no counts are saved`);
      continue;
    }
    const ratio = cost.counts.functions / before.counts.functions;
    const change = `from ${Math.round(before.counts.functions)} ` +
      `to ${Math.round(cost.counts.functions)}, by ${Math.round(100 * Math.abs(ratio - 1))}%`;
    if (ratio > 1 + tolerance) {
      failures.push(`${name}: function calls rose ${change}`, ...largestGains(cost, before));
    } else if (ratio < minShare) {
      failures.push(`${name}: function calls fell ${change}; check that they are still counted`);
    } else if (ratio < 1 - tolerance) {
      falls.push(`${name}: function calls fell ${change}`);
    }
  }
  if (failures.length > 0) {
    const advice = `If this change is intended, ${howToSave} with the reason.`;
    return { hasPassed: false, lines: [...falls, ...failures, advice] };
  }
  if (falls.length > 0) {
    return { hasPassed: true, lines: [...falls, `To keep the gain, ${howToSave}.`] };
  }
  return { hasPassed: true, lines: [`No checked row has risen by more than ${100 * tolerance}%.`] };
}

/** Returns a line for each of the files that have gained the most calls. */
function largestGains(cost: Cost, before: Cost): string[] {
  return Object.entries(cost.callsByFile)
    .map(([file, calls]) => ({ file, gain: Math.round(calls) - (before.callsByFile[file] ?? 0) }))
    .filter(({ gain }) => gain > minFileShare * before.counts.functions)
    .sort((a, b) => b.gain - a.gain)
    .slice(0, maxNamedFiles)
    .map(({ file, gain }) => `    ${gain} more in ${file}`);
}

/** Rounds and sorts a cost, so that its file changes little. Only a checked row keeps its files. */
export function savedFormOf({ isChecked }: Row, { counts, callsByFile }: Cost): Cost {
  const files = Object.entries(isChecked ? mapNumbers(callsByFile, Math.round) : {})
    .filter(([, calls]) => calls > minFileShare * counts.functions)
    .sort(([a], [b]) => a < b ? -1 : 1);
  return {
    counts: mapNumbers(counts, (it) => Number(it.toPrecision(3))),
    callsByFile: Object.fromEntries(files),
  };
}
