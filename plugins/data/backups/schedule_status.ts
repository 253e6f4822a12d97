/** What the cluster records of its scheduled backups. */
import type { HealthReport } from "../../../core/mod.ts";
import type { OmittedFile } from "./attachments.ts";

/** The name of the cron job. */
export const jobName = "mycnet.backups";

/** What the last good backup has, and what it lacks. */
export interface LastBackup {
  /** When it started. */
  readonly takenAt?: number;
  /** The retired types that it lacks. */
  readonly omittedTypes?: readonly string[] | undefined;
  readonly omittedFiles?: readonly OmittedFile[] | undefined;
  /** For each of those, the `takenAt` of the last backup that had it. Such a backup is never deleted. */
  readonly lastCopies?: readonly (readonly [what: string, takenAt: number])[] | undefined;
}

/** It is stored, so that all nodes agree and no restart makes a missing backup look recent. */
export interface ScheduleStatus extends LastBackup {
  /** When this cluster first scheduled backups, or its Raft group was last recovered or restored. */
  readonly scheduledAt: number;
  /** Why the latest backup failed, if it did. */
  readonly error?: string;
  /** How many backups in a row have failed. An older record has only `error`. */
  readonly failures?: number;
  /** When the latest backup started, unless it has succeeded. A crash leaves it in place. */
  readonly startedAt?: number;
}

/** Returns a new backup with the earlier ones that have the last copy of something that it lacks. */
export function withLastCopies(backup: LastBackup, previous: LastBackup): LastBackup {
  const known = new Map(previous.lastCopies);
  const lackedBefore = omissionsOf(previous);
  const lastCopies = omissionsOf(backup).flatMap((what) => {
    const takenAt = lackedBefore.includes(what) ? known.get(what) : previous.takenAt;
    return takenAt === undefined ? [] : [[what, takenAt] as const];
  });
  return { ...backup, lastCopies };
}

function omissionsOf({ omittedTypes = [], omittedFiles = [] }: LastBackup): string[] {
  return [...omittedTypes, ...omittedFiles.map((it) => it.label)];
}

/** What a backup lacks is no reason to stop a deploy. */
export function healthOfGoodBackup({ omittedTypes, omittedFiles = [] }: LastBackup): HealthReport {
  const lacks = omittedFiles.map(({ label, reason }) => `${label} (${reason})`);
  if (omittedTypes !== undefined) {
    const names = omittedTypes.map((it) => `"${it}"`).join(", ");
    lacks.unshift(`${names}, which no node hosted (host or drop such a type)`);
  }
  if (lacks.length === 0) return { status: "healthy" };
  const reason = `the last backup lacks ${lacks.join(" and ")}; once that is fixed, ` +
    `\`mycnet cron run ${jobName}\` takes a complete one`;
  return { status: "degraded", reason, allowsDeploy: true };
}
