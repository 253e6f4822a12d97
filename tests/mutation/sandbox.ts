/** An instrumented copy of the checkout, in which tests run with some mutants turned on. */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { dirname } from "node:path";
import { pathToFileURL } from "node:url";
import { simulationFlags } from "../ci/suites.ts";
import { environmentWithTools } from "../ci/tools.ts";
import { readTree, root } from "../lint/tree.ts";
import { instrument, type Mutant } from "./mutants.ts";
import type { Instructions, JournalEntry } from "./probe.ts";

/** One test process. */
export interface Run extends Omit<Instructions, "journal"> {
  /** The test files, which load in this order. */
  readonly files: readonly string[];
  /** A test that takes longer than this fails, in ms. */
  readonly timeoutMs: number;
}

/** The test at which a run stopped. */
export interface Failure {
  /** Its index, or -1 if the files failed to load. */
  readonly test: number;
  readonly name: string;
  /** The active mutants whose code it ran. */
  readonly suspects: readonly number[];
}

/** Runs tests, and returns the first failure, if any. */
export interface TestRunner {
  run(run: Run): Promise<Failure | undefined>;
}

function readJournal(path: string): JournalEntry[] {
  const lines = Deno.readTextFileSync(path).split("\n").slice(0, -1);
  return lines.map((line) => JSON.parse(line));
}

function lastTestIn(entries: readonly JournalEntry[], run: Run): Failure {
  const start = entries.findLastIndex((it) => "test" in it);
  // A test that runs first may depend on what happened while its files loaded.
  const isFirst = entries.findIndex((it) => "test" in it) === start;
  const own = isFirst ? entries : entries.slice(start + 1);
  const reached = own.flatMap((it) => "reached" in it ? it.reached : []);
  const suspects = run.active.filter((it) => reached.includes(it));
  const started = entries.findLast((it) => "test" in it);
  return { test: -1, name: `loading ${run.files[0]}`, ...started, suspects };
}

/** Use with `using`. */
export class Sandbox implements TestRunner, Disposable {
  /** The mutants, active or not, whose code any run has reached. */
  readonly reached: Set<number> = new Set();
  readonly #folder = Deno.makeTempDirSync({ prefix: "mycnet-mutation-" });
  readonly #tree = `${this.#folder}/tree`;
  readonly #children = new Set<ChildProcess>();
  readonly #env = environmentWithTools();

  constructor(mutants: readonly Mutant[]) {
    const mutatedPaths = new Set(mutants.map((it) => it.path));
    const probe = JSON.stringify(this.#urlOf("tests/mutation/probe.ts"));
    for (const file of readTree(() => true)) {
      const copy = `${this.#tree}/${file.path}`;
      Deno.mkdirSync(dirname(copy), { recursive: true });
      Deno.copyFileSync(new URL(file.path, root), copy);
      if (!mutatedPaths.has(file.path)) continue;
      const text = `import { isMutated } from ${probe}; ${instrument(file, mutants)}`;
      Deno.writeTextFileSync(copy, text);
    }
  }

  async run(run: Run): Promise<Failure | undefined> {
    const journal = Deno.makeTempFileSync({ dir: this.#folder });
    const instructions: Instructions = { ...run, journal };
    const child = spawn(Deno.execPath(), this.#argumentsFor(run.files), {
      cwd: this.#tree,
      env: { ...this.#env, MYCNET_TEST_SAMPLE: "1", MYCNET_MUTATION: JSON.stringify(instructions) },
      stdio: "ignore",
    });
    this.#children.add(child);
    let current = { test: -1, sinceMs: performance.now() };
    const watchdog = setInterval(() => {
      const { test } = lastTestIn(readJournal(journal), run);
      if (test !== current.test) current = { test, sinceMs: performance.now() };
      if (performance.now() - current.sinceMs > run.timeoutMs) child.kill("SIGKILL");
    }, 2000);
    const [code] = await once(child, "exit");
    clearInterval(watchdog);
    this.#children.delete(child);
    const entries = readJournal(journal);
    for (const entry of entries) if ("reached" in entry) this.reached.add(entry.reached);
    return code === 0 ? undefined : lastTestIn(entries, run);
  }

  [Symbol.dispose](): void {
    for (const child of this.#children) child.kill("SIGKILL");
    Deno.removeSync(this.#folder, { recursive: true });
  }

  #urlOf(path: string): string {
    return pathToFileURL(`${this.#tree}/${path}`).href;
  }

  #argumentsFor(files: readonly string[]): string[] {
    const module = Deno.makeTempFileSync({ dir: this.#folder, suffix: "_test.ts" });
    const paths = ["tests/mutation/select_tests.ts", "tests/ci/property_seed.ts", ...files];
    const imports = paths.map((it) => `await import(${JSON.stringify(this.#urlOf(it))});`);
    Deno.writeTextFileSync(module, imports.join("\n"));
    // A mutant may allocate without end.
    const v8Flags = `${simulationFlags},--max-old-space-size=2048`;
    return ["test", "--allow-all", "--no-check", "--fail-fast", v8Flags, module];
  }
}
