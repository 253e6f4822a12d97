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

/** Longer batches save more, but leave cores idle at the end of a run. */
const maxSeconds = { unit: 25, integration: 60, simulation: 90 };

/** Marks a file that no other real-time test may run beside, such as one with a fixed port. */
const runsAlone = /^\/\/ Runs alone: /m;

/** A file that does one of these affects its whole process. */
const needsOwnProcess =
  /Deno\.(env\.(set|delete)|chdir|test\.(before|after)\w+)\(|assertSnapshot|^\/\/ Own process: /m;

/** Below this wall time, in seconds, the CPU time is too coarse for a ratio. */
const minMeasurableSeconds = 1;

/**
 * Returns the cores that a file has used. A share of one is rounded up, because a busy machine
 * stretches the wall time, and each new record would otherwise let more files run at once.
 */
function coresOf({ cpu, wall }: Timing): number {
  if (wall < minMeasurableSeconds) return 1;
  const used = cpu / wall;
  return [0.25, 0.5, 0.75, 1].find((it) => used <= it) ?? Math.round(used * 2) / 2;
}

function singleBatch(file: SourceFile, timings: Timings): Batch {
  const timing = expectedTiming(timings, file.path);
  // A simulation never waits, and its wall time only shows what ran at a higher priority.
  if (isSimulation(file.path)) return { files: [file], weight: 1, seconds: timing.cpu };
  const weight = runsAlone.test(file.text) ? Infinity : coresOf(timing);
  return { files: [file], weight, seconds: timing.wall };
}

/** The kind of files with which a file can share a process, if any. */
function kindOf(file: SourceFile): keyof typeof maxSeconds | undefined {
  if (needsOwnProcess.test(file.text)) return undefined;
  if (isSimulation(file.path)) return "simulation";
  if (isUnitTest(file)) return "unit";
  return file.path.startsWith("tests/integration/") ? "integration" : undefined;
}

/** Puts each file into one batch, after its neighbours. */
export function batchesOf(files: readonly SourceFile[], timings: Timings): Batch[] {
  const closed: Batch[] = [];
  const open = new Map<string, Batch>();
  for (const file of files) {
    const single = singleBatch(file, timings);
    const kind = kindOf(file);
    if (kind === undefined) {
      closed.push(single);
      continue;
    }
    const group = `${kind} ${single.weight}`;
    const batch = open.get(group);
    const seconds = (batch?.seconds ?? 0) + single.seconds;
    if (batch !== undefined && seconds <= maxSeconds[kind]) {
      open.set(group, { ...batch, files: [...batch.files, file], seconds });
      continue;
    }
    if (batch !== undefined) closed.push(batch);
    open.set(group, single);
  }
  return [...closed, ...open.values()];
}
