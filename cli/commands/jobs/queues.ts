/** `mycnet queues`: shows job queues, and manages their jobs. */
import { shorten } from "@mycnet/protocols/text";
import { type JobInfo, MycnetError, type QueueStatus } from "../../../core/mod.ts";
import { bulkStates, jobStates } from "../../../plugins/data/queues/requests/wire.ts";
import { type Command, type CommandContext, defineCommand } from "../../command.ts";
import { confirm } from "../../confirm.ts";
import { readStdin } from "../../io.ts";
import { oneOf } from "../../one_of.ts";
import { type Cell, exitCodes, printable, printableJson } from "../../output.ts";
import { bulkOptions, changeMany, countOf, hasFilter, withProgress } from "./bulk_change.ts";
import { checkJson } from "../services/call.ts";
import { showKey } from "../sessions/session_data.ts";
import { ask, listOptions, printChange, printPages, type Subcommand } from "../subcommands.ts";
import type { AsJson } from "../../../plugins/shared/http/route_types.ts";

const options = {
  ...listOptions,
  id: { type: "string", value: "ID", description: "With add: the job's id, which deduplicates." },
  key: {
    type: "string",
    value: "KEY",
    description: "With add: the job's key. With --state: only the jobs of this key.",
  },
  delay: {
    type: "string",
    value: "TIME",
    description: "With add: a duration such as 1h, or a time in ISO 8601.",
  },
  priority: { type: "string", value: "P", description: "With add: critical, high, normal or low." },
  replace: { type: "boolean", description: "With add: replace the job that has this --id." },
  ...bulkOptions,
} as const;

type Context = CommandContext<typeof options>;

const priorities = ["critical", "high", "normal", "low"];
/** The endpoint's size limit for a request, in bytes. */
const maxInputBytes = 1024 * 1024;

function paramsOf({ positionals: [, queue] }: Context): { queue: string } {
  return { queue };
}

function list(context: Context, state: string): Promise<void> {
  oneOf(state, jobStates, "state");
  return printPages(context, async (after, limit) => {
    const { jobs, next } = await ask(context, "GET /api/v1/queues/:queue/jobs", {
      params: paramsOf(context),
      query: { state, after, limit },
    });
    return { rows: jobs, next };
  }, showJobs);
}

function noteOf({ paused, heldUntil, unreadable }: QueueStatus): string {
  return [
    paused && "paused",
    heldUntil !== undefined && `held until ${new Date(heldUntil).toISOString()}`,
    unreadable > 0 && `${unreadable} unreadable`,
  ].filter(Boolean).join(", ");
}

async function overview(context: Context): Promise<void> {
  const { out } = context;
  const all = await ask(context, "GET /api/v1/queues");
  if (out.json) return out.value(all);
  if (all.queues.length === 0) return out.note("There are no queues.");
  const head = [
    "QUEUE",
    ...jobStates.map((it) => it.toUpperCase()),
    "OLDEST WAIT",
    "WORKERS",
    "NOTE",
  ];
  out.table(
    head,
    all.queues.map((queue): Cell[] => [
      queue.name,
      ...jobStates.map((it) => `${queue.counts[it]}`),
      queue.counts.waiting === 0 ? "-" : `${Math.round(queue.oldestWaitingMs / 1000)} s`,
      `${queue.workers.length}`,
      ["yellow", noteOf(queue)],
    ]),
  );
}

function showJobs({ out }: Pick<Context, "out">, jobs: readonly AsJson<JobInfo>[]): void {
  const time = jobs[0].state === "delayed" ? "DUE" : "SINCE";
  out.table(
    ["ID", "KEY", "STATE", time, "ATTEMPTS", "NODE", "PROBLEM"],
    jobs.map((it) => [
      showKey(it.id),
      showKey(it.key ?? ""),
      it.state,
      `${it.at}`,
      `${it.attempts}`,
      it.node ?? "",
      showKey(shorten(it.unreadable ?? it.failures.at(-1)?.reason ?? "", 100)),
    ]),
  );
}

async function get(context: Context, id: string): Promise<void> {
  const { out } = context;
  const job = await ask(context, "GET /api/v1/queues/:queue/job", {
    params: paramsOf(context),
    query: { id },
  });
  if (out.json) return out.value(job);
  showJobs(context, [job]);
  const { input, progress, result, unreadable, failures } = job;
  out.line(`\n${printableJson({ input, progress, result, unreadable }, 2)}`);
  if (failures.length === 0) return;
  out.line();
  out.table(
    ["FAILED AT", "NODE", "REASON"],
    failures.flatMap(({ at, node, reason, causes = [] }) => [
      [`${at}`, node, showKey(reason)],
      ...causes.map((it) => ["", "", `caused by: ${showKey(it)}`]),
    ]),
  );
  const stack = failures.findLast((it) => it.stack !== undefined)?.stack;
  if (stack !== undefined) out.line(`\n${stack.split("\n").map(printable).join("\n")}`);
}

async function add(context: Context, json: string): Promise<void> {
  const { io, out, options: { id, key, delay, priority, replace } } = context;
  const body = json === "-"
    ? checkJson(await readStdin(io, maxInputBytes), "standard input")
    : checkJson(json, "the job's input");
  const added = await ask(context, "POST /api/v1/queues/:queue/add", {
    params: paramsOf(context),
    query: { id, key, delay, priority: oneOf(priority, priorities, "--priority"), replace },
    rawBody: body,
  });
  if (out.json) return out.value(added);
  out.line(printable(added.id));
  if (added.duplicate) out.note("Nothing was added: the queue already knows this id.");
}

async function deleteOne(context: Context, id: string): Promise<void> {
  await confirm(context, `Delete the job ${showKey(id)} for good`);
  const answer = await ask(context, "POST /api/v1/queues/:queue/delete", {
    params: paramsOf(context),
    query: { id },
  });
  printChange(context, answer, [
    "Deleted the job.",
    "Nothing was deleted: the job is running. Cancel it first.",
  ]);
}

async function destroy(context: Context): Promise<void> {
  const { out, positionals: [, name] } = context;
  const { counts } = await ask(context, "GET /api/v1/queues/:queue", { params: paramsOf(context) });
  const total = Object.values(counts).reduce((sum, it) => sum + it, 0);
  const jobs = `all its jobs (now ${total.toLocaleString("en")})`;
  await confirm(context, `Delete the queue ${name} and ${jobs} for good`);
  const deleted = await withProgress(context, total, "jobs", async () => {
    const page = await ask(context, "POST /api/v1/queues/:queue/destroy", {
      params: paramsOf(context),
    });
    return { changed: page.deleted, isDone: page.isDone };
  });
  if (out.json) out.value({ deleted });
  else out.note(`Deleted the queue ${name} and its ${countOf(deleted, "jobs")}.`);
}

/** Returns a subcommand that changes the job with an id, or those that `--state` selects. */
function oneOrMany(
  action: "retry" | "cancel" | "delete",
  changeOne: (context: Context, id: string) => Promise<void>,
): Subcommand<Context> {
  return (context: Context, id?: string): Promise<void> => {
    const { key } = context.options;
    if (id === undefined) {
      return changeMany(context, {
        action,
        noun: "jobs",
        states: bulkStates[action],
        key,
      });
    }
    if (key === undefined && !hasFilter(context)) return changeOne(context, id);
    throw new MycnetError("usage", `queues ${action}: give an id or a filter, but not both`);
  };
}

/** Returns a subcommand that changes a job, and then says one of two things. */
function changeJob(
  verb: "retry" | "cancel",
  ...notes: string[]
): (context: Context, id: string) => Promise<void> {
  return async (context, id) => {
    const answer = await ask(context, `POST /api/v1/queues/:queue/${verb}`, {
      params: paramsOf(context),
      query: { id },
    });
    printChange(context, answer, notes);
  };
}

function changeQueue(verb: "pause" | "resume", note: string): (context: Context) => Promise<void> {
  return async (context) => {
    const answer = await ask(context, `POST /api/v1/queues/:queue/${verb}`, {
      params: paramsOf(context),
    });
    printChange(context, answer, [note]);
  };
}

const subcommands: Readonly<Record<string, Subcommand<Context>>> = {
  list,
  get,
  add,
  retry: oneOrMany(
    "retry",
    changeJob(
      "retry",
      "The job is waiting again.",
      "Nothing to do: the job is waiting, running or completed.",
    ),
  ),
  cancel: oneOrMany(
    "cancel",
    changeJob("cancel", "Cancelled the job.", "Nothing to do: the job has finished."),
  ),
  delete: oneOrMany("delete", deleteOne),
  destroy,
  pause: changeQueue("pause", "Paused. Running jobs finish, and no others start."),
  resume: changeQueue("resume", "Resumed."),
};

export const queues: Command = defineCommand({
  summary: "Show job queues, and add, list, retry or delete their jobs.",
  usage: [
    "queues [options]",
    "queues list <queue> <state> [--limit N]",
    "queues get <queue> <id>",
    "queues add <queue> <json> [--id ID] [--key KEY] [--delay TIME] [--priority P] [--replace]",
    "queues retry|cancel|delete <queue> <id>",
    "queues retry|cancel|delete <queue> --state STATE [--key KEY] [--since TIME] [--until TIME] [--yes]",
    "queues destroy <queue> [--yes]",
    "queues pause|resume <queue>",
  ],
  details: `The states are ${jobStates.join(", ")}.\n\n` +
    "add reads the JSON from standard input if it is -. Only the workers check it against the schema.\n\n" +
    "With --state instead of an id, retry, cancel and delete change all selected jobs. They count\n" +
    "them first, and ask for confirmation. destroy deletes a queue with all its jobs.",
  options,
  async run(context) {
    const [name, , ...rest] = context.positionals;
    if (name === undefined) await overview(context);
    else await subcommands[name](context, ...rest);
    return exitCodes.ok;
  },
});
