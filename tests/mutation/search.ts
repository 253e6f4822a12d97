/**
 * Finds the mutants that tests catch, by group testing.
 *
 * One run of all tests for each mutant would take days. So the tests run once, with all mutants on
 * that are still alive. Only a test that fails runs again, with halves of them, until single mutants
 * are left. A mutant counts as caught if a test fails twice with it alone, and passes without it. One mutant
 * may hide another, which then survives: the result errs only on the low side.
 */
import type { Failure, Run, TestRunner } from "./sandbox.ts";

/** After so long, a test is taken out of its batch and timed without mutants, in ms. */
const batchTimeoutMs = 30_000;
/** The limit of a test without mutants, in ms. */
const plainTimeoutMs = 600_000;

/** A test to run by itself. */
type SingleTest = Omit<Run, "active">;

/** Receives the results as they come. */
export interface SearchListener {
  caught(mutant: number, test: string): void;
  /** A test fails without any mutant, so it proves nothing. */
  broken(test: string): void;
}

export class Search {
  /** The mutants that no test has caught yet. */
  readonly alive: Set<number>;
  readonly #runner: TestRunner;
  readonly #listener: SearchListener;

  constructor(mutants: readonly number[], runner: TestRunner, listener: SearchListener) {
    this.alive = new Set(mutants);
    this.#runner = runner;
    this.#listener = listener;
  }

  /**
   * Runs the tests of some files in one process, and resumes after each that fails.
   * @param mutants those to turn on while they are alive. Default: all.
   */
  async runBatch(
    files: readonly string[],
    mutants: readonly number[] = [...this.alive],
  ): Promise<void> {
    const batch = { files, lastTest: Number.MAX_SAFE_INTEGER, timeoutMs: batchTimeoutMs };
    let firstTest = 0;
    while (this.#aliveAmong(mutants).length > 0) {
      const active = this.#aliveAmong(mutants);
      const failure = await this.#runner.run({ ...batch, firstTest, active });
      if (failure === undefined) return;
      await this.#investigate(files, failure, active);
      const hasLoaded = failure.test >= 0;
      const hasFewerMutants = this.#aliveAmong(mutants).length < active.length;
      if (hasLoaded) firstTest = failure.test + 1;
      else if (!hasFewerMutants) return;
    }
  }

  #aliveAmong(mutants: readonly number[]): number[] {
    return mutants.filter((it) => this.alive.has(it));
  }

  async #investigate(
    files: readonly string[],
    failure: Failure,
    active: readonly number[],
  ): Promise<void> {
    const test = { files, firstTest: failure.test, lastTest: failure.test };
    const startMs = performance.now();
    const plain = await this.#runner.run({ ...test, active: [], timeoutMs: plainTimeoutMs });
    if (plain !== undefined) return this.#listener.broken(failure.name);
    const timeoutMs = 5000 + 4 * (performance.now() - startMs);
    const single = { ...test, timeoutMs };
    await this.#tryHalves(single, failure.suspects);
    // The failure may have come before the test reached the others.
    await this.#tryGroup(single, active.filter((it) => !failure.suspects.includes(it)));
  }

  async #tryHalves(test: SingleTest, mutants: readonly number[]): Promise<void> {
    const middle = Math.ceil(mutants.length / 2);
    await this.#tryGroup(test, mutants.slice(0, middle));
    await this.#tryGroup(test, mutants.slice(middle));
  }

  async #tryGroup(test: SingleTest, mutants: readonly number[]): Promise<void> {
    const active = this.#aliveAmong(mutants);
    if (active.length === 0) return;
    const failure = await this.#runner.run({ ...test, active });
    if (failure === undefined) return;
    if (active.length > 1) return await this.#tryHalves(test, active);
    // On a busy machine, a test may time out by chance.
    const isProven = failure.suspects.length > 0 && await this.#runner.run({ ...test, active });
    if (isProven && this.alive.delete(active[0])) this.#listener.caught(active[0], failure.name);
  }
}
