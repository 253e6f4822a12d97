/**
 * The CPU time of calls, messages, session updates, jobs and runs beside an earlier release.
 *
 *     deno run -A bench/release_rates.ts [--release 9] [--only calls,ownCalls] [--rounds 60] [--json]
 *
 * Each release has three nodes in one process, so the figures do not show a cluster's capacity. The
 * default release is the previous one, and `ownCalls` go to the caller's own node.
 *
 * A figure is the least of many short rounds, because other work on the machine only adds to a
 * round's time. So it leaves out rare work, such as full garbage collections. The rounds are spread
 * over several pairs of processes, since each is compiled differently. The brackets hold the lowest
 * and the highest ratio of a single pair. They are wide on a busy machine: use bench/costs.ts there.
 */
import { pathToFileURL } from "node:url";
import { rootPath, tempFolder } from "../tests/harness/processes.ts";
import { previousRelease, unpackInto } from "../tests/upgrade/releases.ts";
import { makeCluster } from "./lib/cluster.ts";
import type { BenchOptions } from "./lib/options.ts";
import { Program } from "./lib/program.ts";
import { addRows } from "./lib/progress.ts";
import type { Report, Row } from "./lib/report.ts";
import { alternate, rangeOfRatios } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";
import type { RoundOptions } from "./programs/release_rates.ts";

const programPath = "bench/programs/release_rates.ts";
const ids = ["a", "b", "c"];
const inFlight = 128;
const pairs = 3;
const warmUpRounds = 10;
/** How many operations of each kind a round has. They take 50 to 100 ms. */
const roundSizes: Readonly<Record<string, number>> = {
  calls: 8192,
  ownCalls: 16_384,
  messages: 12_288,
  updates: 1024,
  jobs: 768,
  runs: 256,
};

async function start(stack: AsyncDisposableStack, root: string): Promise<Program> {
  const { stateDir } = stack.use(await makeCluster(ids.map((id) => ({ id, type: "sclerotia" }))));
  return stack.use(await Program.start(pathToFileURL(root + programPath), { stateDir, ids }));
}

/** The least times of one kind of operation in one pair of processes, in µs. */
type LeastTimes = { readonly what: string; readonly ours: number; readonly before: number };

async function measurePair(
  earlierRoot: string,
  kinds: readonly string[],
  rounds: number,
): Promise<LeastTimes[]> {
  await using programs = new AsyncDisposableStack();
  const current = await start(programs, rootPath);
  const earlier = await start(programs, earlierRoot);
  const least: LeastTimes[] = [];
  for (const what of kinds) {
    const round: RoundOptions = { what, operations: roundSizes[what], inFlight };
    const sides = {
      ours: () => current.ask<number>("round", round),
      before: () => earlier.ask<number>("round", round),
    };
    await alternate(warmUpRounds, sides);
    const { ours, before } = await alternate(rounds, sides);
    addRows(least, { what, ours: Math.min(...ours), before: Math.min(...before) });
  }
  return least;
}

function rowOf(what: string, least: readonly LeastTimes[]): Row {
  const ofPairs = least.filter((it) => it.what === what);
  const allOurs = ofPairs.map((it) => it.ours);
  const allBefore = ofPairs.map((it) => it.before);
  const ours = Math.min(...allOurs);
  const before = Math.min(...allBefore);
  const ratio = { value: ours / before, ...rangeOfRatios(allOurs, allBefore) };
  return { what, ours, before, ratio };
}

/** Measures both releases in turns. */
export async function benchReleaseRates(
  { rounds, release = previousRelease, only = Object.keys(roundSizes) }: BenchOptions,
): Promise<Report> {
  const unknown = only.find((it) => !Object.hasOwn(roundSizes, it));
  if (unknown !== undefined) {
    throw new Error(`--only: some of ${Object.keys(roundSizes)} expected, not "${unknown}"`);
  }
  await using folder = await tempFolder();
  const earlierRoot = `${folder.path}/`;
  await unpackInto(earlierRoot, release);
  await Deno.copyFile(rootPath + programPath, earlierRoot + programPath);
  const least: LeastTimes[] = [];
  for (let pair = 0; pair < pairs; pair++) {
    least.push(...await measurePair(earlierRoot, only, Math.ceil(rounds / pairs)));
  }
  return {
    bench: "release_rates",
    what: `the least CPU time of one operation, with ${inFlight} in flight`,
    columns: [
      { key: "what", title: "what" },
      { key: "ours", title: "µs" },
      { key: "before", title: `release ${release}: µs` },
      { key: "ratio", title: "ratio" },
    ],
    rows: only.map((what) => rowOf(what, least)),
  };
}

if (import.meta.main) {
  await runBenches([benchReleaseRates], { takesMinutes: 4, defaults: { rounds: 60 } });
}
