/**
 * Calls, messages, session updates, jobs and runs beside the previous release, to show a regression.
 *
 *     deno run -A bench/release_rates.ts [--seconds 1.5] [--rounds 6] [--json]
 *
 * Each release has three nodes in one process, so the rates show CPU time, not a cluster's capacity.
 * The rounds are spread over several pairs of processes, since each is compiled differently.
 * Rates can vary twofold between rounds, so the default shows only a large regression. Use
 * `--rounds 45`, which takes 15 minutes, for a smaller one.
 */
import { pathToFileURL } from "node:url";
import { rootPath, tempFolder } from "../tests/harness/processes.ts";
import { previousRelease, unpackInto } from "../tests/upgrade/releases.ts";
import { makeCluster } from "./lib/cluster.ts";
import type { Round } from "./lib/load.ts";
import type { BenchOptions } from "./lib/options.ts";
import { Program } from "./lib/program.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";

type Row = Report["rows"][number];

const programPath = "bench/programs/release_rates.ts";
const ids = ["a", "b", "c"];
const inFlight = 128;
const pairs = 3;
const allKinds = ["calls", "messages", "updates", "jobs", "runs"];

async function start(stack: AsyncDisposableStack, root: string): Promise<Program> {
  const { stateDir } = stack.use(await makeCluster(ids.map((id) => ({ id, type: "sclerotia" }))));
  return stack.use(await Program.start(pathToFileURL(root + programPath), { stateDir, ids }));
}

async function compare(
  what: string,
  previousRoot: string,
  { seconds, rounds }: BenchOptions,
): Promise<Row> {
  const rateOf = (program: Program) => async () =>
    (await program.ask<Round>("load", { what, inFlight, ms: 1000 * seconds })).perSecond;
  const ours: number[] = [];
  const before: number[] = [];
  for (let pair = 0; pair < pairs; pair++) {
    await using programs = new AsyncDisposableStack();
    const current = await start(programs, rootPath);
    const previous = await start(programs, previousRoot);
    const sides = { ours: rateOf(current), before: rateOf(previous) };
    await alternate(2, sides); // Warms up both.
    const rates = await alternate(Math.ceil(rounds / pairs), sides);
    ours.push(...rates.ours);
    before.push(...rates.before);
  }
  return { what, ours: median(ours), before: median(before), times: ratioOfMedians(ours, before) };
}

/** Measures both releases in turns. */
export async function benchReleaseRates(
  options: BenchOptions,
  kinds: readonly string[] = allKinds,
): Promise<Report> {
  await using stack = new AsyncDisposableStack();
  const previousRoot = `${stack.use(await tempFolder()).path}/`;
  await unpackInto(previousRoot, previousRelease);
  await Deno.copyFile(rootPath + programPath, previousRoot + programPath);
  const rows: Row[] = [];
  for (const what of kinds) addRows(rows, await compare(what, previousRoot, options));
  return {
    bench: "release_rates",
    what: `operations per second with ${inFlight} in flight, beside release ${previousRelease}`,
    columns: ["what", "ours", "before", "times"].map((key) => ({ key, title: key })),
    rows,
  };
}

if (import.meta.main) {
  await runBenches([benchReleaseRates], { takesMinutes: 5, defaults: { seconds: 1.5, rounds: 6 } });
}
