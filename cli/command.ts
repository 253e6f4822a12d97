/**
 * The definition of a command: its options as data, and a `run` function. Help, argument parsing
 * and usage errors are derived from that data.
 */
import { parseArgs } from "node:util";
import { didYouMean, MycnetError } from "../core/mod.ts";
import type { Output } from "./output.ts";
import type { CliIo } from "./io.ts";
import type { CliRuntime } from "./runtime.ts";
import { checkUsage } from "./usage.ts";

export { exitCodes } from "./output.ts";

/** An option as node:util's `parseArgs` takes it, with its help text. */
export interface OptionSpec {
  readonly type: "string" | "boolean";
  /** One letter. */
  readonly short?: string;
  /** May be given several times. */
  readonly multiple?: boolean;
  /** The placeholder for the value in help, e.g. `"URL"`. */
  readonly value?: string;
  readonly description: string;
}

/** Options by their long names. */
export type OptionSpecs = Readonly<Record<string, OptionSpec>>;

/** The parsed value of an option. */
type OptionValue<S extends OptionSpec> = S["type"] extends "boolean" ? boolean
  : S["multiple"] extends true ? readonly string[]
  : string | undefined;

/** The parsed values of all options. An absent option is false, empty or undefined. */
export type OptionValues<O extends OptionSpecs> = { readonly [K in keyof O]: OptionValue<O[K]> };

/** The arguments and dependencies of a running command. */
export interface CommandContext<O extends OptionSpecs = OptionSpecs> {
  readonly io: CliIo;
  readonly out: Output;
  readonly runtime: CliRuntime;
  /** All commands of the program. */
  readonly commands: Commands;
  readonly options: OptionValues<O>;
  readonly positionals: readonly string[];
  /** Aborts at the first signal, with code `cancelled`. Never aborts if `handlesSignals` is set. */
  readonly signal: AbortSignal;
}

/** One command, its option types checked by {@linkcode defineCommand} and then erased. */
export interface Command {
  /** One line for the list of commands. */
  readonly summary: string;
  /** The forms of the command line, e.g. `"store get <store> <key>"`. See usage.ts. */
  readonly usage: readonly string[];
  /** Command lines for help, without the program's name. */
  readonly examples?: readonly string[];
  /** Paragraphs for the command's own help. */
  readonly details?: string;
  readonly options: OptionSpecs;
  /** Whether the command handles process signals itself. Default false. */
  readonly handlesSignals?: boolean;
  /** Runs the command and returns the exit code. A thrown error is printed with its remedy. */
  run(context: CommandContext): Promise<number>;
}

/** Commands by name, each loaded on demand. */
export type Commands = Readonly<Record<string, () => Promise<Command>>>;

/** A command with the types of its options. */
export interface CommandDefinition<O extends OptionSpecs> extends Omit<Command, "options" | "run"> {
  readonly options: O;
  run(context: CommandContext<O>): Promise<number>;
}

/** Defines a command, checking that `run` reads its options by the right names and types. */
export function defineCommand<const O extends OptionSpecs>(
  definition: CommandDefinition<O>,
): Command {
  // The parser fills `options` from the same specs that define O.
  return definition as unknown as Command;
}

/** Options that every command takes. */
export const commonOptions = {
  json: { type: "boolean", description: "Print JSON, errors included." },
  help: { type: "boolean", short: "h", description: "Show this help." },
} as const satisfies OptionSpecs;

/** A parsed command line. */
export interface ParsedLine {
  readonly options: OptionValues<OptionSpecs>;
  readonly positionals: readonly string[];
  readonly help: boolean;
}

/** The options of a command with the common ones. */
export function allOptions(command: Command): OptionSpecs {
  return { ...command.options, ...commonOptions };
}

function usage(message: string): MycnetError {
  return new MycnetError("usage", message);
}

/** Validates an option token and returns its spec. @throws `usage`. */
function checkToken(
  token: { readonly name: string; readonly rawName: string; readonly value?: string },
  specs: OptionSpecs,
): OptionSpec {
  const spec = Object.hasOwn(specs, token.name) ? specs[token.name] : undefined;
  if (spec === undefined) {
    const hint = didYouMean(token.name, Object.keys(specs).map((it) => it));
    const advice = /^-\d/.test(token.rawName)
      ? "; write -- before a value that starts with a dash"
      : hint.replace(/"(.+)"/, '"--$1"');
    throw usage(`unknown option ${token.rawName}${advice}`);
  }
  if (spec.type === "boolean" && token.value !== undefined) {
    throw usage(`--${token.name} takes no value`);
  }
  if (spec.type === "string" && token.value === undefined) {
    throw usage(`--${token.name} needs a value: --${token.name} <${spec.value ?? "value"}>`);
  }
  return spec;
}

/**
 * Parses the arguments after the command's name.
 * @throws `usage`.
 */
export function parseLine(name: string, command: Command, args: readonly string[]): ParsedLine {
  const specs = allOptions(command);
  const { tokens, positionals } = parseArgs({
    args: [...args],
    options: Object.fromEntries(
      Object.entries(specs).map(([name, { type, short }]) => [
        name,
        { type, multiple: true, ...(short === undefined ? {} : { short }) },
      ]),
    ),
    // The errors below suggest the closest option, which those of strict mode do not.
    strict: false,
    allowPositionals: true,
    tokens: true,
  });
  const values: Record<string, boolean | string | string[] | undefined> = {};
  for (const [option, { type, multiple }] of Object.entries(specs)) {
    values[option] = type === "boolean" ? false : multiple ? [] : undefined;
  }
  for (const token of tokens) {
    if (token.kind !== "option") continue;
    const { type, multiple } = checkToken(token, specs);
    if (type === "boolean") values[token.name] = true;
    else if (multiple) (values[token.name] as string[]).push(token.value!);
    else if (values[token.name] !== undefined) throw usage(`--${token.name} was given twice`);
    else values[token.name] = token.value;
  }
  const given = tokens.flatMap((it) => it.kind === "option" ? [it.name] : []);
  if (values.help !== true) checkUsage(name, command, positionals, given);
  return {
    options: values as OptionValues<OptionSpecs>,
    positionals,
    help: values.help === true,
  };
}

/** Reads `key=value`. @throws `usage` naming the option. */
export function keyValue(text: string, option: string): readonly [string, string] {
  const at = text.indexOf("=");
  if (at < 1) throw usage(`${option} ${JSON.stringify(text)}: expected key=value`);
  return [text.slice(0, at), text.slice(at + 1)];
}

/** Formats tags as `name=value`, sorted and separated by commas. */
export function tagsText(tags: Readonly<Record<string, string>>): string {
  return Object.entries(tags).sort(([a], [b]) => a < b ? -1 : 1)
    .map(([key, value]) => `${key}=${value}`).join(",");
}

/** Parses the values of a repeated `--tag name=value`. @throws `usage`. */
export function tagsIn(given: readonly string[]): Readonly<Record<string, string>> {
  return Object.fromEntries(given.map((it) => keyValue(it, "--tag")));
}
