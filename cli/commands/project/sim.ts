/** `mycnet sim`: runs a simulation scenario with many seeds. */
import {
  didYouMean,
  importModule,
  isRecord,
  MycnetError,
  orAborted,
  partsOf,
  textOf,
} from "../../../core/mod.ts";
import type { Script, SimulateOptions } from "../../../simulator/simulate.ts";
import { type Command, type CommandContext, defineCommand, exitCodes } from "../../command.ts";
import type { CliIo } from "../../io.ts";
import { moduleSpecifier } from "../../module.ts";

const options = {
  seeds: { type: "string", value: "N", description: "How many seeds to run. Default: 100." },
  from: { type: "string", value: "SEED", description: "The first seed. Default: 1." },
} as const;
const barWidth = 30;

type Keys<T> = Record<keyof T, true>;
const optionKeys: Keys<SimulateOptions> = {
  seed: true,
  network: true,
  transport: true,
  startWallTime: true,
  runs: true,
  maxVirtualMs: true,
  maxEvents: true,
  stopNodes: true,
};
const networkKeys: Keys<Required<SimulateOptions>["network"]> = {
  delay: true,
  loss: true,
  duplicate: true,
  reorder: true,
  reorderMs: true,
  bytesPerSecond: true,
  queueMs: true,
};
const transportKeys: Keys<Required<SimulateOptions>["transport"]> = { authentication: true };

interface Scenario {
  readonly specifier: string;
  readonly script: Script<unknown>;
  readonly options: Omit<SimulateOptions, "seed">;
}

function wholeNumber(option: string, text: string, least: number): number {
  if (/^\d{1,15}$/.test(text) && Number(text) >= least) return Number(text);
  const rule = `must be a whole number from ${least}`;
  throw new MycnetError("usage", `--${option} ${JSON.stringify(text)}: ${rule}`);
}

/** Refuses unknown keys: a misspelled fault would otherwise let every seed pass. */
function checkKeys(path: string, field: string, given: unknown, known: object): void {
  const unknown = Object.keys(isRecord(given) ? given : {}).find((it) => !Object.hasOwn(known, it));
  if (unknown === undefined) return;
  const names = Object.keys(known);
  const message = `${path}: ${field}.${unknown} is unknown${didYouMean(unknown, names)}`;
  throw new MycnetError("usage", message, { remedy: `Use one of: ${names.join(", ")}.` });
}

/** Returns the innermost stack frame of a failure that is in the scenario's file. */
function frameIn(specifier: string, error: unknown): string | undefined {
  const { stack } = partsOf(partsOf(error, "cause").cause, "stack");
  const frames = typeof stack === "string" ? stack.split("\n") : [];
  return frames.find((it) => /^\s+at /.test(it) && it.includes(specifier));
}

async function load(path: string, cwd: string): Promise<Scenario> {
  const specifier = await moduleSpecifier(path, cwd);
  const loaded = await importModule(specifier).catch((cause) => {
    throw new MycnetError("usage", `${path} cannot be loaded: ${textOf(cause)}`, { cause });
  });
  const { default: script, options = {} } = loaded as { default?: unknown; options?: unknown };
  if (typeof script !== "function") {
    throw new MycnetError("usage", `${path} has no function as its default export`, {
      remedy: "Write: export default async (sim: Simulation) => { ... };",
    });
  }
  if (!isRecord(options)) {
    throw new MycnetError("usage", `${path}: the export "options" must be an object`);
  }
  checkKeys(path, "options", options, optionKeys);
  checkKeys(path, "options.network", options.network, networkKeys);
  checkKeys(path, "options.transport", options.transport, transportKeys);
  return { specifier, script: script as Script<unknown>, options };
}

/** Draws a progress bar on a terminal, and erases it when disposed of. */
function progressBar({ stderr }: CliIo, total: number): Disposable & { show(done: number): void } {
  const draw = (text: string) => void (stderr.isTerminal && stderr.write(`\r\x1b[K${text}`));
  return {
    show(done) {
      const bar = "#".repeat(Math.floor(barWidth * done / total)).padEnd(barWidth, "-");
      draw(`[${bar}] ${done}/${total} seeds`);
    },
    [Symbol.dispose]: () => draw(""),
  };
}

/** Quotes a word for a POSIX shell, unless it is safe as it is. */
function quoted(word: string): string {
  return /^[\w./:@%+][\w./:@%+=-]*$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`;
}

async function run(context: CommandContext<typeof options>): Promise<number> {
  const { io, out, signal, options: given, positionals: [path] } = context;
  const seeds = wholeNumber("seeds", given.seeds ?? "100", 1);
  const from = wholeNumber("from", given.from ?? "1", 0);
  const { simulate } = await import("../../../simulator/simulate.ts");
  const scenario = await load(path, io.cwd);
  const totals = { passed: 0, events: 0, virtualMs: 0 };
  try {
    using bar = progressBar(io, seeds);
    for (; totals.passed < seeds; totals.passed++) {
      bar.show(totals.passed);
      const result = await simulate(
        { ...scenario.options, seed: from + totals.passed },
        (sim) => orAborted(Promise.resolve(scenario.script(sim)), signal),
      );
      totals.events += result.events;
      totals.virtualMs += result.virtualMs;
    }
  } catch (error) {
    signal.throwIfAborted();
    const seed = from + totals.passed;
    const repeat = `mycnet sim ${quoted(path)} --from ${seed} --seeds 1`;
    if (out.json) out.value({ ...totals, failure: { seed, message: textOf(error), repeat } });
    else {
      for (const line of textOf(error).split("\n")) out.note(line);
      const frame = frameIn(scenario.specifier, error);
      if (frame !== undefined) out.note(`  thrown ${frame.trim()}`);
      out.note(`Seed ${seed} failed, after ${totals.passed} passed. Repeat it with:`);
      out.line(repeat);
    }
    return exitCodes.failed;
  }
  const seconds = Math.round(totals.virtualMs / 1000);
  if (out.json) out.value(totals);
  else out.line(`Seeds ${from} to ${from + seeds - 1} passed: ${seconds} s of virtual time.`);
  return exitCodes.ok;
}

export const sim: Command = defineCommand({
  summary: "Run a simulation scenario with many seeds.",
  usage: ["sim <module> [options]"],
  examples: ["sim scenario.ts --seeds 500"],
  details:
    "The module's default export is a function that receives the simulation. It may also export\n" +
    "`options`, which are those of `simulate`. The command stops at the first seed that fails, prints\n" +
    "the command that repeats it, and exits with 1. Each seed runs twice, to check that the scenario\n" +
    "is deterministic, unless `options.runs` is 1.",
  options,
  run,
});
