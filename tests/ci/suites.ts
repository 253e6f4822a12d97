/**
 * Divides the test files between `deno task test` and `deno task test:all`, and selects the files
 * that `deno task check` type-checks. A new file needs no entry here.
 */
import { isCode, type SourceFile } from "../lint/tree.ts";

/** Every test file is in exactly one of the two sets. */
export interface TestSets {
  /** `deno task test`: needs no root and no system package. */
  readonly quick: readonly string[];
  /** The files that `deno task test:all` adds. */
  readonly slow: readonly string[];
}

/** Tests that sit next to the source they test. */
const unitTest = /^(cli|client|core|plugins|protocols|simulator)\//;

/** A unit test that imports one of these harnesses needs a server, a browser or root. */
const systemHarness =
  /\/harness\/(chromium|consul|dnsmasq|etcd|kube_apiserver|namespaces|nginx|prometheus|serf)\.ts"/;

/** Other files of the quick set: repository checks, some simulations and a multi-process cluster. */
export const quickSample: readonly string[] = [
  "tests/integration/services/failure_test.ts",
  "tests/ci/suites_test.ts",
  "tests/docs/links_test.ts",
  "tests/simulation/coordination/hostile_test.ts",
  "tests/simulation/links/health_test.ts",
  "tests/simulation/membership/seeds_test.ts",
  "tests/simulation/queues/jobs_test.ts",
  "tests/simulation/spores/spores_test.ts",
  "tests/simulation/workflows/steps_test.ts",
  "tests/lint/repository_rules_test.ts",
  "tests/upgrade/surface_test.ts",
];

/** The files that take longest. They start first, so that no core is idle at the end of a run. */
export const longTests: readonly string[] = [
  "tests/deployment/package/npm_test.ts",
  "tests/deployment/package/npm_clone_test.ts",
  "tests/deployment/package/plugins_test.ts",
  "tests/integration/services/failure_test.ts",
  "tests/deployment/compose/cluster_test.ts",
  "tests/integration/delivery/kill_test.ts",
  "tests/deployment/kubernetes/cluster_test.ts",
  "tests/upgrade/examples_test.ts",
  "tests/upgrade/finalize_test.ts",
  "tests/upgrade/rolling_test.ts",
  "tests/upgrade/state_test.ts",
  "tests/upgrade/surface_test.ts",
  "tests/integration/memory/vm_test.ts",
];

/**
 * The cores that a test file needs. Default 1. A line `// Test weight: 0.25` sets it for a file
 * that mostly waits, 2 for one that keeps several processes busy, and `all` for one that must run
 * alone, for example because it uses a fixed port.
 */
export function weightOf({ path, text }: SourceFile): number {
  const given = /^\/\/ Test weight: (\S+)/m.exec(text)?.[1] ?? "1";
  const weight = given === "all" ? Infinity : Number(given);
  if (weight > 0) return weight;
  throw new Error(`${path}: the test weight must be a number of cores or "all", got "${given}"`);
}

/** The most files that share a process. */
const maxBatch = 16;

/** A file that does one of these, or has a weight, gets a process of its own. */
const needsOwnProcess = /Deno\.(env\.(set|delete)|chdir)\(|assertSnapshot|^\/\/ Test weight:/m;

/**
 * Divides test files between processes. Unit tests and simulations share one with their neighbours,
 * because loading and optimizing the runtime is half of their cost.
 */
export function batchesOf(files: readonly SourceFile[]): SourceFile[][] {
  const groups = Map.groupBy(files, ({ path, text }) => {
    if (needsOwnProcess.test(text) || systemHarness.test(text)) return path;
    const depth = isSimulation(path) ? 3 : unitTest.test(path) ? 2 : Infinity;
    const folder = path.split("/").slice(0, -1).slice(0, depth).join("/");
    return depth === Infinity ? path : folder;
  });
  return [...groups.values()].flatMap((group) => {
    const count = Math.ceil(group.length / maxBatch);
    return [...Map.groupBy(group, (_, at) => Math.floor(at * count / group.length)).values()];
  });
}

/** Whether a file runs in virtual time only, so that a lack of CPU time cannot change its result. */
export function isSimulation(path: string): boolean {
  return path.startsWith("tests/simulation/");
}

/** Whether `deno test` treats the file as a test module. */
export function isTestFile(path: string): boolean {
  return /(^|[/_.])test\.(ts|tsx|mts|js|jsx|mjs)$/.test(path);
}

/** Puts each test file into the quick or the slow set. */
export function testSets(files: readonly SourceFile[]): TestSets {
  const quick: string[] = [];
  const slow: string[] = [];
  for (const { path, text } of files.filter((it) => isTestFile(it.path))) {
    const isQuick = quickSample.includes(path) || unitTest.test(path) && !systemHarness.test(text);
    (isQuick ? quick : slow).push(path);
  }
  return { quick, slow };
}

/** Source, examples, benchmarks, this folder's scripts and every test that asserts a type. */
export function typeCheckedFiles(files: readonly SourceFile[]): string[] {
  return files.filter(isCode).filter(({ path, text }) => {
    if (/^(examples|tests\/integration\/api\/types)\//.test(path)) return true;
    if (isTestFile(path)) return /\/\/ @ts-expect-error|\bassertType<|\bsatisfies \w+/.test(text);
    return path.startsWith("tests/ci/") || !path.startsWith("tests/");
  }).map(({ path }) => path);
}
