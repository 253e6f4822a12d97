/**
 * The command line. `runCli` takes arguments and a `CliIo`, and returns an exit code. It never
 * exits the process and reads no global state, so tests can call it directly.
 *
 * It finds the command, parses its options and runs it. A thrown error is printed once, with its
 * remedy, and determines the exit code. The first signal aborts a running command and the second
 * abandons it, unless the command handles signals itself.
 * @module
 */
import { codeOf, didYouMean, errorCodes, MycnetError, partsOf, textOf } from "../core/mod.ts";
import { type Command, type Commands, parseLine } from "./command.ts";
import { builtInCommands } from "./commands/mod.ts";
import { commandHelp, programHelp } from "./help.ts";
import { exitCodes, Output } from "./output.ts";
import type { CliIo } from "./io.ts";
import type { CliRuntime } from "./runtime.ts";

export {
  type Command,
  type CommandContext,
  type CommandDefinition,
  type Commands,
  defineCommand,
  type OptionSpec,
  type OptionSpecs,
  type OptionValues,
} from "./command.ts";
export { exitCodes } from "./output.ts";
export {
  type CliIo,
  type CliSignal,
  type CliWriter,
  denoIo,
  type RawOutput,
  safeWriter,
} from "./io.ts";
export { Output, printable, type Style } from "./output.ts";
export type { CliRuntime, RunningNode, StartOptions } from "./runtime.ts";

/** A runtime, with optional commands besides the built-in ones. */
export interface CliProgram extends CliRuntime {
  readonly commands?: Commands;
}

/** Loads a command. @throws `usage`, suggesting the closest name. */
async function find(commands: Commands, name: string): Promise<Command> {
  if (Object.hasOwn(commands, name)) return await commands[name]!();
  const what = name.startsWith("-") ? "option" : "command";
  const names = name.startsWith("-") ? ["--help", "--version", "-h", "-V"] : Object.keys(commands);
  throw new MycnetError(
    "usage",
    `unknown ${what} ${JSON.stringify(name)}${didYouMean(name, names)}`,
  );
}

/** Points a usage error at the command's help, unless it has a specific remedy. */
function withHelpHint(command: string, error: unknown): unknown {
  if (codeOf(error) !== "usage" || partsOf(error, "remedy").remedy !== errorCodes.usage) {
    return error;
  }
  const remedy = `See \`mycnet help ${command}\`.`;
  return new MycnetError("usage", textOf(error), { cause: error, remedy });
}

/** Runs a command with the default signal handling, unless it has its own. */
async function runInterruptible(
  command: Command,
  io: CliIo,
  run: (signal: AbortSignal) => Promise<number>,
): Promise<number> {
  const abort = new AbortController();
  if (command.handlesSignals) return await run(abort.signal);
  const impatient = Promise.withResolvers<number>();
  using _signals = io.onSignal((signal) => {
    if (abort.signal.aborted) impatient.resolve(exitCodes.interrupted);
    else abort.abort(new MycnetError("cancelled", `stopped by ${signal}`));
  });
  return await Promise.race([run(abort.signal), impatient.promise]);
}

/** Prints help for the program or one command. */
async function help(
  commands: Commands,
  topic: string | undefined,
  runtime: CliRuntime,
  out: Output,
): Promise<number> {
  out.line(
    topic === undefined
      ? await programHelp(commands, runtime.version, out)
      : commandHelp(topic, await find(commands, topic), out),
  );
  return exitCodes.ok;
}

/**
 * Runs one command line.
 * @param args the arguments after the program's name.
 * @returns the exit code; see {@linkcode exitCodes}. Never rejects.
 */
export async function runCli(
  args: readonly string[],
  io: CliIo,
  runtime: CliProgram,
): Promise<number> {
  const commands = { ...builtInCommands, ...runtime.commands };
  // Checked before parsing, so that usage errors are printed as JSON too.
  const out = new Output(io, args.includes("--json"));
  let named: string | undefined;
  try {
    const [first, ...rest] = args;
    if (first === undefined) {
      out.note(await programHelp(commands, runtime.version, out));
      return exitCodes.usage;
    }
    if (first === "--help" || first === "-h" || first === "help") {
      return await help(commands, rest.find((it) => !it.startsWith("-")), runtime, out);
    }
    const name = first === "--version" || first === "-V" ? "version" : first;
    const command = await find(commands, name);
    named = name;
    const { options, positionals, help: helpWanted } = parseLine(name, command, rest);
    if (helpWanted) return await help(commands, name, runtime, out);
    const code = await runInterruptible(
      command,
      io,
      (signal) => command.run({ io, out, runtime, commands, options, positionals, signal }),
    );
    // A node has succeeded even if its output was lost.
    if (code !== exitCodes.ok || command.handlesSignals || !io.stdout.isDiskFull) return code;
    throw new MycnetError("internal", "the output is incomplete: the disk is full", {
      remedy: "Free some space, or write it elsewhere.",
    });
  } catch (error) {
    return out.fail(named === undefined ? error : withHelpHint(named, error));
  }
}
