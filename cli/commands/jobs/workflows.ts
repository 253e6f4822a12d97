/** `mycnet workflows`: shows workflows, and manages their runs. */
import {
  MycnetError,
  type RunSummary,
  type StepInfo,
  type StepProgress,
} from "../../../core/mod.ts";
import type { RunPage } from "../../../plugins/shared/views/workflow_views.ts";
import { bulkStates } from "../../../plugins/data/workflows/requests/bulk_wire.ts";
import { runStates } from "../../../plugins/data/workflows/state/records.ts";
import { type Command, type CommandContext, defineCommand } from "../../command.ts";
import { confirm } from "../../confirm.ts";
import { oneOf } from "../../one_of.ts";
import { type Cell, exitCodes, printableJson } from "../../output.ts";
import { bulkOptions, changeMany, hasFilter } from "./bulk_change.ts";
import { checkJson } from "../services/call.ts";
import { showKey } from "../sessions/session_data.ts";
import {
  ask,
  type ListContext,
  listOptions,
  printChange,
  printPages,
  type Subcommand,
} from "../subcommands.ts";
import type { AsJson } from "../../../plugins/shared/http/route_types.ts";

const options = {
  ...listOptions,
  force: { type: "boolean", description: "With cancel: end the run at once, and undo nothing." },
  ...bulkOptions,
  "run-version": {
    type: "string",
    value: "N",
    description: "With --state: only the runs on this version of the workflow.",
  },
} as const;

type Context = CommandContext<typeof options>;

function paramsOf({ positionals: [, workflow] }: Context): { workflow: string } {
  return { workflow };
}

function list(context: Context, state: string): Promise<void> {
  oneOf(state, runStates, "state");
  return printPages(context, async (after, limit) => {
    const { runs, next } = await ask(context, "GET /api/v1/workflows/:workflow/runs", {
      params: paramsOf(context),
      query: { state, after, limit },
    });
    return { rows: runs, next };
  }, showRuns);
}

async function overview(context: Context): Promise<void> {
  const { out } = context;
  const all = await ask(context, "GET /api/v1/workflows");
  if (out.json) return out.value(all);
  if (all.workflows.length === 0) return out.note("No node hosts a workflow.");
  out.table(
    ["WORKFLOW", ...runStates.map((it) => it.toUpperCase()), "HOSTS", "UNFINISHED", "PROBLEM"],
    all.workflows.map(({ name, counts, hosts, versions = {}, problem = "" }): Cell[] => [
      name,
      ...runStates.map((it) => `${counts?.[it] ?? "-"}`),
      `${hosts.length}`,
      Object.entries(versions).map(([version, runs]) => `v${version}: ${runs}`).join(", ") || "-",
      ["yellow", problem],
    ]),
  );
}

function showRuns({ out }: ListContext, runs: readonly AsJson<RunSummary>[]): void {
  out.table(
    ["ID", "VERSION", "STATE", "SINCE", "WAKES", "REASON"],
    runs.map((it) => [
      showKey(it.id),
      `${it.version}`,
      it.state,
      `${it.changedAt}`,
      `${it.wakesAt ?? "-"}`,
      showKey(it.reason ?? ""),
    ]),
  );
}

/** Reads a run with all its steps. */
async function readRun(context: Context, id: string): Promise<AsJson<RunPage>> {
  const steps: AsJson<StepInfo>[] = [];
  for (let [from, first]: [number, AsJson<RunPage>?] = [0];;) {
    const page: AsJson<RunPage> = await ask(context, "GET /api/v1/workflows/:workflow/run", {
      params: paramsOf(context),
      query: { id, from },
    });
    if (page.incarnation !== (first ??= page).incarnation) return readRun(context, id);
    steps.push(...page.steps);
    if (page.next === undefined) return { ...page, steps };
    from = page.next;
  }
}

/** Names a wait by its signal, and not by its generated name. */
function stepLabel(name: string): string {
  const [, signal] = /^@signal:(.*)#\d+$/.exec(name) ?? [];
  return signal === undefined ? showKey(name) : `wait for ${showKey(signal)}`;
}

function stateCell({ state, timedOut }: AsJson<StepProgress> & Partial<AsJson<StepInfo>>): Cell {
  if (timedOut) return ["yellow", "timed out"];
  return state === "failed" || state === "stuck" ? ["red", state] : state;
}

/** Returns the row of a step or an undo, and one for each of its failed attempts. */
function timelineRows(step: AsJson<StepProgress> & Partial<AsJson<StepInfo>>): Cell[][] {
  const { name, kind = "", attempts, endedAt, dueAt, error, target, undo, earlier } = step;
  const outcome = [
    target && `${target.name}/${showKey(target.id)}`,
    dueAt && `until ${dueAt}`,
    error && showKey(error),
    printableJson(step.result),
  ];
  const earlierRows: Cell[][] = earlier === undefined ? [] : [
    [`${earlier.startedAt}`, stepLabel(name!), kind, "undone", "", ""],
    ...timelineRows(earlier.undo),
  ];
  return [
    ...earlierRows,
    [
      `${step.startedAt ?? endedAt ?? ""}`,
      name === undefined ? "  undo" : stepLabel(name),
      kind,
      stateCell(step),
      `${attempts || ""}`,
      outcome.filter(Boolean).join(" "),
    ],
    ...step.failures.map(({ at, node, reason }): Cell[] =>
      [`${at}`, "  attempt", "", "failed", "", `on ${node}: ${showKey(reason)}`].map((
        it,
      ) => ["dim", it])
    ),
    ...(undo ? timelineRows(undo) : []),
  ];
}

async function show(context: Context, id: string): Promise<void> {
  const { out } = context;
  const run = await readRun(context, id);
  if (out.json) return out.value(run);
  const { startedAt, input, status, result, parent, signals, steps } = run;
  const pendingSignals = signals.length > 0 ? signals : undefined;
  showRuns(context, [run]);
  out.line(`\n${printableJson({ startedAt, input, status, result, parent, pendingSignals }, 2)}`);
  if (steps.length === 0) return;
  out.line();
  out.table(["TIME", "STEP", "KIND", "STATE", "ATTEMPTS", "OUTCOME"], steps.flatMap(timelineRows));
}

async function signal(context: Context, id: string, name: string, json?: string): Promise<void> {
  const body = json === undefined ? undefined : checkJson(json, "the signal's value");
  const answer = await ask(context, "POST /api/v1/workflows/:workflow/signal", {
    params: paramsOf(context),
    query: { id, name },
    rawBody: body,
  });
  printChange(context, answer, ["Sent the signal."]);
}

async function cancel(context: Context, id: string): Promise<void> {
  const { force = false } = context.options;
  const answer = await ask(context, "POST /api/v1/workflows/:workflow/cancel", {
    params: paramsOf(context),
    query: { id, force },
  });
  printChange(context, answer, [
    force ? "Cancelled the run, without undoing its steps." : "The run is being cancelled.",
    "Nothing to do: the run has ended, or is already being undone.",
  ]);
}

function resume(verb: "retry" | "skip", states: string): typeof show {
  const notes = ["Resumed the run.", `Nothing to do: the run is not ${states}.`];
  return async (context, id) => {
    const answer = await ask(context, `POST /api/v1/workflows/:workflow/${verb}`, {
      params: paramsOf(context),
      query: { id },
    });
    printChange(context, answer, notes);
  };
}

async function deleteOne(context: Context, id: string): Promise<void> {
  await confirm(context, `Delete the run ${showKey(id)} for good`);
  const answer = await ask(context, "POST /api/v1/workflows/:workflow/delete", {
    params: paramsOf(context),
    query: { id },
  });
  printChange(context, answer, [
    "Deleted the run.",
    "Nothing to do: there is no such run.",
  ]);
}

/** Returns a subcommand that changes the run with an id, or those that `--state` selects. */
function oneOrMany(
  action: "retry" | "cancel" | "delete",
  changeOne: typeof show,
): Subcommand<Context> {
  return (context: Context, id?: string): Promise<void> => {
    const { force, "run-version": version } = context.options;
    if (id === undefined) {
      if (force) throw new MycnetError("usage", "--force: applies only to one run; give its id");
      const states = bulkStates[action];
      return changeMany(context, { action, noun: "runs", states, version });
    }
    if (version === undefined && !hasFilter(context)) return changeOne(context, id);
    throw new MycnetError("usage", `workflows ${action}: give an id or a filter, but not both`);
  };
}

const subcommands: Readonly<Record<string, Subcommand<Context>>> = {
  list,
  show,
  signal,
  cancel: oneOrMany("cancel", cancel),
  retry: oneOrMany("retry", resume("retry", "failed, cancelled, stuck or blocked")),
  delete: oneOrMany("delete", deleteOne),
  skip: resume("skip", "stuck"),
};

export const workflows: Command = defineCommand({
  summary: "Show workflows, and list, signal, cancel, retry or delete their runs.",
  usage: [
    "workflows [options]",
    "workflows list <workflow> <state> [--limit N]",
    "workflows show <workflow> <id>",
    "workflows signal <workflow> <id> <name> [json]",
    "workflows cancel <workflow> <id> [--force]",
    "workflows retry|delete|skip <workflow> <id>",
    "workflows cancel|retry|delete <workflow> --state STATE [--since TIME] [--until TIME] [--run-version N]",
  ],
  details: `The states are ${runStates.join(", ")}.\n\n` +
    "With --state instead of an id, retry, cancel and delete change all selected runs. They count\n" +
    "them first, and ask for confirmation. Only finished runs can be deleted.\n\n" +
    "skip counts a stuck step as failed, or gives up a stuck undo. Reverse its effect by hand first.",
  options,
  async run(context) {
    const [name, , ...rest] = context.positionals;
    if (name === undefined) await overview(context);
    else await subcommands[name](context, ...rest);
    return exitCodes.ok;
  },
});
