/** `deno task mutate`: measures the tests by mutation. README.md describes the arguments. */
import { dirname } from "node:path/posix";
import { parseArgs } from "node:util";
import { Random } from "../../simulator/random.ts";
import { kindOf } from "../ci/batches.ts";
import { extendedTests, isSimulation, isTestFile, isUnitTest } from "../ci/suites.ts";
import { expectedTiming, readTimings } from "../ci/timings.ts";
import { readTree, type SourceFile } from "../lint/tree.ts";
import { whyHarmless } from "./harmless.ts";
import { describe, type Mutant, mutantsOf } from "./mutants.ts";
import { Sandbox } from "./sandbox.ts";
import { isInScope } from "./scope.ts";
import { Search } from "./search.ts";

/** Each repeated test loads its whole batch, so batches are short. In recorded CPU seconds. */
const batchSeconds = 40;
const batchFiles = 12;

const usage = "Usage: deno task mutate [--count 100] [--seed 1] [--at <path>[:<line>]] " +
  "[--unreached] [<test path> ...]";

function exitWith(message: string): never {
  console.error(message);
  Deno.exit(2);
}

function parseArguments() {
  try {
    return parseArgs({
      allowPositionals: true,
      options: {
        count: { type: "string", default: "100" },
        seed: { type: "string", default: "1" },
        at: { type: "string", multiple: true },
        unreached: { type: "boolean" },
      },
    });
  } catch {
    exitWith(usage);
  }
}

const { values: options, positionals: testPrefixes } = parseArguments();

function integerOption(name: "count" | "seed"): number {
  if (/^[1-9]\d*$/.test(options[name])) return Number(options[name]);
  exitWith(`--${name}: must be a positive integer, got "${options[name]}"`);
}

/** `place` is the start of a path, or `<path>:<line>`. */
function isAt({ path, line }: Mutant, place: string): boolean {
  return place === `${path}:${line}` || path.startsWith(place);
}

/** Returns the mutants in scope that `--at` selects. */
function candidatesIn(files: readonly SourceFile[]): Mutant[] {
  const mutants = files.filter(isInScope).flatMap(mutantsOf);
  const places = options.at ?? [""];
  const unknown = places.find((place) => !mutants.some((it) => isAt(it, place)));
  if (unknown !== undefined) {
    exitWith(
      `--at: no mutant is at "${unknown}". Name a file that tests/mutation/scope.ts includes, ` +
        "or a line of one where a statement or a condition starts.",
    );
  }
  return mutants.filter((it) => places.some((place) => isAt(it, place)));
}

function drawSample(candidates: readonly Mutant[]): Set<Mutant> {
  const left = [...candidates];
  const random = new Random(integerOption("seed"));
  const length = Math.min(candidates.length, integerOption("count"));
  return new Set(Array.from({ length }, () => left.splice(random.below(left.length), 1)[0]));
}

/** By default the unit tests and simulations that CI runs, since their results do not vary. */
function isSelected(file: SourceFile): boolean {
  if (!isTestFile(file.path) || extendedTests.includes(file.path)) return false;
  if (testPrefixes.length > 0) return testPrefixes.some((it) => file.path.startsWith(it));
  return isUnitTest(file) || isSimulation(file.path);
}

/** The protocols' own tests come first, and then the short files, where a search costs least. */
function batchesOf(files: readonly SourceFile[]): string[][] {
  const timings = readTimings();
  const secondsOf = ({ path }: SourceFile): number => expectedTiming(timings, path).cpu;
  const stageOf = ({ path }: SourceFile): number => {
    if (path.startsWith("protocols/")) return 0;
    return path.startsWith("tests/") ? 2 : 1;
  };
  const sorted = files.toSorted((a, b) => stageOf(a) - stageOf(b) || secondsOf(a) - secondsOf(b));
  const canJoin = (batch: readonly SourceFile[], file: SourceFile): boolean => {
    if (kindOf(file) === undefined || kindOf(file) !== kindOf(batch[0])) return false;
    const seconds = batch.reduce((sum, it) => sum + secondsOf(it), secondsOf(file));
    return batch.length < batchFiles && seconds <= batchSeconds;
  };
  const batches: SourceFile[][] = [];
  for (const file of sorted) {
    const last = batches.at(-1);
    if (last !== undefined && canJoin(last, file)) last.push(file);
    else batches.push([file]);
  }
  return batches.map((batch) => batch.map((it) => it.path));
}

const tree = readTree();
const candidates = candidatesIn(tree);
const drawn = drawSample(candidates);
// Instrumented code is slower, so the other mutants are planted only to see whether they are reached.
const mutants = options.unreached ? candidates : candidates.filter((it) => drawn.has(it));
const sample = [...mutants.keys()].filter((it) => drawn.has(mutants[it]));
const tests = tree.filter(isSelected);
const batches = batchesOf(tests);
if (batches.length === 0) exitWith(`No test file that CI runs starts with ${testPrefixes}.`);
const fileCount = new Set(candidates.map((it) => it.path)).size;
console.log(
  `Trying ${sample.length} of ${candidates.length} mutants in ${fileCount} files, ` +
    `on ${tests.length} test files in ${batches.length} batches.`,
);

using sandbox = new Sandbox(mutants);
for (const signal of ["SIGINT", "SIGTERM"] as const) {
  Deno.addSignalListener(signal, () => {
    sandbox[Symbol.dispose]();
    console.log("Interrupted. The tests that have not run may catch some of these survivors.");
    printResult();
    Deno.exit(130);
  });
}
const search = new Search(sample, sandbox, {
  caught: (number, test) => console.log(`caught     ${describe(mutants[number])} by "${test}"`),
  broken: (test) => console.log(`skipped    "${test}", which fails alone without a mutant`),
});
const waiting = batches.values();

async function runBatches(): Promise<void> {
  for (const files of waiting) {
    if (search.alive.size === 0) return;
    await search.runBatch(files);
    console.log(`finished   ${files.length} from ${files[0]}; ${search.alive.size} alive`);
  }
}

function printResult(): void {
  let harmlessCount = 0;
  for (const [number, mutant] of mutants.entries()) {
    const isReached = sandbox.reached.has(number);
    const reason = whyHarmless(mutant);
    if (!search.alive.has(number)) {
      if (options.unreached && !isReached) console.log(`unreached  ${describe(mutant)}`);
    } else if (reason === undefined) {
      console.log(`SURVIVED   ${describe(mutant)}${isReached ? "" : ", which no test reaches"}`);
    } else {
      harmlessCount++;
      console.log(`harmless   ${describe(mutant)}: ${reason}`);
    }
  }
  const caughtCount = sample.length - search.alive.size;
  const harmfulCount = sample.length - harmlessCount;
  console.log(`Caught ${caughtCount} of ${harmfulCount}; ${harmlessCount} more are harmless.`);
}

const cores = Number(Deno.env.get("DENO_JOBS")) || navigator.hardwareConcurrency;
await Promise.all(Array.from({ length: cores }, runBatches));

// One mutant may have hidden another, so each survivor meets the tests of its folder alone.
for (const number of [...search.alive]) {
  const folder = dirname(mutants[number].path);
  const neighbours = tests.filter((it) => dirname(it.path) === folder);
  for (const files of batchesOf(neighbours)) await search.runBatch(files, [number]);
}

printResult();
