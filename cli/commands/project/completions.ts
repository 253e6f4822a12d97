/**
 * `mycnet completions`: generates a shell completion script from the command table. The script
 * contains every word, so completion starts no process.
 */
import { allOptions, type Command, defineCommand, exitCodes } from "../../command.ts";
import { subcommandsOf } from "../../usage.ts";

type Table = readonly (readonly [name: string, command: Command])[];

/**
 * A `case` statement for bash and zsh that sets `offer` from `name`, `word` and the 1-based `at`.
 */
function caseStatement(table: Table): string {
  const names = table.map(([name]) => name).join(" ");
  const branches = table.flatMap(([name, command]) => {
    const options = Object.keys(allOptions(command)).map((it) => `--${it}`).join(" ");
    const verbs = subcommandsOf(command).join(" ");
    return [
      `*:${name}:-*) offer="${options}" ;;`,
      ...verbs ? [`2:${name}:*) offer="${verbs}" ;;`] : [],
    ];
  });
  return `case "$at:$name:$word" in
    1:*|2:help:*) offer="help ${names}" ;;
    ${branches.join("\n    ")}
  esac`;
}

function bash(table: Table): string {
  return `_mycnet() {
  local at=$COMP_CWORD name=\${COMP_WORDS[1]} word=\${COMP_WORDS[COMP_CWORD]} offer=
  ${caseStatement(table)}
  COMPREPLY=($(compgen -W "$offer" -- "$word"))
}
complete -o default -F _mycnet mycnet`;
}

function zsh(table: Table): string {
  return `_mycnet() {
  local at=$((CURRENT - 1)) name=$words[2] word=$words[CURRENT] offer=
  ${caseStatement(table)}
  compadd -- $=offer || _files
}
compdef _mycnet mycnet`;
}

function fish(table: Table): string {
  const quoted = (text: string) => `'${text.replace(/['\\]/g, "\\$&")}'`;
  return table.flatMap(([name, command]) => {
    const within = `-n 'contains -- ${name} (commandline -opc)[2]'`;
    return [
      `-f -n __fish_use_subcommand -a ${name} -d ${quoted(command.summary)}`,
      ...subcommandsOf(command).map((verb) => `-f ${within} -n '__fish_is_nth_token 2' -a ${verb}`),
      ...Object.entries(allOptions(command)).map(([option, { type, description }]) =>
        `${within} -l ${option}${type === "string" ? " -r" : ""} -d ${quoted(description)}`
      ),
    ];
  }).map((it) => `complete -c mycnet ${it}`).join("\n");
}

const scripts = new Map(Object.entries({ bash, zsh, fish }));

export const completions: Command = defineCommand({
  summary: "Print a shell completion script.",
  usage: ["completions bash|zsh|fish"],
  details: "In ~/.bashrc:                 source <(mycnet completions bash)\n" +
    "In ~/.zshrc, after compinit:  source <(mycnet completions zsh)\n" +
    "In fish's config.fish:        mycnet completions fish | source",
  options: {},
  async run({ out, commands, positionals: [shell] }) {
    const write = scripts.get(shell)!;
    const script = write(
      await Promise.all(
        Object.entries(commands).map(async ([name, load]) => [name, await load()] as const),
      ),
    );
    if (out.json) out.value({ script });
    else out.line(script);
    return exitCodes.ok;
  },
});
