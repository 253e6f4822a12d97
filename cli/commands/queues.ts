/** `mycnet queues`: shows job queues, and manages their jobs. */
import type { JobInfo, QueueStatus } from "../../core/contracts/queues.ts";
import { MycnetError } from "../../core/kernel/errors.ts";
import { didYouMean } from "../../core/kernel/nearest.ts";
import { jobStates } from "../../plugins/queues/wire.ts";
import { AdminClient, adminOptions, explainMissingRoute } from "../admin_client.ts";
import { type Command, type CommandContext, defineCommand, exitCodes } from "../command.ts";
import { type Cell, printableJson } from "../output.ts";
import { limitOf, showKey } from "./session_data.ts";

const options = {
  ...adminOptions,
  limit: {
    type: "string",
    value: "N",
    description: "With list: the most jobs. Default: 1000, or all with --json.",
  },
} as const;

type Context = CommandContext<typeof options>;

const limitMs = 20_000;

async function ask<T>(
  context: Context,
  method: "GET" | "POST",
  path?: string,
  query = {},
): Promise<T> {
  const own = path === undefined ? "" : `/${encodeURIComponent(context.positionals[1])}/${path}`;
  const response = await (await AdminClient.open(context))
    .ask(`/api/v1/queues${own}?${new URLSearchParams(query)}`, { method, limitMs })
    .catch(explainMissingRoute("mycnet queues"));
  return response.status === 204 ? undefined as T : await response.json();
}

async function overview(context: Context): Promise<void> {
  const { out } = context;
  const all = await ask<{ queues: QueueStatus[] }>(context, "GET");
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
    all.queues.map(({ name, counts, oldestWaitingMs, workers, paused, unreadable }): Cell[] => [
      name,
      ...jobStates.map((it) => `${counts[it]}`),
      counts.waiting === 0 ? "-" : `${Math.round(oldestWaitingMs / 1000)} s`,
      `${workers.length}`,
      ["yellow", paused ? "paused" : unreadable > 0 ? `${unreadable} unreadable` : ""],
    ]),
  );
}

function showJobs({ out }: Context, jobs: readonly JobInfo[]): void {
  if (out.json) return jobs.forEach((it) => out.value(it));
  if (jobs.length === 0) return out.note("None were found.");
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
      showKey((it.unreadable ?? it.failures.at(-1)?.reason ?? "").slice(0, 100)),
    ]),
  );
}

async function list(context: Context, state: string): Promise<void> {
  for (let [left, after] = [limitOf(context), ""]; !context.io.stdout.broken;) {
    const query = { state, after, limit: Math.min(left, 1000) };
    const { jobs, next } = await ask<{ jobs: JobInfo[]; next?: string }>(
      context,
      "GET",
      "jobs",
      query,
    );
    showJobs(context, jobs);
    if (next === undefined) return;
    [left, after] = [left - jobs.length, next];
    if (left === 0) return context.out.note("There are more. Raise --limit.");
  }
}

async function get(context: Context, id: string): Promise<void> {
  const { out } = context;
  const job = await ask<JobInfo>(context, "GET", "job", { id });
  showJobs(context, [job]);
  if (out.json) return;
  const { input, progress, result, unreadable, failures } = job;
  out.line(`\n${printableJson({ input, progress, result, unreadable }, 2)}`);
  if (failures.length === 0) return;
  out.line();
  out.table(
    ["FAILED AT", "NODE", "REASON"],
    failures.map((it) => [`${it.at}`, it.node, showKey(it.reason)]),
  );
}

/** Returns a subcommand that changes a queue or a job, and then says one of two things. */
function change(done: string, notDone = ""): (context: Context, id?: string) => Promise<void> {
  return async (context, id) => {
    const { out, positionals: [verb] } = context;
    const query = id === undefined ? {} : { id };
    const { changed = true } = await ask<{ changed?: boolean }>(context, "POST", verb, query) ?? {};
    if (out.json) out.value({ changed });
    else out.note(changed ? done : notDone);
  };
}

const verbs: Readonly<Record<string, [usage: string, run: typeof get]>> = {
  list: ["<queue> <state>", list],
  get: ["<queue> <id>", get],
  retry: [
    "<queue> <id>",
    change("The job is waiting again.", "Nothing to do: the job is waiting, running or completed."),
  ],
  cancel: ["<queue> <id>", change("Cancelled the job.", "Nothing to do: the job has finished.")],
  pause: ["<queue>", change("Paused. Running jobs finish, and no others start.")],
  resume: ["<queue>", change("Resumed.")],
};

export const queues: Command = defineCommand({
  summary: "Show job queues, and list, retry or cancel their jobs.",
  usage: [
    "queues [options]",
    ...Object.entries(verbs).map(([verb, [usage]]) => `queues ${verb} ${usage}`),
  ],
  details: `The states are ${jobStates.join(", ")}.`,
  maxPositionals: 3,
  options,
  async run(context) {
    const [verb, ...rest] = context.positionals;
    if (context.options.limit !== undefined && verb !== "list") {
      throw new MycnetError("usage", "--limit: applies only to list");
    }
    if (verb === undefined) await overview(context);
    else if (!Object.hasOwn(verbs, verb)) {
      const hint = didYouMean(verb, Object.keys(verbs));
      throw new MycnetError("usage", `queues: unknown subcommand ${JSON.stringify(verb)}${hint}`);
    } else {
      const [usage, run] = verbs[verb];
      if (rest.length !== usage.split(" ").length) {
        throw new MycnetError("usage", `queues ${verb}: expected ${usage}`);
      }
      await run(context, rest[1]);
    }
    return exitCodes.ok;
  },
});
