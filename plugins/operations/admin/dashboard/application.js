/** The overview's card about jobs, runs and backups. */
// @ts-check
/** @import { ApplicationStatus, Child } from "./types.ts" */
import { clusterNow, read } from "./state.js";
import { badge, card, h, loaded, plural, since, time } from "./ui.js";

const refreshMs = 5000;
/** The most queues or workflows that get a row of one kind. */
const maxRows = 5;
const titles = {
  queues: "Jobs",
  workflows: "Runs",
  backups: "Backup",
  sessions: "Feeds",
  cron: "Cron",
};
const pages = {
  queues: "#/queues",
  workflows: "#/workflows",
  backups: "#/coordination",
  sessions: "#/sessions",
  cron: "#/coordination",
};

/**
 * @param {keyof typeof titles} part
 * @param {string} tone
 * @param {string} finding
 * @param {string} detail
 * @param {Record<string, string>} [query] selects jobs or runs on the part's page.
 */
function row(part, tone, finding, detail, query) {
  const href = query === undefined ? pages[part] : `${pages[part]}?${new URLSearchParams(query)}`;
  return h("a", { href }, badge(tone, titles[part]), h("b", finding), h("span", detail), "→");
}

/** @param {keyof typeof titles} part @param {Child[]} rows */
function capped(part, rows) {
  if (rows.length <= maxRows) return rows;
  return [...rows.slice(0, maxRows), row(part, "idle", `${rows.length - maxRows} more`, "")];
}

/** @param {ApplicationStatus} status */
function jobRows({ failedJobs, oldestWaitingJob }) {
  if (failedJobs === undefined) return [];
  const failed = failedJobs.map(({ queue, count }) =>
    row("queues", "unhealthy", plural(count, "failed job"), `in ${queue}`, {
      queue,
      state: "failed",
    })
  );
  if (failed.length === 0) failed.push(row("queues", "healthy", "No failed jobs", ""));
  const rows = capped("queues", failed);
  if (!oldestWaitingJob) return rows;
  const { queue, waitingMs } = oldestWaitingJob;
  const wait = `has waited ${since(clusterNow().at - waitingMs)} in ${queue}`;
  return [...rows, row("queues", "info", "Oldest waiting job", wait, { queue, state: "waiting" })];
}

/** @param {ApplicationStatus} status */
function runRows({ troubledRuns }) {
  if (troubledRuns === undefined) return [];
  const rows = troubledRuns.map(({ workflow, state, count }) =>
    row("workflows", "unhealthy", plural(count, `${state} run`), `in ${workflow}`, {
      workflow,
      state,
    })
  );
  if (rows.length > 0) return capped("workflows", rows);
  return [row("workflows", "healthy", "No failed, stuck or blocked runs", "")];
}

/** @param {ApplicationStatus} status */
function cronRows({ failingCronJobs = [] }) {
  const rows = failingCronJobs.map(({ job, count }) =>
    row("cron", "unhealthy", plural(count, "failed run"), `of ${job} since its last success`)
  );
  return capped("cron", rows);
}

/** Only a scheduled backup has a page: that of its cron job. @param {ApplicationStatus} status */
function backupRow({ lastBackup }) {
  if (lastBackup === undefined) return undefined;
  if (lastBackup === null) {
    const remedy = h("span", "Take one with ", h("span.mono", "mycnet backup <file>"));
    return h("p", badge("idle", titles.backups), h("b", "None recorded"), remedy);
  }
  const finding = `Last backup ${since(lastBackup.takenAt)} ago`;
  const taken = time(lastBackup.takenAt);
  if (lastBackup.isScheduled) return row("backups", "info", finding, `${taken}, scheduled`);
  return h("p", badge("info", titles.backups), h("b", finding), h("span", `${taken}, manual`));
}

/** @param {ApplicationStatus} status */
function feedRows({ consumers = [] }) {
  const rows = consumers.map(({ type, name, state, lagMs, failure }) => {
    const tone = failure || state === "outdated" ? "unhealthy" : "info";
    const detail = failure ?? `is ${state}, ${since(clusterNow().at - lagMs)} behind`;
    return row("sessions", tone, `${name} of ${type}`, detail);
  });
  return capped("sessions", rows);
}

/** @param {ApplicationStatus} status */
function unknownRows({ unavailable }) {
  return [...Map.groupBy(unavailable, (it) => it.part)].map(([part, all]) => {
    const rows = all.map(({ name, reason }) =>
      row(part, "degraded", name === undefined ? "Unknown" : `Unknown in ${name}`, reason)
    );
    return capped(part, rows);
  });
}

export function application() {
  const status = read("GET /api/v1/cluster/application", {}, refreshMs);
  return loaded(status, (it) => {
    const rows = [
      jobRows(it),
      runRows(it),
      cronRows(it),
      feedRows(it),
      backupRow(it),
      unknownRows(it),
    ].flat(2)
      .filter(Boolean);
    return rows.length > 0 && card("Application", h(".findings", rows));
  });
}
