/** Runs benches as a program: reads the options, measures, prints. */
import { loadAverage } from "./machine.ts";
import { type BenchOptions, parseOptions } from "./options.ts";
import { showProgress } from "./progress.ts";
import { documentOf, renderDocument, type Report } from "./report.ts";

/** A bench. Its processes and folders are gone when it resolves. */
export type Bench = (options: BenchOptions) => Promise<Report>;

/** How a benchmark runs without arguments. */
export interface DefaultRun {
  /** How long it takes on two cores, rounded up. */
  readonly takesMinutes: 1 | 2 | 3 | 4 | 5;
  /** Its own defaults. docs/measured.md names the options that differ from them. */
  readonly defaults?: Partial<BenchOptions>;
}

/** Runs benches in turn with the options of the command line. Prints and returns their reports. */
export async function runBenches(
  benches: readonly Bench[],
  { takesMinutes, defaults }: DefaultRun,
): Promise<readonly Report[]> {
  let options: BenchOptions;
  try {
    options = parseOptions(Deno.args, defaults);
  } catch (error) {
    console.error((error as Error).message);
    Deno.exit(2);
  }
  console.error(`With its default options, this takes up to ${takesMinutes} min on two cores.`);
  showProgress();
  const before = loadAverage();
  const reports: Report[] = [];
  for (const bench of benches) reports.push(await bench(options));
  const found = documentOf(reports, { before, after: loadAverage() });
  console.log(options.json ? JSON.stringify(found, null, 2) : renderDocument(found));
  return reports;
}
