/** The rows of `mycnet status` about shards, jobs, runs and backups, each with the command to run next. */
import prettyBytes from "pretty-bytes";
import type {
  ApplicationSource,
  ApplicationStatus,
} from "../../../plugins/shared/views/application_status.ts";
import { type Output, printable, type Style } from "../../output.ts";
import { formatTimeSpan } from "../../time_span.ts";

/** The most queues or workflows that get a row of one kind. */
const maxRows = 5;

const waitCauses = { paused: ", which is paused", no_worker: ", which has no worker" } as const;

type Row = readonly [name: string, value: string];

/** @param status null if the node has not answered. */
export function applicationRows(
  out: Output,
  status: ApplicationStatus | null,
  now: number,
): Row[] {
  if (status === null) {
    return [["jobs", "unknown, as are runs and backups: the node did not answer"]];
  }
  const unknown = (part: ApplicationSource["part"]): string[] =>
    capped(
      status.unavailable.filter((it) => it.part === part).map(({ name, reason }) =>
        `${out.style("yellow", "unknown")}${printable(`${name ? ` in ${name}` : ""}: ${reason}`)}`
      ),
      `mycnet ${part}`,
    );
  return [
    ...titled("jobs", [...jobLines(out, status), ...unknown("queues")]),
    ...titled("runs", [...runLines(out, status), ...unknown("workflows")]),
    ...titled("cron", [...cronLines(out, status), ...unknown("cron")]),
    ...titled("history", historyLines(status)),
    ...titled("feeds", [...consumerLines(out, status), ...unknown("sessions")]),
    ...titled("backup", [...backupLines(status, now), ...unknown("backups")]),
  ];
}

/** The rows with the logs' advice on placement. */
export function adviceRows(advice: readonly string[] = []): Row[] {
  return titled("shards", capped(advice.map((it) => printable(it)), "mycnet sessions"));
}

function jobLines(out: Output, { failedJobs, oldestWaitingJob }: ApplicationStatus): string[] {
  if (failedJobs === undefined) return [];
  const failed = failedJobs.map(({ queue, count }) =>
    finding(out, "red", `${count} failed in ${queue}`, `mycnet queues list ${queue} failed`)
  );
  const lines = failed.length === 0 ? ["none failed"] : capped(failed, "mycnet queues");
  if (!oldestWaitingJob) return lines;
  const { queue, waitingMs, cause } = oldestWaitingJob;
  const why = (cause && waitCauses[cause]) ?? "";
  const wait = `the oldest has waited ${formatTimeSpan(waitingMs)} in ${queue}${why}`;
  return [...lines, finding(out, "bold", wait, `mycnet queues list ${queue} waiting`)];
}

function runLines(out: Output, { troubledRuns }: ApplicationStatus): string[] {
  if (troubledRuns === undefined) return [];
  if (troubledRuns.length === 0) return ["none failed, stuck or blocked"];
  const lines = troubledRuns.map(({ workflow, state, count }) =>
    finding(
      out,
      "red",
      `${count} ${state} in ${workflow}`,
      `mycnet workflows list ${workflow} ${state}`,
    )
  );
  return capped(lines, "mycnet workflows");
}

function cronLines(out: Output, { failingCronJobs = [] }: ApplicationStatus): string[] {
  const lines = failingCronJobs.map(({ job, count }) => {
    const runs = count === 1 ? "run" : `${count} runs`;
    const argument = /^[\w.:/-]+$/.test(job) ? job : JSON.stringify(job);
    return finding(out, "red", `the last ${runs} of ${job} failed`, `mycnet cron ${argument}`);
  });
  return capped(lines, "mycnet cron");
}

function historyLines({ histories = [] }: ApplicationStatus): string[] {
  const lines = histories.toSorted((a, b) => b.bytes - a.bytes).map((
    { type, retentionMs, bytes },
  ) =>
    printable(`${type} keeps ${formatTimeSpan(retentionMs)}, in about ${prettyBytes(bytes)} a copy`)
  );
  return capped(lines, "mycnet sessions consumers <type>");
}

function consumerLines(out: Output, { consumers = [] }: ApplicationStatus): string[] {
  const lines = consumers.toSorted((a, b) => b.lagMs - a.lagMs).map(
    ({ type, name, state, lagMs, failure }) => {
      const text = `${name} of ${type} is ${failure ? "failing" : state}, ${
        formatTimeSpan(lagMs)
      } behind`;
      return finding(out, failure ? "red" : "bold", text, `mycnet sessions consumers ${type}`);
    },
  );
  return capped(lines, "mycnet sessions");
}

function backupLines({ lastBackup }: ApplicationStatus, now: number): string[] {
  if (lastBackup === undefined) return [];
  if (lastBackup === null) return ["none recorded: `mycnet backup <file>` takes one"];
  const { takenAt, isScheduled } = lastBackup;
  const age = formatTimeSpan(Math.max(0, now - takenAt));
  return [`${age} ago (${new Date(takenAt).toJSON()}, ${isScheduled ? "scheduled" : "manual"})`];
}

function finding(out: Output, style: Style, text: string, command: string): string {
  return `${out.style(style, printable(text))}: \`${printable(command)}\``;
}

function capped(lines: string[], command: string): string[] {
  if (lines.length <= maxRows) return lines;
  return [...lines.slice(0, maxRows), `and ${lines.length - maxRows} more: \`${command}\``];
}

function titled(title: string, lines: readonly string[]): Row[] {
  return lines.map((line, index) => [index === 0 ? title : "", line]);
}
