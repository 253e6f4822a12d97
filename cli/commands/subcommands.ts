/** The common parts of `mycnet queues` and `mycnet workflows`. */
import { MycnetError } from "../../core/kernel/errors.ts";
import { didYouMean } from "../../core/kernel/nearest.ts";
import { AdminClient, adminOptions, explainMissingRoute } from "../admin_client.ts";
import { type CommandContext, exitCodes } from "../command.ts";
import { limitOf } from "./sessions/session_data.ts";

export const listOptions = {
  ...adminOptions,
  limit: {
    type: "string",
    value: "N",
    description: "With list: the most rows. Default: 1000, or all with --json.",
  },
} as const;

export type ListContext = CommandContext<typeof listOptions>;

/** Subcommands by name. Each gets the arguments after the queue or workflow. */
export type Verbs<Context> = Readonly<
  Record<string, [usage: string, run: (context: Context, ...rest: string[]) => Promise<void>]>
>;

const limitMs = 20_000;

/** Refuses options that the subcommand would ignore. @param verbsOf those that take each option. */
export function refuseOtherOptions(
  { options, positionals: [verb] }: ListContext,
  verbsOf: Readonly<Record<string, readonly string[]>>,
): void {
  for (const [name, value] of Object.entries<unknown>(options)) {
    const verbs = verbsOf[name];
    if (value === undefined || value === false || (verbs?.includes(verb) ?? true)) continue;
    throw new MycnetError("usage", `--${name}: applies only to ${verbs.join(", ")}`);
  }
}

/** A command of the form `<command> <verb> <name> …`, whose routes are under its own name. */
export class Subcommands {
  readonly #command: string;

  constructor(command: string) {
    this.#command = command;
  }

  /** Sends a request about the named queue or workflow or, without a path, about all. */
  async ask<T>(
    context: ListContext,
    method: "GET" | "POST",
    path?: string,
    query: object = {},
    body?: string,
  ): Promise<T> {
    const own = path === undefined ? "" : `/${encodeURIComponent(context.positionals[1])}/${path}`;
    const given = Object.entries(query).filter(([, value]) => value !== undefined);
    const url = `/api/v1/${this.#command}${own}?${new URLSearchParams(given)}`;
    const headers = { "content-type": "application/json" };
    // Nodes of an earlier release have the command, but not all of its routes.
    const isBulk = path === "count" || path === "bulk";
    const feature = ["mycnet", this.#command, context.positionals[0], isBulk && "--state"];
    const response = await (await AdminClient.open(context))
      .ask(url, { method, limitMs, ...(body && { body, headers }) })
      .catch(explainMissingRoute(feature.filter(Boolean).join(" ")));
    return response.status === 204 ? undefined as T : await response.json();
  }

  /** Prints the jobs or runs of a state page by page, up to `--limit`. */
  async list<T>(
    context: ListContext,
    path: "jobs" | "runs",
    state: string,
    showTable: (context: ListContext, rows: readonly T[]) => void,
  ): Promise<void> {
    type Page = Record<typeof path, T[]> & { next?: string };
    const { out, io } = context;
    for (let [left, after] = [limitOf(context), ""]; !io.stdout.broken;) {
      const query = { state, after, limit: Math.min(left, 1000) };
      const { [path]: rows, next } = await this.ask<Page>(context, "GET", path, query);
      if (out.json) rows.forEach((it) => out.value(it));
      else if (rows.length > 0) showTable(context, rows);
      else if (after === "") out.note("None were found.");
      if (next === undefined) return;
      [left, after] = [left - rows.length, next];
      if (left === 0) return out.note("There may be more. Raise --limit.");
    }
  }

  /** Posts to the verb's route, and says whether that changed anything. */
  async change(
    context: ListContext,
    query: object,
    [done, notDone]: readonly string[],
    body?: string,
  ): Promise<void> {
    const { out, positionals: [verb] } = context;
    const answer = await this.ask<{ changed: boolean }>(context, "POST", verb, query, body);
    const changed = answer?.changed ?? true;
    if (out.json) out.value({ changed });
    else out.note(changed ? done : notDone);
  }

  usage(verbs: Verbs<never>): string[] {
    const lines = Object.entries(verbs).map(([verb, [usage]]) => `${verb} ${usage}`);
    return ["[options]", ...lines].map((it) => `${this.#command} ${it}`);
  }

  /** Checks the arguments, and runs their subcommand or else the overview. */
  async run<Context extends ListContext>(
    context: Context,
    verbs: Verbs<Context>,
    overview: (context: Context) => Promise<void>,
  ): Promise<number> {
    const [verb, ...rest] = context.positionals;
    refuseOtherOptions(context, { limit: ["list"] });
    if (verb === undefined) await overview(context);
    else if (!Object.hasOwn(verbs, verb)) {
      const unknown = JSON.stringify(verb) + didYouMean(verb, Object.keys(verbs));
      throw new MycnetError("usage", `${this.#command}: unknown subcommand ${unknown}`);
    } else {
      const [usage, run] = verbs[verb];
      const words = usage.split(" ").filter((it) => !it.startsWith("[--"));
      if (rest.length > words.length || words[rest.length]?.startsWith("<")) {
        throw new MycnetError("usage", `${this.#command} ${verb}: expected ${usage}`);
      }
      await run(context, ...rest.slice(1));
    }
    return exitCodes.ok;
  }
}
