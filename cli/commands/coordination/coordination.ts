/** `mycnet coordination` and `mycnet cron`: the cluster's Raft group and its cron jobs. */
import {
  type CoordinationStatus,
  type CronRun,
  didYouMean,
  MycnetError,
} from "../../../core/mod.ts";
import { isManual } from "../../../plugins/shared/coordination/cron_requests.ts";
import { AdminClient, adminOptions } from "../../admin_client.ts";
import { type Command, defineCommand } from "../../command.ts";
import { confirm } from "../../confirm.ts";
import { resolve } from "node:path";
import { isKeyMissing } from "../../../plugins/shared/storage/record_cipher.ts";
import { privateMode, writeFileAtomic } from "../../../plugins/shared/storage/state_files.ts";
import { type Cell, exitCodes, type Output, printable } from "../../output.ts";
import { bodyOf, sizeOfFile } from "../../sized_body.ts";
import { cronOptions, runJob } from "./cron_run.ts";
import { printLostWrites } from "../cluster/spores.ts";
import { formatTimeSpan } from "../../time_span.ts";

/** The timeout for transferring the coordination state, in ms. */
const stateTimeoutMs = 600_000;
const untilSettled = { query: { wait: true }, limitMs: stateTimeoutMs };

async function show(client: AdminClient, out: Output): Promise<number> {
  const status = await client.call("GET /api/v1/coordination");
  const { leader, voters, learners, spare, term } = status;
  if (out.json) out.value(status);
  else {
    const role = (node: string) => node === leader ? "leader" : "voter";
    const rows = [
      ...voters.map((it): readonly Cell[] => [it, role(it)]),
      ...learners.map((it): readonly Cell[] => [it, "standby"]),
    ];
    out.table(["NODE", "ROLE"], rows);
    out.line(
      spare < 0
        ? out.style("red", "No quorum: a majority of the voters is unreachable.")
        : `Term ${term}. Failure tolerance: ${spare}.`,
    );
    if (spare < 0) {
      out.line("`mycnet members` shows which nodes are down. Start them again.");
      out.line("If they are lost permanently, see `recover` in `mycnet help coordination`.");
    }
    const missing = (voters.length - 1 >> 1) - spare;
    if (spare >= 0 && missing > 0) {
      const text =
        `Voters unreachable or lagging: ${missing} of ${voters.length}. See \`mycnet status\`.`;
      out.line(out.style("yellow", text));
    }
    if (spare >= 0) showDatacenters(out, status);
  }
  return spare < 0 ? exitCodes.failed : exitCodes.ok;
}

function showDatacenters(out: Output, { voters, datacenters = [] }: CoordinationStatus): void {
  if (datacenters.length === 0) return;
  out.line("");
  out.table(
    ["DATACENTER", "VOTERS", "IF IT IS LOST"],
    datacenters.map(({ name, voters, survivesLoss }) => [
      name ?? "(unknown)",
      voters.join(", "),
      survivesLoss ? "the quorum survives" : "the quorum is lost",
    ]),
  );
  const most = Math.max(...datacenters.map((it) => it.voters.length));
  if (2 * most < voters.length || datacenters.length === 1) return;
  out.line("To survive the loss of any, run full nodes in three datacenters, with fewer than half");
  out.line("of the voters in each. `plugins.raft.voters` sets the number of voters.");
}

async function backup(client: AdminClient, out: Output, file: string): Promise<number> {
  const { body } = await client.request("GET /api/v1/coordination/state", {
    limitMs: stateTimeoutMs,
  });
  await writeFileAtomic(file, body!, privateMode, `${Deno.pid}`);
  if (out.json) out.value({ file });
  else out.note(`Saved the coordination state to ${file}.`);
  return exitCodes.ok;
}

async function restore(client: AdminClient, out: Output, file: string): Promise<number> {
  const rawBody = bodyOf((await Deno.open(file)).readable, await sizeOfFile(file));
  const restored = await client.call("POST /api/v1/coordination/state", {
    ...untilSettled,
    rawBody,
  })
    .catch((error) => {
      if (!isKeyMissing(error)) throw error;
      throw new MycnetError(error.code, `${file}: ${error.message}`, {
        remedy: "Add the key that the backup was made with to the node's state keys, after its " +
          "own, and restart the node.",
      });
    });
  announceNewGroup(out, restored.formerMembers);
  printLostWrites(out, await client.call("GET /api/v1/spores"), restored);
  out.note(
    "This file has no sessions, tables, queues or workflows. If their hosts are lost too, start " +
      "your program and run `mycnet restore <file> --lost` with a file of `mycnet backup`.",
  );
  return exitCodes.ok;
}

function announceNewGroup(out: Output, formerMembers: readonly string[] = []): void {
  out.note(
    "Started a new Raft group on this node. The others will join it: see `mycnet coordination`.",
  );
  out.note("Locks and elections are blocked for about 15 s, until the old leases have expired.");
  if (formerMembers.length === 0) return;
  const nodes = printable(formerMembers.join(", "));
  out.note(`Warning: ${nodes} may still be in the old Raft group, whose writes will be lost.`);
}

async function bootstrap(client: AdminClient, out: Output): Promise<number> {
  const answer = await client.call("POST /api/v1/coordination/state/bootstrap");
  if (out.json) out.value(answer);
  else {
    out.note("Bootstrapped the Raft group on this node. The other full nodes join it.");
    out.note("Locks and elections are blocked for about 15 s, in case an earlier group had any.");
  }
  return exitCodes.ok;
}

export const coordination: Command = defineCommand({
  summary: "Show the Raft voters and failure tolerance; back up or restore the Raft state.",
  usage: [
    "coordination",
    "coordination bootstrap --yes",
    "coordination backup <file>",
    "coordination recover --yes",
    "coordination restore <file> --yes",
  ],
  details: "Exits with 1 if there is no quorum.\n\n" +
    "`bootstrap` starts the Raft group on the connected node, in a cluster that has never had one.\n" +
    "`backup` saves the state of locks, cron jobs and stores to a file.\n" +
    "`recover` is for the permanent loss of a majority of the voters. The connected node starts a\n" +
    "new group from its own log, and the others join it. Writes that it had not received are lost.\n" +
    "`restore` does the same from a backup.\n\n" +
    "After `recover` or `restore`, all locks are released, and voters of the old group that come\n" +
    "back join the new one.",
  options: {
    ...adminOptions,
    yes: { type: "boolean", short: "y", description: "Confirm bootstrap, recover or restore." },
  },
  async run(context) {
    const { io, out, positionals: [operation, file] } = context;
    const named = file === undefined ? undefined : resolve(io.cwd, file);
    const client = await AdminClient.open(context);
    if (operation === undefined) return await show(client, out);
    if (operation === "backup") return await backup(client, out, named!);
    if (operation === "bootstrap") {
      await confirm(
        context,
        "If the cluster has a Raft group whose voters are only down, this starts a second one. " +
          "Start its first group, on this node only",
      );
      return await bootstrap(client, out);
    }
    await confirm(
      context,
      "Writes that the connected node does not have would be lost. " +
        "Make it the only voter of a new Raft group",
    );
    if (named !== undefined) return await restore(client, out, named);
    const recovered = await client.call("POST /api/v1/coordination/state/recover", untilSettled);
    announceNewGroup(out, recovered.formerMembers);
    out.note(
      "This recovers no sessions, tables, queues or workflows. If a host has started from an old " +
        "folder, they may lack writes made since that copy: check them.",
    );
    out.note(
      "If hosts are lost for good, their shards wait for `mycnet restore <file> --lost`, which " +
        "keeps what has survived.",
    );
    out.note(
      "Only if several machines went back to snapshots, run `mycnet restore <file> --overwrite` " +
        "before you serve: they may hold half of a transaction.",
    );
    if (out.json) out.value(recovered);
    return exitCodes.ok;
  },
});

/** Formats the result of a run as a table cell. */
function stateOf(run: CronRun): Cell {
  const { state, error } = run;
  const label = isManual(run) ? `${state} (manual)` : state;
  if (state === "done") return ["green", label];
  if (state === "running") return label;
  return ["red", error === undefined ? label : `${label}: ${error}`];
}

export const cron: Command = defineCommand({
  summary: "Show the cluster's cron jobs and their runs, or run one now.",
  usage: ["cron [job] [options]", "cron run <job> [--detach] [--timeout TIME] [options]"],
  details: "With a job name, shows the job's latest runs.\n\n" +
    "`run` starts the job once, on one of the nodes that registered it, and waits for the result.\n" +
    "The schedule is not affected. Exits with 1 if the job is already running, no node has\n" +
    "registered it, or the run fails.",
  options: cronOptions,
  async run(context) {
    const { out, runtime, positionals: [name, job] } = context;
    if (name === "run" && job !== undefined) return await runJob(context, job);
    const client = await AdminClient.open(context);
    const { jobs } = await client.call("GET /api/v1/coordination/jobs");
    const shown = jobs.filter((it) => name === undefined || it.name === name);
    if (name !== undefined && shown.length === 0) {
      // Checked this late because a job may be named "run".
      if (name === "run") throw new MycnetError("usage", "cron run: expected <job>");
      const hint = didYouMean(name, jobs.map((it) => it.name));
      throw new MycnetError("not_found", `there is no job ${JSON.stringify(name)}${hint}`, {
        remedy: "`mycnet cron` lists the jobs.",
      });
    }
    if (out.json) {
      out.value({ jobs: shown });
      return exitCodes.ok;
    }
    if (shown.length === 0) {
      out.line("No cron jobs are registered.");
      return exitCodes.ok;
    }
    const time = (ms: number) => new Date(ms).toISOString().slice(0, 19).replace("T", " ");
    const took = ({ startedAt, tookMs }: CronRun) => {
      const ms = tookMs ?? Math.max(0, runtime.host.wallTime() - startedAt);
      return ms < 1000 ? `${ms}ms` : formatTimeSpan(ms);
    };
    const cells = (run: CronRun | undefined): Cell[] =>
      run === undefined ? ["", "", "", ""] : [time(run.at), run.node, took(run), stateOf(run)];
    const rows = name === undefined
      ? shown.map((it) => [it.name, it.pattern, it.timeZone, ...cells(it.runs[0])])
      : shown[0]!.runs.map((it) => cells(it));
    const columns = [name === undefined ? "LAST (UTC)" : "DUE (UTC)", "NODE", "DURATION", "RESULT"];
    out.table(name === undefined ? ["JOB", "SCHEDULE", "ZONE", ...columns] : columns, rows);
    return exitCodes.ok;
  },
});
