/**
 * `deno task test` and `deno task test:all`.
 *
 * Tests run in several processes at a time. `deno test --parallel` would use threads, which share
 * environment variables, file locks and signal handlers. The recorded times of the files decide
 * how many run at once. Simulations fill the idle time at low priority.
 *
 * - `--all` adds the slow set.
 * - `--install` first installs the programs that those need. See install.sh.
 * - `--record` updates timings.txt for the files that pass.
 * - `--skip-extended` leaves out the tests that CI does not run, and samples slow simulations.
 * - `--skip-quick` leaves out the quick set.
 * - `--skip=<path>` leaves out the test files whose path starts so.
 * - Other arguments select test files by the start of their path.
 * - `MYCNET_PROPERTY_SEED` is the seed of property tests, or `random`. Default 1.
 * - `DENO_JOBS` sets how many cores to use.
 */
import { existsSync } from "node:fs";
import { parseArgs } from "node:util";
import { readTree, root, type SourceFile } from "../lint/tree.ts";
import { type Batch, batchesOf } from "./batches.ts";
import { runBounded } from "./bounded_process.ts";
import { runWeighted, type Weighted } from "./schedule.ts";
import { resultOf, type TestCounts, warningsIn } from "./steps.ts";
import { extendedTests, isSimulation, simulationFlags, testSets } from "./suites.ts";
import { costReport, readTimings, recordTimings, type Timing, timingsIn } from "./timings.ts";
import { environmentWithTools, installTools } from "./tools.ts";

/** One `deno test` process. */
interface Job extends Weighted {
  readonly name: string;
  readonly args: readonly string[];
  readonly lowPriority?: boolean;
}

/** The times of what has passed in this run, by the name of its file or job. */
const measured = new Map<string, Timing>();

/** Resolves when only jobs of low priority are left. */
const normalJobsEnded = Promise.withResolvers<void>();

const secondsSince = (start: number) => ((performance.now() - start) / 1000).toFixed(1);

/** Returns the minutes after which a job is assumed to hang, and is killed. */
function timeoutMinutesOf({ seconds, lowPriority }: Job): number {
  const recordedMinutes = Math.ceil(seconds / 60);
  return Math.max(lowPriority ? 60 : 15, 4 * recordedMinutes);
}

/** Runs a job and prints one line, after the job's output if a test failed, was skipped or warned. */
async function run(job: Job, slot: number): Promise<TestCounts> {
  const { name, args, lowPriority } = job;
  const start = performance.now();
  const deno = [Deno.execPath(), "test", "--allow-all", "--preload=./tests/ci/cpu_time.ts"];
  const command = lowPriority ? ["nice", "-n", "15", ...deno, simulationFlags] : deno;
  const { success, output } = await runBounded([...command, ...args], {
    cwd: root,
    env: {
      ...env,
      NO_COLOR: "1",
      DENO_NO_UPDATE_CHECK: "1",
      MYCNET_TEST_SAMPLE: options["skip-extended"] ? "1" : "",
      MYCNET_TEST_SHARED: sharedFolder,
      MYCNET_TEST_WORKER: `${slot}`, // Selects the ports of tests/harness/ports.ts.
    },
    timeoutMinutes: timeoutMinutesOf(job),
    // A job of low priority may get almost no CPU time while the others run.
    timeoutStart: lowPriority ? normalJobsEnded.promise : undefined,
  });
  const counts = resultOf(output, success);
  if (counts.failed + counts.ignored + warningsIn(output).length > 0) console.log(output);
  const status = counts.failed === 0 ? "ok    " : "FAILED";
  const { marks, total } = timingsIn(output);
  if (counts.failed + counts.ignored === 0 && total !== undefined) {
    for (const [path, timing] of marks) measured.set(path, timing);
    measured.set(name, total);
  }
  const cpu = total === undefined ? "" : `, ${total.cpu.toFixed(1)} s CPU`;
  const passed = Math.max(0, counts.passed - marks.size); // A mark is no test.
  console.log(`${status} ${name} (${passed} passed, ${secondsSince(start)} s${cpu})`);
  return { ...counts, passed };
}

const { values: options, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    "all": { type: "boolean" },
    "install": { type: "boolean" },
    "record": { type: "boolean" },
    "skip": { type: "string", multiple: true, default: [] },
    "skip-extended": { type: "boolean" },
    "skip-quick": { type: "boolean" },
  },
});
const prefixes = positionals.map((it) => it.replace(/^\.\//, ""));
if (options.install && !await installTools(!options["skip-extended"])) Deno.exit(1);
const env = environmentWithTools();
const tree = readTree();
const { quick, slow } = testSets(tree);
const skipped = [...options.skip, ...options["skip-extended"] ? extendedTests : []];
const files = [...options.all ? slow : [], ...options["skip-quick"] ? [] : quick]
  .filter((path) => prefixes.length === 0 || prefixes.some((it) => path.startsWith(it)))
  .filter((path) => !skipped.some((it) => path.startsWith(it)));
if (files.length === 0) {
  console.error("No test file matches. `deno task test:all <path>` selects from all test files.");
  Deno.exit(2);
}
/** For what several test files need and is costly to make, such as an unpacked release. */
const sharedFolder = Deno.makeTempDirSync({ prefix: "mycnet-test-" });

/**
 * Writes a module that imports the files, since `deno test` would load the runtime for each. They
 * load one after another, since a file may simulate at its top level, which replaces globals.
 */
function combine(batch: readonly SourceFile[]): string {
  const path = Deno.makeTempFileSync({ dir: sharedFolder, suffix: "_test.ts" });
  const specifierOf = (file: string): string => JSON.stringify(new URL(file, root).href);
  const lines = [
    `import { addMark } from ${specifierOf("tests/ci/cpu_time.ts")};`,
    'addMark("loading");',
    ...batch.flatMap((it) => [
      `await import(${specifierOf(it.path)});`,
      `addMark(${JSON.stringify(it.path)});`,
    ]),
  ];
  Deno.writeTextFileSync(path, lines.join("\n"));
  return path;
}

function jobOf({ files, weight, seconds }: Batch): Job {
  const [first, ...others] = files;
  const flags = ["--no-check"];
  if (files.some(({ text }) => text.includes('"fast-check"'))) {
    flags.push("--preload=./tests/ci/property_seed.ts");
  }
  return {
    name: others.length === 0 ? first.path : `${first.path} and ${others.length} more`,
    args: [...flags, others.length === 0 ? first.path : combine(files)],
    weight,
    seconds,
    lowPriority: isSimulation(first.path),
  };
}

const recorded = readTimings();
const jobs = batchesOf(tree.filter(({ path }) => files.includes(path)), recorded).map(jobOf);

const start = performance.now();
const total = { passed: 0, failed: 0, ignored: 0 };
const failures: string[] = [];

async function runAndCount(job: Job, slot: number): Promise<void> {
  const { passed, failed, ignored } = await run(job, slot);
  total.passed += passed;
  total.failed += failed;
  total.ignored += ignored;
  if (failed > 0) failures.push(job.name);
}

// Downloads and transpiles once. A file that does not load is reported by its own job.
const cacheArgs = ["test", "--allow-all", "--no-run", "--no-check", "--quiet", ...files];
await new Deno.Command(Deno.execPath(), { args: cacheArgs, cwd: root }).spawn().status;

/** The state folder of a node without `stateDir`. Once it exists, all such nodes share its lock. */
const defaultStateDir = new URL(".mycnet", root);
const hadDefaultStateDir = existsSync(defaultStateDir);

const cores = Number(Deno.env.get("DENO_JOBS")) || navigator.hardwareConcurrency;
await Promise.all([
  runWeighted(jobs.filter((it) => !it.lowPriority), cores, runAndCount)
    .then(normalJobsEnded.resolve),
  runWeighted(jobs.filter((it) => it.lowPriority), cores, runAndCount), // These open no port.
]);

Deno.removeSync(sharedFolder, { recursive: true });
if (options.record) recordTimings(measured, [...quick, ...slow]);
console.log(costReport(files, measured, recorded));
for (const name of failures) console.log(`Failed: ${name}`);
if (!hadDefaultStateDir && existsSync(defaultStateDir)) {
  console.log(
    "Failed: a test created .mycnet in the checkout. Give its node a temporary stateDir.",
  );
  total.failed++;
}
console.log(
  `\n${total.failed === 0 ? "ok" : "FAILED"} | ${total.passed} passed | ${total.failed} failed | ` +
    `${total.ignored} ignored (${secondsSince(start)} s)`,
);
Deno.exit(total.failed === 0 ? 0 : 1);
