/** The cron jobs' part of the application's status. */
import type { Coordination, CronRecord } from "../../../core/mod.ts";
import { consecutiveFailures, cronRecords } from "../../shared/coordination/cron_records.ts";
import type { ClusterClock } from "../../shared/node/cluster_clock.ts";
import type { ApplicationSource } from "../../shared/views/application_status.ts";
import { Schedule } from "./schedule.ts";

/** A job that no node has started for this long after it was due counts as removed, in ms. */
const removedAfterMs = 24 * 60 * 60_000;

/** Reports the jobs whose latest run has failed or was lost. */
export function cronSource(
  clock: ClusterClock,
  engines: Iterable<Coordination>,
): ApplicationSource {
  return {
    part: "cron",
    async read(options) {
      const [engine] = engines;
      if (engine === undefined) return {};
      const records = await cronRecords(engine, options);
      const failingCronJobs = records
        .filter((it) => consecutiveFailures(it.runs) > 0 && !isRemoved(it, clock.now()))
        .map(({ name, runs }) => ({ job: name, count: consecutiveFailures(runs) }));
      return failingCronJobs.length === 0 ? {} : { failingCronJobs };
    },
  };
}

/** A job's record outlives its code, and no later run would ever clear its failure. */
function isRemoved({ pattern, timeZone, last, runs }: CronRecord, nowMs: number): boolean {
  const activeAt = Math.max(last, runs[0].startedAt);
  if (nowMs - activeAt <= removedAfterMs) return false;
  try {
    const dueAt = new Schedule(pattern, timeZone).after(activeAt) ?? activeAt;
    return nowMs - dueAt > removedAfterMs;
  } catch {
    return false; // A newer release may accept more patterns.
  }
}
