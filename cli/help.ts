/** The help of the program and of its commands. */
import { allOptions, type Command, type Commands } from "./command.ts";
import { alternatives, commandGroups } from "./help_topics.ts";
import { exitCodes, type Output } from "./output.ts";

const exitMeanings: readonly (readonly [number, string])[] = [
  [exitCodes.ok, "success"],
  [exitCodes.failed, "the command failed"],
  [exitCodes.usage, "invalid arguments"],
  [exitCodes.unreachable, "the node is unreachable"],
  [exitCodes.refused, "the token is invalid or lacks permission"],
  [exitCodes.interrupted, "interrupted by a signal"],
];

/** Two columns, indented. */
function columns(rows: readonly (readonly [string, string])[]): readonly string[] {
  const width = Math.max(0, ...rows.map(([left]) => left.length));
  return rows.map(([left, right]) => `  ${left.padEnd(width)}  ${right}`.trimEnd());
}

function section(out: Output, title: string, lines: readonly string[]): readonly string[] {
  return ["", out.style("bold", `${title}:`), ...lines];
}

/** Breaks a command line that is too long for a terminal before an optional part. */
function commandLines(line: string): string[] {
  const lines = ["  mycnet"];
  for (const part of line.split(/ (?=\[)/)) {
    if (lines.at(-1)!.length + part.length >= 100 && part.startsWith("[")) lines.push("     ");
    lines[lines.length - 1] += ` ${part}`;
  }
  return lines;
}

function exitSection(out: Output): readonly string[] {
  return section(out, "Exit codes", columns(exitMeanings.map(([code, text]) => [`${code}`, text])));
}

/** Lists commands by task. Those in no group, such as an application's own, come last. */
function commandSections(out: Output, rows: readonly (readonly [string, string])[]): string[] {
  const lines = new Map(columns(rows).map((line, at) => [rows[at][0], line]));
  const grouped = Object.values(commandGroups).flat();
  const others = [...lines.keys()].filter((it) => !grouped.includes(it));
  return Object.entries({ ...commandGroups, "Other commands": others }).flatMap(
    ([title, names]) => {
      const own = names.flatMap((it) => lines.get(it) ?? []);
      return own.length === 0 ? [] : section(out, title, own);
    },
  );
}

function alternativesSection(out: Output, name: string): readonly string[] {
  const similar = alternatives.find((it) => Object.hasOwn(it, name));
  return similar === undefined
    ? []
    : section(out, "Which command to use", columns(Object.entries(similar)));
}

/** Help for the whole program. */
export async function programHelp(
  commands: Commands,
  version: string,
  out: Output,
): Promise<string> {
  const rows = await Promise.all(
    Object.entries(commands).map(async ([name, load]) => [name, (await load()).summary] as const),
  );
  return [
    `mycnet ${version}: a cluster runtime for Deno and TypeScript`,
    ...section(out, "Usage", ["  mycnet <command> [options]"]),
    ...commandSections(out, rows),
    ...section(
      out,
      "Options",
      columns([
        ["-h, --help", "Show general help, or help for a command."],
        ["-V, --version", "Show the version."],
      ]),
    ),
    ...section(
      out,
      "Environment",
      columns([
        [
          "MYCNET_CONFIG",
          "The configuration file. Default: the nearest deno.json with a mycnet key.",
        ],
        ["MYCNET_CONFIG_OVERLAY", "A second configuration file, applied over the first."],
        ["MYCNET_ADMIN", "The URL of the admin endpoint, like --admin."],
        ["MYCNET_TOKEN", "The admin token, like --token."],
        ["MYCNET_JOIN_TOKEN", "The join token for `mycnet join`."],
        ["MYCNET_STATE_KEY_PATH", "The file with the key that encrypts the state folder."],
        ["NO_COLOR", "Set to any value to turn off colours."],
      ]),
    ),
    ...exitSection(out),
  ].join("\n");
}

/** Help for one command. */
export function commandHelp(name: string, command: Command, out: Output): string {
  const rows = Object.entries(allOptions(command)).map(([name, spec]): [string, string] => {
    const short = spec.short === undefined ? "    " : `-${spec.short}, `;
    const value = spec.type === "boolean" ? "" : ` <${spec.value ?? "value"}>`;
    return [`${short}--${name}${value}`, spec.description];
  });
  return [
    command.summary,
    ...section(out, "Usage", command.usage.flatMap(commandLines)),
    ...(command.examples ? section(out, "Examples", command.examples.flatMap(commandLines)) : []),
    ...(command.details === undefined ? [] : ["", command.details.trim()]),
    ...alternativesSection(out, name),
    ...section(out, "Options", columns(rows)),
    ...exitSection(out),
  ].join("\n");
}
