/**
 * Checks a command line against the usage lines of its command, so that no command counts its own
 * arguments and help cannot differ from what is accepted.
 *
 * - `get` or `stop|start` is a subcommand. It follows the command's name.
 * - `<key>` is a required argument, and `[key]` an optional one. With `...` there may be several.
 * - An option that some lines name is refused with the subcommands of the other lines.
 */
import { didYouMean, MycnetError } from "../core/mod.ts";

/** The parts of a command that say what it takes. */
interface Command {
  readonly usage: readonly string[];
  readonly options: Readonly<Record<string, { readonly type: string }>>;
}

/** One usage line. */
interface Form {
  /** Empty if the line has no subcommand. */
  readonly subcommands: readonly string[];
  /** The placeholders of the arguments after the subcommand. */
  readonly takes: readonly string[];
  readonly options: readonly string[];
}

/** A word, or a group in brackets. */
const wordPattern = /\[[^\]]*\]|<[^>]*>\S*|\S+/g;

function parseForm(line: string, { options: specs }: Command): Form {
  const words = line.match(wordPattern)!.slice(1);
  const subcommands = /^[a-z]/.test(words[0] ?? "") ? words.shift()!.split("|") : [];
  const takes = words.filter((word, at) => {
    const previous = words[at - 1] ?? "";
    const isValue = previous.startsWith("--") && specs[previous.slice(2)].type === "string";
    return !isValue && !/^\[?-./.test(word) && word !== "[options]";
  });
  const options = [...line.matchAll(/--([a-z-]+)/g)].map(([, name]) => name);
  return { subcommands, takes, options };
}

/** Returns the subcommands of a command, in the order of its usage lines. */
export function subcommandsOf(command: Command): string[] {
  return [...new Set(command.usage.flatMap((it) => parseForm(it, command).subcommands))];
}

function fits({ takes }: Form, count: number): boolean {
  const least = takes.filter((it) => !it.startsWith("[")).length;
  const most = takes.some((it) => it.includes("...")) ? Infinity : takes.length;
  return count >= least && count <= most;
}

/**
 * @param given the names of the options on the command line.
 * @throws `usage` if no usage line has these arguments and options.
 */
export function checkUsage(
  name: string,
  command: Command,
  positionals: readonly string[],
  given: readonly string[],
): void {
  const forms = command.usage.map((it) => parseForm(it, command));
  const [first] = positionals;
  const named = forms.filter((it) => it.subcommands.includes(first));
  const plain = forms.filter((it) => it.subcommands.length === 0);
  const isSubcommand = named.some((it) => fits(it, positionals.length - 1));
  // The name of a subcommand may also be an argument, as for a cron job that is called "run".
  if (!isSubcommand && !plain.some((it) => fits(it, positionals.length))) {
    throw wrongArguments(name, command, positionals, named.length > 0 ? named : plain);
  }

  const chosen = isSubcommand ? named : plain;
  for (const option of given) {
    const takers = forms.filter((it) => it.options.includes(option));
    if (takers.length === 0 || takers.some((it) => chosen.includes(it))) continue;
    const similar = didYouMean(
      `--${option}`,
      chosen.flatMap((it) => it.options).map((it) => `--${it}`),
    );
    const where = takers.map(({ subcommands, takes }) => {
      const required = takes.filter((it) => !it.startsWith("["));
      return [name, subcommands.join("|"), ...required].filter(Boolean).join(" ");
    });
    const message = `--${option}: applies only to ${[...new Set(where)].join(", ")}${similar}`;
    throw new MycnetError("usage", message);
  }
}

/** @param closest the lines of the given subcommand, or else those without one. */
function wrongArguments(
  name: string,
  command: Command,
  positionals: readonly string[],
  closest: readonly Form[],
): MycnetError {
  const [first] = positionals;
  const subcommands = subcommandsOf(command);
  const isKnown = subcommands.includes(first);
  if (first !== undefined && subcommands.length > 0 && !isKnown) {
    const unknown = JSON.stringify(first) + didYouMean(first, subcommands);
    return new MycnetError("usage", `${name}: unknown subcommand ${unknown}`);
  }
  if (closest.length === 0) {
    return new MycnetError("usage", `${name}: expected one of ${subcommands.join(", ")}`);
  }
  const title = isKnown ? `${name} ${first}` : name;
  const args = isKnown ? positionals.slice(1) : positionals;
  const { takes } = closest.reduce((a, b) => b.takes.length > a.takes.length ? b : a);
  const surplus = args.at(takes.length);
  const message = surplus === undefined
    ? `${title}: expected ${takes.join(" ")}`
    : `${title} does not take ${JSON.stringify(surplus)}`;
  return new MycnetError("usage", message);
}
