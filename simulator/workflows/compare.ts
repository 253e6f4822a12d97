/** Repeats a test of workflows with one crash at a time, and compares the outcomes. */
import { inspect, isDeepStrictEqual } from "node:util";
import {
  invalidOption,
  MycnetError,
  option,
  type RunInfo,
  textOf,
  validateStrictly,
} from "../../core/mod.ts";
import { isFinished, runLabel } from "../../plugins/data/workflows/state/records.ts";
import { installProbe } from "../../plugins/data/workflows/run/probe.ts";
import { simulate } from "../simulate.ts";
import { CrashProbe } from "./crash_probe.ts";
import { racedRuns } from "./races.ts";
import { type NodeFactory, Trial, type TrialOutcome, type WorkflowScript } from "./trial.ts";

/** Options of `simulateWorkflow`. */
export interface SimulateWorkflowOptions {
  /** Determines all randomness. Default 1. */
  readonly seed?: number | string;
  /** Selects the crashes by their description. `() => false` selects none. Default: all. */
  readonly crashes?: (point: string) => boolean;
}

/** Jumps of the clock do not count. */
const maxVirtualMs = 86_400_000;

/** See `simulateWorkflow`. */
export async function compareCrashes<T>(
  factory: NodeFactory,
  script: WorkflowScript<T>,
  options: SimulateWorkflowOptions,
): Promise<T> {
  if (typeof script !== "function") {
    throw invalidOption("simulateWorkflow", "the first argument must be a function");
  }
  validateStrictly("simulateWorkflow", options, {
    seed: option.delegated,
    crashes: option.function,
  });
  const { seed = 1, crashes = () => true } = options;
  const run = async (probe: CrashProbe, when: string): Promise<TrialOutcome<T>> => {
    using _probe = installProbe(probe);
    try {
      const settings = { seed, runs: 1, stopNodes: false, maxVirtualMs } as const;
      return (await simulate(settings, (sim) => new Trial(sim, factory, probe).run(script))).value;
    } catch (error) {
      const { cause = error } = error as Error;
      throw failure(`${when}, the test fails: ${probe.divergence() ?? textOf(cause)}`, cause);
    }
  };
  const first = new CrashProbe(seed);
  const expected = await run(first, "without a crash");
  const divergence = first.divergence();
  if (divergence !== undefined) throw failure(divergence);
  for (const [index, point] of first.points.entries()) {
    if (!crashes(point)) continue;
    const probe = new CrashProbe(seed, index, first.values);
    const actual = await run(probe, `with a crash ${point}`).catch((error) => {
      const blocked = probe.blockedReplay();
      if (blocked === undefined) throw error;
      checkSameStart(probe, index, point);
      throw failure(`a crash ${point} changes ${blocked}`, error.cause);
    });
    checkSameStart(probe, index, point);
    const difference = differenceOf(expected, actual, racedRuns(first, probe));
    if (difference !== undefined) throw failure(`a crash ${point} changes ${difference}`);
  }
  return expected.value;
}

/** @throws unless a simulation has crashed at the point that was meant. */
function checkSameStart(probe: CrashProbe, index: number, point: string): void {
  if (probe.points[index] === point) return;
  throw failure(`the test differs even before its crash ${point}; create all its state inside it`);
}

/** @param raced the labels of the runs in which the crash has changed a race. */
function differenceOf<T>(
  expected: TrialOutcome<T>,
  actual: TrialOutcome<T>,
  raced: ReadonlySet<string>,
): string | undefined {
  const compare = (what: string, before: unknown, after: unknown): string | undefined => {
    if (isDeepStrictEqual(before, after)) return undefined;
    const show = (it: unknown): string => inspect(it, { depth: 10, maxArrayLength: 1000 });
    return `${what}\nwithout the crash: ${show(before)}\nwith the crash: ${show(after)}`;
  };
  // A race decides whether a child starts, and whether it is cancelled. Parents come first.
  const unsettled = new Set(raced);
  for (const [label, run] of expected.runs) {
    if (run.parent && unsettled.has(runLabel(run.parent.name, run.parent.id))) {
      unsettled.add(label);
      continue;
    }
    const other = actual.runs.get(label);
    const view = raced.has(label) ? ({ state }: RunInfo) => ({ state }) : summaryOf;
    const difference = isFinished(run) && compare(label, view(run), other && view(other));
    if (difference) return other?.reason ? `${difference}\nreason: ${other.reason}` : difference;
  }
  return compare("the test's value", expected.value, actual.value);
}

/** Leaves out times, attempts and the order of steps, which a crash may change. */
function summaryOf({ state, steps }: RunInfo): object {
  const completed = steps.filter((it) => it.state === "completed");
  return { state, steps: completed.map((it) => it.undo ? `${it.name} (undone)` : it.name).sort() };
}

function failure(message: string, cause?: unknown): MycnetError {
  return new MycnetError("simulation_failed", message, {
    cause,
    remedy: 'See "Test a workflow" in docs/guides/testing.md.',
  });
}
