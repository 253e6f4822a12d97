/**
 * Runs a simulation: the driver, the determinism check and the failure report.
 *
 * The driver fires one event, yields to the real event loop once (`setImmediate`, 1 to 4 µs),
 * checks whether the run is over, and repeats. Promises are deterministic, so all effects of an
 * event complete within that turn, in an order that the seed determines. Real timers, clocks and
 * I/O would break this, and are simulated or trapped. Remaining nondeterminism is found by running
 * twice and comparing the traces.
 */
import {
  codeOf,
  type ErrorCode,
  MycnetError,
  objectWith,
  option,
  type OptionRules,
  textOf,
  validateOptions,
} from "../core/mod.ts";
import type { LinkConditions } from "./network.ts";
import { MachineClock } from "./network.ts";
import { registerProcess, runOnLoop } from "./process.ts";
import { Loop } from "./scheduler.ts";
import { SimHost } from "./sim_host.ts";
import { defaultWallTime, Simulation, type SimulationOptions } from "./simulation.ts";
import { type Divergence, Trace } from "./trace.ts";
import { nextTurn, simulateGlobals } from "./traps.ts";

/** Options of {@linkcode simulate}. */
export interface SimulateOptions extends SimulationOptions {
  /** The number of runs. Default 2, which checks determinism by comparing the traces. */
  readonly runs?: 1 | 2;
  /** The limit on virtual time in ms, after which the run fails. Default one hour. */
  readonly maxVirtualMs?: number;
  /** The limit on events, after which the run fails. Default 5,000,000. */
  readonly maxEvents?: number;
  /** Whether to gracefully stop nodes that are still running when the script ends. Default true. */
  readonly stopNodes?: boolean;
}

const { boolean, delegated, number } = option;
const optionRules: OptionRules<SimulateOptions> = {
  seed: delegated,
  network: objectWith<LinkConditions>({
    delay: delegated,
    loss: number,
    duplicate: number,
    reorder: number,
    reorderMs: number,
    bytesPerSecond: number,
    queueMs: number,
  }),
  transport: option.object,
  startWallTime: number,
  runs: number,
  maxVirtualMs: number,
  maxEvents: number,
  stopNodes: boolean,
};

/** The result of a simulation. */
export interface SimulationResult<T> {
  /** The script's return value. */
  readonly value: T;
  /** The seed of the run. */
  readonly seed: number | string;
  /** How many events fired. */
  readonly events: number;
  /** How much virtual time passed, in ms. */
  readonly virtualMs: number;
  /** A hash over every line of the trace. */
  readonly hash: string;
  /** The first 200,000 lines of the trace. */
  readonly trace: readonly string[];
}

/** A simulation scenario with its assertions. It runs twice, so it must not keep outside state. */
export type Script<T> = (sim: Simulation) => Promise<T> | T;

/**
 * Runs a script twice in virtual time, checks that both runs match, and returns its result.
 *
 * @throws an error that names the seed and has the original error as its cause. Its code is
 * `simulation_failed` (the script or a handler threw, or a rejection was unhandled),
 * `simulation_hung` (something is awaited but no events remain), `simulation_limit` (too much
 * virtual time or too many events) or `simulation_diverged` (the runs differ; the message shows the
 * first differing line).
 */
export async function simulate<T>(
  options: SimulateOptions,
  script: Script<T>,
): Promise<SimulationResult<T>> {
  validateOptions("simulate", options, optionRules);
  const first = new Trace();
  const result = await runOnce(options, script, first);
  if (options.runs !== 1) await runOnce(options, script, new Trace(first));
  return result;
}

/** Runs a script with each of several seeds in turn, stopping at the first failure. */
export async function simulateSeeds<T>(
  seeds: Iterable<number | string>,
  options: Omit<SimulateOptions, "seed">,
  script: Script<T>,
): Promise<SimulationResult<T>[]> {
  const results: SimulationResult<T>[] = [];
  for (const seed of seeds) results.push(await simulate({ ...options, seed }, script));
  return results;
}

async function runOnce<T>(
  options: SimulateOptions,
  script: Script<T>,
  trace: Trace,
): Promise<SimulationResult<T>> {
  const sim = new Simulation(options, trace);
  using _globals = simulateGlobals((what) => trace.add(`${sim.now.toFixed(3)} trap ${what}`));
  using _rejections = onUnhandledRejection((error) =>
    sim.fail("unhandled promise rejection", error)
  );
  const outcome = await runOnLoop(
    scriptLoop(sim, options, trace),
    () => drive(sim, options, script, trace),
  );
  sim.abandon();
  await eventLoopTurn(); // Rejections of the last event are reported a turn later.
  await eventLoopTurn();
  const divergence = trace.divergence ?? (outcome.ok ? trace.end() : undefined);
  if (divergence !== undefined) throw report(sim, trace, diverged(divergence));
  if (!outcome.ok) throw report(sim, trace, outcome.error);
  if (sim.failure !== undefined) throw report(sim, trace, sim.failure.error);
  return {
    value: outcome.value,
    seed: options.seed,
    events: sim.scheduler.fired,
    virtualMs: sim.now,
    hash: trace.hash,
    trace: trace.lines,
  };
}

/** Creates the script's own process, which has an accurate clock and never pauses or crashes. */
function scriptLoop(sim: Simulation, options: SimulateOptions, trace: Trace): Loop {
  const { scheduler, network } = sim;
  const loop = new Loop(scheduler, "script");
  const clock = new MachineClock(scheduler, options.startWallTime ?? defaultWallTime, 0);
  const random = sim.random.fork("globals");
  registerProcess(loop, {
    host: new SimHost({ scheduler, loop, clock, random, trace }),
    random,
    guard: (callback) => network.guard("a timer in the script", callback),
  });
  return loop;
}

type Outcome<T> =
  | { readonly ok: true; readonly value: T }
  | { readonly ok: false; readonly error: unknown };

function drive<T>(
  sim: Simulation,
  options: SimulateOptions,
  script: Script<T>,
  trace: Trace,
): Promise<Outcome<T>> {
  const { maxVirtualMs = 3_600_000, maxEvents = 5_000_000, stopNodes = true } = options;
  const { scheduler } = sim;
  const whole = async (): Promise<T> => {
    const value = await script(sim);
    if (stopNodes) await sim.stopAll();
    return value;
  };
  return new Promise((resolve) => {
    let outcome: Outcome<T> | undefined;
    const fail = (error: unknown) => resolve({ ok: false, error });
    const tick = () => {
      if (outcome?.ok === false) return resolve(outcome);
      if (sim.failure !== undefined) return fail(sim.failure.error);
      if (trace.divergence !== undefined) return fail(undefined);
      if (outcome !== undefined) return resolve(outcome);
      if (sim.settleWatchers()) return nextTurn(tick);
      const next = scheduler.nextAt;
      if (next === undefined) return fail(hung(sim));
      if (next > maxVirtualMs) return fail(exceeded(sim, `maxVirtualMs (${maxVirtualMs})`));
      if (scheduler.fired >= maxEvents) return fail(exceeded(sim, `maxEvents (${maxEvents})`));
      try {
        scheduler.step();
      } catch (error) {
        return fail(error);
      }
      nextTurn(tick);
    };
    nextTurn(tick);
    whole().then(
      (value) => outcome = { ok: true, value },
      (error) => outcome = { ok: false, error },
    );
  });
}

function eventLoopTurn(): Promise<void> {
  return new Promise((resolve) => nextTurn(resolve));
}

function onUnhandledRejection(report: (error: unknown) => void): Disposable {
  const listener = (event: PromiseRejectionEvent) => {
    event.preventDefault();
    report(event.reason);
  };
  globalThis.addEventListener("unhandledrejection", listener);
  return {
    [Symbol.dispose]: () => globalThis.removeEventListener("unhandledrejection", listener),
  };
}

function hung(sim: Simulation): MycnetError {
  return new MycnetError(
    "simulation_hung",
    "no events are left to run (a first import() or other real I/O is not simulated: do it " +
      `before the run); still waiting:${list(sim.waiting())}`,
  );
}

function exceeded(sim: Simulation, bound: string): MycnetError {
  return new MycnetError(
    "simulation_limit",
    `the run exceeds ${bound}; still waiting:${list(sim.waiting())}`,
  );
}

function diverged({ line, first, second }: Divergence): MycnetError {
  const shown = (text: string | undefined) =>
    text ?? "(none: the run had ended, or the line was not retained)";
  return new MycnetError(
    "simulation_diverged",
    `two runs of the same seed diverged at line ${line + 1} of the trace\n` +
      `    first run:  ${shown(first)}\n` +
      `    second run: ${shown(second)}`,
  );
}

/**
 * Builds the error of a failed run, with the cause, the time, the seed and the end of the trace.
 */
function report(sim: Simulation, trace: Trace, error: unknown): MycnetError {
  const message = textOf(error);
  const code = codeOf(error) ?? "";
  const known: ErrorCode = isOwn(code) ? code : "simulation_failed";
  const again = trace.isRepetition && known !== "simulation_diverged"
    ? "in the second run only: "
    : "";
  const seed = JSON.stringify(sim.seed);
  const where = `at ${sim.now.toFixed(3)} ms, after ${sim.scheduler.fired} events`;
  return new MycnetError(
    known,
    `${again}${message}\n  seed ${seed}, ${where}; repeat it with simulate({ seed: ${seed} }, ...)` +
      (trace.tail.length === 0 ? "" : `\n  the end of its trace:${list(trace.tail)}`),
    { cause: error },
  );
}

function isOwn(code: string): code is ErrorCode {
  return ["simulation_diverged", "simulation_hung", "simulation_limit"].includes(code);
}

function list(lines: readonly string[]): string {
  return lines.map((line) => `\n    ${line}`).join("");
}
