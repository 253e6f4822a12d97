/** Changes many jobs or runs: counts them, asks for confirmation, and shows the progress. */
import { didYouMean, MycnetError, parseDuration } from "../../../core/mod.ts";
import {
  type ConfirmedSelection,
  isoTime,
  rangeEndOf,
} from "../../../plugins/shared/http/bulk_routes.ts";
import type { CommandContext } from "../../command.ts";
import { confirm } from "../../confirm.ts";
import { progressBar } from "../backup/display.ts";
import { ask, type listOptions } from "../subcommands.ts";
import type { QueryOf } from "../../../plugins/catalog/admin_api.ts";

export const bulkOptions = {
  state: {
    type: "string",
    value: "STATE",
    description: "Change all in this state, and not one id.",
  },
  since: {
    type: "string",
    value: "TIME",
    description: "With --state: only from this time on, such as 2h (ago) or 2030-01-31T12:00Z.",
  },
  until: {
    type: "string",
    value: "TIME",
    description: "With --state: only before this time, or the end of this day.",
  },
  yes: { type: "boolean", short: "y", description: "Do not ask for confirmation." },
} as const;

type Context = CommandContext<typeof listOptions & typeof bulkOptions>;
type Filter = QueryOf<"GET /api/v1/queues/:queue/count">;
type Noun = "jobs" | "runs";

const wordings = {
  retry: { question: "Retry", done: "Retried" },
  cancel: { question: "Cancel", done: "Cancelled" },
  delete: { question: "Delete", done: "Deleted" },
} as const;

/** A change of all that the options select. */
export interface BulkChange {
  readonly action: keyof typeof wordings;
  readonly noun: Noun;
  /** The states to which the action applies. */
  readonly states: readonly string[];
  readonly key?: string | undefined;
  readonly version?: string | undefined;
}

/** True if an option selects by state or time. */
export function hasFilter({ options: { state, since, until } }: Context): boolean {
  return (state ?? since ?? until) !== undefined;
}

/** Formats a number of jobs or runs, such as `1 failed job`. */
export function countOf(count: number, plural: string): string {
  return `${count.toLocaleString("en")} ${count === 1 ? plural.slice(0, -1) : plural}`;
}

/** Applies a change through the routes `count` and `bulk`. */
export async function changeMany(
  context: Context,
  { action, noun, states, key, version }: BulkChange,
): Promise<void> {
  const { out, options, positionals: [, name] } = context;
  const state = checkState(options.state, action, states);
  const since = timeOf(context, "since");
  const until = timeOf(context, "until");
  const filter: Filter = { state, key, version, since, until };
  const { total, selection } = await count(context, noun, filter);
  const describe = (count: number): string =>
    [
      `${countOf(count, `${state} ${noun}`)} of ${name}`,
      key !== undefined && `with the key ${JSON.stringify(key)}`,
      version !== undefined && `on version ${version}`,
      since && `since ${since}`,
      until && `until ${until}`,
    ].filter(Boolean).join(" ");
  let changed = 0;
  let skipped = 0;
  if (total > 0) {
    await confirm(context, `${wordings[action].question} ${describe(total)}`);
    // With --yes nobody has seen the count, so runs that wake meanwhile need not be left out.
    const confirmed = context.options.yes ? undefined : selection;
    let after = confirmed?.after;
    changed = await withProgress(context, total, noun, async () => {
      const query = { action, ...filter, ...confirmed, after };
      const page = noun === "jobs"
        ? await ask(context, "POST /api/v1/queues/:queue/bulk", { params: { queue: name }, query })
        : await ask(context, "POST /api/v1/workflows/:workflow/bulk", {
          params: { workflow: name },
          query,
        });
      after = page.next;
      skipped += page.matched - page.changed;
      return { changed: page.changed, isDone: after === undefined };
    });
  }
  if (out.json) return out.value({ matched: total, changed });
  out.note(`${wordings[action].done} ${describe(changed)}.`);
  const gone = total - changed - skipped;
  if (gone > 0) {
    const cause =
      "Their state has changed since the count. With --yes, only the present state counts.";
    out.note(`Left ${countOf(gone, noun)} alone. ${cause}`);
  }
  if (action !== "retry" || skipped === 0) return;
  const rule = "A job or child that belongs to a run is retried through that run.";
  out.note(`Left ${countOf(skipped, noun)} alone. ${rule}`);
}

/** Repeats a request until it is done, with a progress bar. Returns how many it has changed. */
export async function withProgress(
  context: Context,
  total: number,
  noun: Noun,
  step: () => Promise<{ readonly changed: number; readonly isDone: boolean }>,
): Promise<number> {
  let changed = 0;
  try {
    using bar = progressBar(context, "", noun);
    while (true) {
      bar.onProgress(changed, Math.max(changed, total));
      const page = await step();
      changed += page.changed;
      if (page.isDone) return changed;
    }
  } catch (error) {
    if (changed > 0 && !context.out.json) {
      context.out.note(`Stopped after at least ${countOf(changed, noun)}. Repeat it for the rest.`);
    }
    throw error;
  }
}

async function count(
  context: Context,
  noun: Noun,
  filter: Filter,
): Promise<{ total: number; selection: ConfirmedSelection | undefined }> {
  const [, name] = context.positionals;
  using _bar = progressBar(context, "Counting…");
  let total = 0;
  let selection: ConfirmedSelection | undefined;
  let after: string | undefined;
  do {
    const query: Filter = { ...filter, after };
    const page = noun === "jobs"
      ? await ask(context, "GET /api/v1/queues/:queue/count", { params: { queue: name }, query })
      : await ask(context, "GET /api/v1/workflows/:workflow/count", {
        params: { workflow: name },
        query,
      });
    total += page.matched;
    selection ??= page.selection;
    after = page.next;
  } while (after !== undefined);
  return { total, selection };
}

function checkState(state: string | undefined, action: string, states: readonly string[]): string {
  if (state !== undefined && states.includes(state)) return state;
  const problem = state === undefined
    ? `${action}: expected an id, or --state with one of ${states.join(", ")}`
    : `--state ${JSON.stringify(state)}: ${action} applies only to ${states.join(", ")}` +
      didYouMean(state, states);
  throw new MycnetError("usage", problem);
}

/** Returns an option's time in ISO 8601. A duration counts back from now. */
function timeOf({ options, runtime }: Context, name: "since" | "until"): string | undefined {
  const text = options[name];
  if (text === undefined) return undefined;
  try {
    if (isoTime.test(text)) {
      return new Date(name === "until" ? rangeEndOf(text) : text).toISOString();
    }
    return new Date(runtime.host.wallTime() - parseDuration(text)).toISOString();
  } catch {
    const expected = "expected a duration such as 2h, or a time such as 2030-01-31T12:00Z";
    throw new MycnetError("usage", `--${name} ${JSON.stringify(text)}: ${expected}`);
  }
}
