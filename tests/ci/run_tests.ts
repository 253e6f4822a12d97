/**
 * `deno task test` and `deno task test:all`.
 *
 * Each test file runs in its own process, several at a time. `deno test --parallel` would run them
 * as threads, which share environment variables, file locks and signal handlers.
 *
 * - `--all` adds the slow set and the examples in the documentation.
 * - `--skip-quick` leaves out the quick set.
 * - Other arguments select test files by the start of their path.
 * - `MYCNET_PROPERTY_SEED` is the seed of property tests, or `random`. Default 1.
 * - `DENO_JOBS` sets how many files run at a time, up to 16.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { parseArgs } from "node:util";
import { readTree, root } from "../lint/tree.ts";
import { longTests, serialTests, testSets } from "./suites.ts";
import { resultOf, type TestCounts, warningsIn } from "./steps.ts";

/** One `deno test` process. */
interface Job {
  readonly name: string;
  readonly args: readonly string[];
}

/** A process that runs longer than this is assumed to hang, and is killed. */
const timeoutsMs = { quick: 5 * 60_000, slow: 20 * 60_000 };

const secondsSince = (start: number) => ((performance.now() - start) / 1000).toFixed(1);

/** Runs a job and prints one line, after the job's output if a test failed, was skipped or warned. */
async function run({ name, args }: Job, worker: number): Promise<TestCounts> {
  const start = performance.now();
  const child = spawn(Deno.execPath(), ["test", "--allow-all", ...args], {
    cwd: root,
    env: {
      ...Deno.env.toObject(),
      NO_COLOR: "1",
      DENO_NO_UPDATE_CHECK: "1",
      MYCNET_TEST_WORKER: `${worker}`, // Selects the ports of tests/harness/ports.ts.
    },
    stdio: ["ignore", "pipe", "pipe"],
  });
  let output = "";
  const streams = [child.stdout, child.stderr];
  for (const stream of streams) stream.setEncoding("utf8").on("data", (text) => output += text);
  const timeoutMs = quick.includes(name) ? timeoutsMs.quick : timeoutsMs.slow;
  const timer = setTimeout(() => {
    output += `\nKilled: ${name} did not finish in ${timeoutMs / 60_000} minutes.\n`;
    child.kill("SIGKILL");
    for (const stream of streams) stream.destroy(); // Its own children may hold the pipes open.
  }, timeoutMs);
  const [code] = await once(child, "close");
  clearTimeout(timer);
  const counts = resultOf(output, code === 0);
  if (counts.failed + counts.ignored + warningsIn(output).length > 0) console.log(output);
  const status = counts.failed === 0 ? "ok    " : "FAILED";
  console.log(`${status} ${name} (${counts.passed} passed, ${secondsSince(start)} s)`);
  return counts;
}

const { values: options, positionals: prefixes } = parseArgs({
  allowPositionals: true,
  options: { "all": { type: "boolean" }, "skip-quick": { type: "boolean" } },
});
const { quick, slow } = testSets(readTree());
const files = [...options.all ? slow : [], ...options["skip-quick"] ? [] : quick]
  .filter((path) => prefixes.length === 0 || prefixes.some((it) => path.startsWith(it)))
  .sort((a, b) => Number(longTests.includes(b)) - Number(longTests.includes(a)));
if (files.length === 0) {
  console.error("No test file matches. `deno task test:all <path>` selects from all test files.");
  Deno.exit(2);
}
const jobs: Job[] = files.map((path) => {
  const hasProperties = Deno.readTextFileSync(new URL(path, root)).includes('"fast-check"');
  const preload = hasProperties ? ["--preload=./tests/ci/property_seed.ts"] : [];
  return { name: path, args: ["--no-check", ...preload, path] };
});
if (options.all && prefixes.length === 0) {
  const ignored = ["dist", "client/dist", ...quick, ...slow].join(",");
  jobs.unshift({ name: "documentation examples", args: ["--doc", `--ignore=${ignored}`] });
}

const start = performance.now();
const total = { passed: 0, failed: 0, ignored: 0 };
const failures: string[] = [];

/** Takes jobs from a queue, which other workers may share, until it is empty. */
async function work(queue: Job[], worker: number): Promise<void> {
  for (let job; (job = queue.shift()) !== undefined;) {
    const { passed, failed, ignored } = await run(job, worker);
    total.passed += passed;
    total.failed += failed;
    total.ignored += ignored;
    if (failed > 0) failures.push(job.name);
  }
}

// Downloads and transpiles once. A file that does not load is reported by its own job.
const cacheArgs = ["test", "--no-run", "--no-check", "--quiet", ...files];
await new Deno.Command(Deno.execPath(), { args: cacheArgs, cwd: root }).spawn().status;

// Two for each core, since many tests wait for timers and sockets.
const wanted = Number(Deno.env.get("DENO_JOBS")) || 2 * navigator.hardwareConcurrency;
const workers = Math.min(wanted, 16);
const parallel = jobs.filter(({ name }) => !serialTests.includes(name));
await Promise.all(Array.from({ length: workers }, (_, worker) => work(parallel, worker)));
await work(jobs.filter(({ name }) => serialTests.includes(name)), 0);

for (const name of failures) console.log(`Failed: ${name}`);
console.log(
  `\n${total.failed === 0 ? "ok" : "FAILED"} | ${total.passed} passed | ${total.failed} failed | ` +
    `${total.ignored} ignored (${secondsSince(start)} s)`,
);
Deno.exit(total.failed === 0 ? 0 : 1);
