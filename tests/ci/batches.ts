/**
 * Divides test files between processes. Loading and optimizing the runtime is up to half of a
 * file's cost, so files of one kind that need the same share of a core run in one process.
 */
import type { SourceFile } from "../lint/tree.ts";
import { isSimulation, isUnitTest } from "./suites.ts";
import { expectedTiming, type Timing, type Timings } from "./timings.ts";

/** The files of one process. */
export interface Batch {
  readonly files: readonly SourceFile[];
  /** The cores that it needs. `Infinity` runs it alone. */
  readonly weight: number;
  /** How long it should take with those cores. */
  readonly seconds: number;
}

/**
 * The bounds of a batch's limit, in seconds. Longer batches save more, but leave cores idle at the
 * end of a run. So the limit shrinks with the work that is left, as in guided self-scheduling.
 */
const limits = {
  unit: { least: 25, most: 60 },
  integration: { least: 60, most: 150 },
  simulation: { least: 60, most: 450 },
};
/** The share of the remaining work of its kind that a batch may take. */
const maxShare = 1 / 3;

type Kind = keyof typeof limits;

/** Marks a file that no other real-time test may run beside, such as one with a fixed port. */
const runsAlone = /^\/\/ Runs alone: /m;

/** The folders whose tests in real time share processes. */
const sharedFolders = /^tests\/(ci|docs|harness|integration|interop|lint|mutation|upgrade)\//;

/** A file that does one of these affects its whole process. */
const needsOwnProcess =
  /Deno\.(env\.(set|delete)|chdir|test\.(before|after)\w+)\(|assertSnapshot|^\/\/ Own process: /m;

/** Below this wall time, in seconds, the CPU time is too coarse for a ratio. */
const minMeasurableSeconds = 1;

/**
 * Returns the cores that a file has used. A share of one is rounded up to at least half, because a
 * busy machine stretches the wall time, and each new record would let more files run at once.
 */
function coresOf({ cpu, wall }: Timing): number {
  if (wall < minMeasurableSeconds) return 1;
  const used = cpu / wall;
  return [0.5, 0.75, 1].find((it) => used <= it) ?? Math.round(used * 2) / 2;
}

function singleBatch(file: SourceFile, timings: Timings): Batch {
  const timing = expectedTiming(timings, file.path);
  // A simulation never waits, and its wall time only shows what ran at a higher priority.
  if (isSimulation(file.path)) return { files: [file], weight: 1, seconds: timing.cpu };
  const weight = runsAlone.test(file.text) ? Infinity : coresOf(timing);
  return { files: [file], weight, seconds: timing.wall };
}

/** The kind of files with which a file can share a process, if any. */
export function kindOf(file: SourceFile): Kind | undefined {
  if (needsOwnProcess.test(file.text)) return undefined;
  if (isSimulation(file.path)) return "simulation";
  if (isUnitTest(file)) return "unit";
  return sharedFolders.test(file.path) ? "integration" : undefined;
}

/** Joins neighbours of one kind and weight. */
function join(singles: readonly Batch[], kind: Kind): Batch[] {
  const { least, most } = limits[kind];
  const batches: Batch[] = [];
  let remainingSeconds = singles.reduce((sum, it) => sum + it.seconds, 0);
  let limitSeconds = 0;
  for (const single of singles) {
    const last = batches.at(-1);
    if (last !== undefined && last.seconds + single.seconds <= limitSeconds) {
      const files = [...last.files, ...single.files];
      batches[batches.length - 1] = { ...last, files, seconds: last.seconds + single.seconds };
    } else {
      batches.push(single);
      limitSeconds = Math.min(most, Math.max(least, remainingSeconds * maxShare));
    }
    remainingSeconds -= single.seconds;
  }
  return batches;
}

/** Puts each file into one batch, after its neighbours. */
export function batchesOf(files: readonly SourceFile[], timings: Timings): Batch[] {
  return [...Map.groupBy(files, kindOf)].flatMap(([kind, ofKind]) => {
    const singles = ofKind.map((it) => singleBatch(it, timings));
    if (kind === undefined) return singles;
    return [...Map.groupBy(singles, (it) => it.weight).values()].flatMap((it) => join(it, kind));
  });
}
