/** The recorded time of each test file, by which the runner batches and schedules. */
import { dirname } from "node:path/posix";

/** What a file or a process took, in seconds. */
export interface Timing {
  /** With that of its child processes. */
  readonly cpu: number;
  readonly wall: number;
}

/** Timings by the path of the test file. */
export type Timings = ReadonlyMap<string, Timing>;

/** The estimate for a file if nothing near it has a record, in seconds. */
const defaultSeconds = 5;
const recordUrl = new URL("./timings.txt", import.meta.url);
const header = "# CPU seconds, wall seconds, file. `deno task test:all --record` writes this.";

/** Reads the record. */
export function readTimings(): Timings {
  const lines = Deno.readTextFileSync(recordUrl).matchAll(/^([\d.]+) ([\d.]+) (.+)$/gm);
  return new Map(
    lines.map(([, cpu, wall, path]) => [path, { cpu: Number(cpu), wall: Number(wall) }]),
  );
}

/** Adds timings to the record, and removes those of files that are not in `existing`. */
export function recordTimings(measured: Timings, existing: readonly string[]): void {
  const timings = new Map([...readTimings(), ...measured]);
  const lines = existing.toSorted().flatMap((path) => {
    const timing = timings.get(path);
    return timing === undefined ? [] : `${timing.cpu.toFixed(1)} ${timing.wall.toFixed(1)} ${path}`;
  });
  Deno.writeTextFileSync(recordUrl, [header, ...lines, ""].join("\n"));
}

/** Returns the median CPU time of the records in the nearest folder that has any. */
function typicalSecondsNear(timings: Timings, path: string): number {
  for (let folder = dirname(path); folder !== "."; folder = dirname(folder)) {
    const near = [...timings].filter(([other]) => other.startsWith(`${folder}/`));
    const seconds = near.map(([, { cpu }]) => cpu).sort((a, b) => a - b);
    if (seconds.length > 0) return seconds[Math.floor(seconds.length / 2)];
  }
  return defaultSeconds;
}

/**
 * Returns the time that a file is expected to take. A file without a record is assumed to be like
 * its neighbours, and to keep one core busy.
 */
export function expectedTiming(timings: Timings, path: string): Timing {
  const recorded = timings.get(path);
  if (recorded !== undefined) return recorded;
  const seconds = typicalSecondsNear(timings, path);
  return { cpu: seconds, wall: seconds };
}

/** What a test process has printed through cpu_time.ts. */
export interface PrintedTimings {
  /** The time from each mark back to the one before it, by label. */
  readonly marks: Timings;
  /** Absent if the process crashed. */
  readonly total: Timing | undefined;
}

/** Reads the times in the output of a test process. */
export function timingsIn(output: string): PrintedTimings {
  const marks = new Map<string, Timing>();
  let total: Timing | undefined;
  let before: Timing = { cpu: 0, wall: 0 };
  for (const [, label, cpu, wall] of output.matchAll(/^Times after (.+): (\S+) (\S+)$/gm)) {
    const now = { cpu: Number(cpu), wall: Number(wall) };
    if (label === "all") total = now;
    else marks.set(label, { cpu: now.cpu - before.cpu, wall: now.wall - before.wall });
    before = now;
  }
  return { marks, total };
}

/** How many of the slowest files a report names. */
const reportedFiles = 10;

/** Names the files of a run that took the most CPU time, and those that lack a record. */
export function costReport(files: readonly string[], measured: Timings, recorded: Timings): string {
  const cpuOf = (path: string): number => measured.get(path)?.cpu ?? 0;
  const lineOf = (path: string): string => `${cpuOf(path).toFixed(1).padStart(7)} s  ${path}`;
  const slowest = files.toSorted((a, b) => cpuOf(b) - cpuOf(a));
  const lines = ["", "Most CPU time:", ...slowest.slice(0, reportedFiles).map(lineOf)];
  const unrecorded = slowest.filter((it) => !recorded.has(it));
  if (unrecorded.length > 0) {
    lines.push("Not in timings.txt, to which --record adds them:", ...unrecorded.map(lineOf));
  }
  return lines.join("\n");
}
